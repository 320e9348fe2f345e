import { describe, expect, it } from "vitest";

import { findCandidates } from "@/live/candidates";
import type { Node } from "@sdk/schema";

function member(name: string, mesh: string | null, http: string | null, more: Partial<Node> = {}) {
  return {
    name,
    state: "alive" as const,
    trusted: true,
    addresses: { mesh, http, ingress: null },
    api_url: null,
    ...more,
  };
}

function find(members: ReturnType<typeof member>[], homeOrigin: string) {
  const home = { origin: homeOrigin, node: "n1" };
  const { reachable, loopbackOnly } = findCandidates(members, home, home);
  return { origins: reachable.map((each) => each.origin), loopbackOnly };
}

describe("findCandidates", () => {
  const local = [1, 2, 3].map((n) => member(`n${n}`, `127.0.0.1:670${n}`, `127.0.0.1:678${n}`));

  it("uses loopback addresses in a mesh on one machine, and lists the page's node once", () => {
    expect(find(local, "http://localhost:6781")).toEqual({
      origins: ["http://localhost:6781", "http://127.0.0.1:6782", "http://127.0.0.1:6783"],
      loopbackOnly: [],
    });
  });

  it("skips loopback addresses in a mesh on several machines", () => {
    const members = [1, 2].map((n) => member(`n${n}`, `10.0.0.${n}:6700`, `127.0.0.1:678${n}`));
    expect(find(members, "http://127.0.0.1:6781")).toEqual({
      origins: ["http://127.0.0.1:6781"],
      loopbackOnly: ["n2"],
    });
  });

  it("reports a loopback API that has the same address as the page's own", () => {
    const members = [1, 2].map((n) => member(`n${n}`, `10.0.0.${n}:6700`, "127.0.0.1:6780"));
    expect(find(members, "http://127.0.0.1:6780").loopbackOnly).toEqual(["n2"]);
  });

  it("skips loopback addresses when the browser may be on another machine", () => {
    expect(find(local, "https://10.0.0.1:6781")).toEqual({
      origins: ["https://10.0.0.1:6781"],
      loopbackOnly: ["n2", "n3"],
    });
  });

  it("uses https beyond loopback, and the mesh address's host for a wildcard", () => {
    const members = [
      member("n2", "10.0.0.2:6700", "0.0.0.0:6780"),
      member("n3", "[fd00::3]:6700", "[::]:6780"),
      member("n4", "10.0.0.4:6700", "Four.example:443"),
      member("n5", "10.0.0.5:6700", "127.example:6780"),
    ];
    expect(find(members, "http://127.0.0.1:6780").origins.slice(1)).toEqual([
      "https://10.0.0.2:6780",
      "https://[fd00::3]:6780",
      "https://four.example",
      "https://127.example:6780",
    ]);
  });

  it("prefers the URL that a node announces, and keeps its address as a second choice", () => {
    const members = [
      member("n2", "10.0.0.2:6700", "0.0.0.0:6780", { api_url: "https://two.example:6780" }),
      member("n3", "10.0.0.3:6700", "127.0.0.1:6780", { api_url: "https://proxy.example" }),
      member("n4", "10.0.0.4:6700", null, { api_url: "javascript:alert(1)" }),
    ];
    expect(find(members, "https://one.example")).toEqual({
      origins: ["https://one.example", "https://two.example:6780", "https://proxy.example", "https://10.0.0.2:6780"],
      loopbackOnly: [],
    });
  });

  it("leaves out untrusted and removed nodes, and addresses that are unknown or malformed", () => {
    const members = [
      member("a", "10.0.0.2:6700", "10.0.0.2:6780", { trusted: false }),
      member("b", "10.0.0.3:6700", "10.0.0.3:6780", { state: "removed" }),
      member("c", "10.0.0.4:6700", null),
      member("d", null, "0.0.0.0:6780"),
      member("e", "10.0.0.5:6700", "user@host/path:6780"),
      member("f", "10.0.0.6:6700", "10.0.0.6:99999"),
    ];
    expect(find(members, "https://one.example").origins).toEqual(["https://one.example"]);
  });

  it("orders the last node, the page's node, live nodes, and then nodes that were down", () => {
    const members = [member("n0", "127.0.0.1:6700", "127.0.0.1:6780", { state: "down" }), ...local];
    const current = { origin: "http://127.0.0.1:6783", node: "n3" };
    const { reachable } = findCandidates(members, current, { origin: "http://127.0.0.1:6781", node: "n1" });
    expect(reachable.map((each) => each.node)).toEqual(["n3", "n1", "n2", "n0"]);
  });
});
