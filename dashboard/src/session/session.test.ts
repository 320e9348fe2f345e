import { IDBFactory } from "fake-indexeddb";
import { afterEach, beforeEach, expect, test, vi } from "vitest";

const OTHER = "http://127.0.0.1:6781";
const API_TOKEN = `fct_0a1b2c3d_secret_${"0".repeat(64)}`;

const toasts = vi.hoisted(() => [] as string[]);
vi.mock("sonner", () => ({ toast: { warning: (title: string) => toasts.push(title) } }));

type Fields = Record<"code" | "id" | "origin" | "nonce" | "signature" | "public_key", string>;

/** A double of the mesh's sign-in routes. It verifies signatures as a node does. */
class MeshDouble {
  codes = new Set(["first", "second"]);
  records = new Set<string>();
  temporary = false;
  issued = 0;
  /** Replaces the response of the node at an origin. */
  overrides = new Map<string, () => Promise<Response>>();

  fetch = async (url: string, init: RequestInit): Promise<Response> => {
    const { origin, pathname } = new URL(url);
    const override = this.overrides.get(origin);
    if (override) return override();
    const fields = JSON.parse((init.body as string | undefined) ?? "{}") as Fields;
    if (pathname === "/v1/sign-in/nonce") return Response.json({ nonce: `nonce of ${origin}` });
    if (pathname === "/v1/sign-in/redeem") {
      if (!this.codes.delete(fields.code)) return refusal("sign-in.code");
      this.records.add(fields.code);
      return this.grant(fields.code);
    }
    if (pathname === "/v1/sign-in/renew") {
      if (!(await isSigned(fields, origin))) return refusal("sign-in.proof");
      return this.records.has(fields.id) ? this.grant(fields.id) : refusal("sign-in.ended");
    }
    const id = new Headers(init.headers).get("Authorization")?.split(/[ :]/)[1] ?? "";
    if (!this.records.has(id)) return refusal("token");
    if (init.method === "DELETE") this.records.delete(id);
    return Response.json({ id, name: "ci", scopes: ["read"] });
  };

  private grant(id: string): Response {
    const sign_in = { id, name: "Chrome on Linux", scopes: [id === "first" ? "admin" : "data"] };
    const access = { access_token: `${id}:${++this.issued}`, expires_in_s: 900 };
    return Response.json({ ...access, node_id: "n1", temporary: this.temporary, sign_in });
  }
}

async function isSigned(fields: Fields, origin: string): Promise<boolean> {
  const bytes = (hex: string) => Uint8Array.from(hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));
  const key = await crypto.subtle.importKey("raw", bytes(fields.public_key), "Ed25519", false, ["verify"]);
  const message = new TextEncoder().encode(`freecloud sign-in\n${origin}\nnonce of ${origin}`);
  return crypto.subtle.verify("Ed25519", key, bytes(fields.signature), message);
}

function refusal(code: string): Response {
  return Response.json({ code, title: code, status: 403 }, { status: 403 });
}

let mesh: MeshDouble;

/** Load the page in a new tab, which shares IndexedDB with earlier ones but hears nothing from them. */
async function openTab(code?: string) {
  vi.resetModules();
  history.replaceState(null, "", code ? `/#code=${code}` : "/");
  const tab = await import("@/session/session");
  await tab.startSession();
  return { ...tab, state: () => tab.useSession.getState() };
}

beforeEach(() => {
  mesh = new MeshDouble();
  toasts.length = 0;
  vi.stubGlobal("fetch", mesh.fetch);
  vi.stubGlobal("indexedDB", new IDBFactory());
  vi.stubGlobal(
    "BroadcastChannel",
    class {
      postMessage = vi.fn();
    },
  );
  vi.spyOn(window, "addEventListener").mockReturnValue(); // closed tabs must not react to the next one's fragment
});

afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

test("a link signs in, leaves the address bar, and lasts across a reload", async () => {
  expect((await openTab()).state()).toMatchObject({ phase: "signed-out", problem: null });
  expect((await openTab("first")).state()).toMatchObject({ phase: "signed-in", scopes: ["admin"] });
  expect(location.hash).toBe("#/");
  expect((await openTab()).state()).toMatchObject({ phase: "signed-in", tokenId: "first" });
});

test("a refused link is explained, and does not end an existing sign-in", async () => {
  expect((await openTab("wrong")).state().problem?.problem.code).toBe("sign-in.code");
  await openTab("first");
  expect((await openTab("first")).state().phase).toBe("signed-in");
  expect(toasts).toEqual(["The link was not accepted: sign-in.code"]);
});

test("each node's token is cached, and renewed once when it is rejected or nearly expired", async () => {
  const tab = await openTab("first");
  expect(await tab.credentialFor(location.origin)).toBe("first:1");
  expect(await Promise.all([tab.credentialFor(OTHER), tab.credentialFor(OTHER)])).toEqual(["first:2", "first:2"]);
  expect(await tab.credentialFor(OTHER, "first:2")).toBe("first:3");
  expect(await tab.credentialFor(OTHER, "first:2")).toBe("first:3");
  vi.useFakeTimers({ toFake: ["Date"], now: Date.now() + 13 * 60_000 });
  expect(await tab.credentialFor(OTHER)).toBe("first:4");
});

test("a revoked sign-in signs out and deletes the key", async () => {
  const tab = await openTab("first");
  mesh.records.clear();
  await expect(tab.credentialFor(OTHER)).rejects.toThrow("sign-in.ended");
  expect(tab.state().phase).toBe("signed-out");
  expect((await openTab()).state()).toMatchObject({ phase: "signed-out", problem: null });
});

test.each([
  ["is down", () => Promise.reject(new TypeError("Failed to fetch"))],
  ["belongs to another mesh", () => Promise.resolve(refusal("sign-in.foreign"))],
  ["has no quorum", () => Promise.resolve(refusal("no-quorum"))],
  ["is some other server", () => Promise.resolve(new Response("<html>"))],
])("a node that %s does not sign the browser out", async (_, respond) => {
  const tab = await openTab("first");
  mesh.overrides.set(OTHER, respond);
  await expect(tab.credentialFor(OTHER)).rejects.toMatchObject({ name: "FreecloudError" });
  expect(tab.state().phase).toBe("signed-in");
});

test("a frozen node does not hold up the others", async () => {
  const tab = await openTab("first");
  mesh.overrides.set(OTHER, () => new Promise(() => {}));
  void tab.credentialFor(OTHER);
  expect(await tab.credentialFor(location.origin, "first:1")).toBe("first:2");
});

test("a sign-in made without a quorum survives another node's refusal", async () => {
  mesh.temporary = true;
  const tab = await openTab("first");
  mesh.overrides.set(OTHER, () => Promise.resolve(refusal("sign-in.ended")));
  await expect(tab.credentialFor(OTHER)).rejects.toThrow("valid only at the node that served the page");
  expect(tab.state().phase).toBe("signed-in");
});

test("a second link revokes the first sign-in, and other tabs continue with the new one", async () => {
  const tab = await openTab("first");
  await openTab("second");
  await vi.waitFor(() => expect([...mesh.records]).toEqual(["second"]));
  expect(await tab.credentialFor(location.origin, "first:1")).toMatch(/^second:/);
  expect(tab.state().scopes).toEqual(["data"]);
});

test("signing out revokes at another node if the page's node is down", async () => {
  const tab = await openTab("first");
  await tab.credentialFor(OTHER);
  mesh.overrides.set(location.origin, () => Promise.reject(new TypeError("Failed to fetch")));
  await tab.signOut();
  expect(mesh.records.size).toBe(0);
  await expect(tab.credentialFor(OTHER)).rejects.toThrow("not signed in");
});

test("signing out deletes the key even if no node responds, and says so", async () => {
  const tab = await openTab("first");
  mesh.overrides.set(location.origin, () => Promise.reject(new TypeError("Failed to fetch")));
  await tab.signOut();
  expect(toasts[0]).toContain("could not be revoked");
  mesh.overrides.clear();
  expect((await openTab()).state().phase).toBe("signed-out");
});

test("without IndexedDB the sign-in lasts for the tab", async () => {
  vi.stubGlobal("indexedDB", undefined);
  const tab = await openTab("first");
  expect(await tab.credentialFor(OTHER)).toBe("first:2");
  expect(toasts[0]).toContain("until you close or reload");
});

test("a pasted API token is used as it is, and signing out does not revoke it", async () => {
  const tab = await openTab();
  await expect(tab.signInWithToken("fct_…")).rejects.toThrow("not a complete API token");
  mesh.records.add(API_TOKEN);
  await tab.signInWithToken(`${API_TOKEN}\r\n`);
  expect(await tab.credentialFor(OTHER)).toBe(API_TOKEN);
  await tab.signOut();
  expect(mesh.records.has(API_TOKEN)).toBe(true);
});

test("scopes imply others as they do on the server", async () => {
  const { hasScope } = await openTab();
  expect([hasScope(["admin"], "data"), hasScope(["deploy"], "read")]).toEqual([true, true]);
  expect([hasScope(["deploy"], "data"), hasScope(["read"], "admin"), hasScope([], "read")]).not.toContain(true);
});
