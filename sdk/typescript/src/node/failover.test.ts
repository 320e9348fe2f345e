import { once } from "node:events";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { expect, onTestFinished, test, vi } from "vitest";

import { connect, OutcomeUnknownError, StreamCutError, UnavailableError, UsageError } from "./index.js";

const token = `fct_1_secret_${"0".repeat(64)}`;
const PART = { columns: [{ name: "n", type: "int4" }], rows: [["1"]], tag: null, notices: [] };

type Handler = (response: ServerResponse, request: IncomingMessage) => unknown;

/** Start a server for each handler. Returns a client of them, and the requests that each has received. */
async function meshOf(...handlers: Handler[]) {
  const seen = handlers.map((): string[] => []);
  const addresses = handlers.map(async (handler, index) => {
    const server = createServer((request, response) => {
      seen[index]?.push(request.url ?? "");
      void text(request).then(() => handler(response, request));
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    onTestFinished(() => server.close().closeAllConnections());
    return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  });
  return { cloud: connect(await Promise.all(addresses), { token }), seen };
}

const linesOf = (...lines: object[]) => lines.map((line) => `${JSON.stringify(line)}\n`).join("");
const answer =
  (...lines: object[]): Handler =>
  (response) =>
    response.end(linesOf(...lines));
const cutAfter =
  (content: string): Handler =>
  (response) =>
    response.write(content, () => response.destroy());
const hangUp: Handler = (response) => response.destroy();
const badGateway: Handler = (response) => response.writeHead(502).end("<html>");
const silent: Handler = () => {};
const unavailable =
  (code: string): Handler =>
  (response) =>
    response.writeHead(503).end(JSON.stringify({ code, title: code, status: 503, kind: "unavailable" }));
const REFUSAL = { problem: { code: "sql.57P03", title: "no quorum", status: 503, kind: "unavailable" } };
const done = answer({ ...PART, tag: "SELECT 1" });

test.each([
  ["hangs up", hangUp],
  ["is silent", silent],
  ["is cut within the result", cutAfter(linesOf(PART))],
  ["ends the result without a tag", answer(PART)],
  ["ends the result without a line", answer()],
  ["refuses after a commit", answer({ ...PART, tag: "COMMIT" }, REFUSAL)],
  ["does not know the outcome", unavailable("outcome-unknown")],
  ["is behind a proxy that lost it", badGateway],
])("if a node %s, a read moves on and a write does not", async (_, failing) => {
  const timeoutMs = failing === silent ? 1000 : undefined;
  const writing = await meshOf(failing, done);
  await expect(writing.cloud.db.with({ timeoutMs }).query("x")).rejects.toThrow(OutcomeUnknownError);
  expect(writing.seen[1]).toEqual([]);
  const reading = await meshOf(failing, done);
  expect((await reading.cloud.db.with({ timeoutMs, readOnly: true }).query("x")).rows).toEqual([{ n: 1 }]);
});

test("a large upload that is refused does not send its body", async () => {
  const server = createServer().on("checkContinue", (_, response: ServerResponse) => {
    response.writeHead(404).end(JSON.stringify({ code: "bucket.missing", title: "no bucket", status: 404 }));
  });
  const received = new Promise<number>((resolve) =>
    server.on("connection", (socket) => socket.on("close", () => resolve(socket.bytesRead))),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const cloud = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, { token });
  const upload = cloud.storage.upload(Buffer.alloc(1e6), { bucket: "none", key: "a" });
  await expect(upload).rejects.toMatchObject({ code: "bucket.missing" });
  expect(await received).toBeLessThan(1000);
});

test("a write that was refused unperformed moves on, unless its stream is used up", async () => {
  expect((await (await meshOf(unavailable("no-quorum"), done)).cloud.db.query("x")).count).toBe(1);
  const { cloud, seen } = await meshOf(unavailable("no-quorum"), answer({}));
  const upload = cloud.storage.upload(new Blob(["x"]).stream(), { bucket: "b", key: "k" });
  await expect(upload).rejects.toThrow(UnavailableError);
  expect(seen[1]).toEqual([]);
});

test("a write moves on after a refusal in the first line, but not after a deadline", async () => {
  expect((await (await meshOf(answer(REFUSAL), done)).cloud.db.query("x")).count).toBe(1);
  const { cloud, seen } = await meshOf(unavailable("deadline"), done);
  await expect(cloud.apps.rollback("shop")).rejects.toMatchObject({ code: "deadline" });
  expect(seen[1]).toEqual([]);
});

test("a token without an address does not fall back to the local node", () => {
  vi.stubEnv("FREECLOUD_NODE", undefined);
  onTestFinished(() => void vi.unstubAllEnvs());
  expect(() => connect(undefined, { token })).toThrow("a token needs the address");
});

test("a refused write waits for an election", async () => {
  const handlers = [unavailable("no-quorum"), done];
  const { cloud } = await meshOf((...parts) => handlers.shift()?.(...parts));
  expect((await cloud.db.query("x")).count).toBe(1);
});

test("a node without a quorum is reported and left", async () => {
  const warn = vi.spyOn(console, "warn").mockReturnValue();
  onTestFinished(() => warn.mockRestore());
  const stale: Handler = (response) => response.setHeader("Freecloud-No-Quorum-For", "12").end('{"apps": []}');
  const { cloud } = await meshOf(stale, answer({ apps: ["new"] }));
  expect([await cloud.apps.list(), await cloud.apps.list()]).toEqual([[], ["new"]]);
  expect(warn.mock.lastCall?.[0]).toContain("no quorum for 12 s");
});

test.each<[string, Handler]>([
  ["unavailable", answer({ buckets: [], unavailable_groups: [1] })],
  ["stream.cut", cutAfter("{")],
  ["protocol", (response) => response.writeHead(404).end("<html>")],
  ["limit.response", (response) => response.end(Buffer.alloc(65 << 20))],
])("an unusable response raises %s, as in the Python SDK", async (code, handler) => {
  await expect((await meshOf(handler)).cloud.storage.buckets()).rejects.toMatchObject({ code });
});

test("a signal cancels a call without moving on", async () => {
  const controller = new AbortController();
  const { cloud, seen } = await meshOf(() => controller.abort(new Error("enough")), done);
  await expect(cloud.request("GET", "/v1/status", { signal: controller.signal })).rejects.toThrow("enough");
  expect(seen[1]).toEqual([]);
});

test("a download of an object that changes raises, and leaves the old file", async () => {
  const folder = mkdtempSync(join(tmpdir(), "sdk-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, "a"), "old");
  const { cloud } = await meshOf((response, request) => {
    if (request.headers["if-match"] === '"1"') return response.writeHead(412).end('{"code":"precondition","title":""}');
    return cutAfter("half")(response.writeHead(200, { etag: '"1"', "content-length": 8 }), request);
  });
  await expect(cloud.storage.download("a", join(folder, "a"))).rejects.toThrow(StreamCutError);
  expect([readdirSync(folder), readFileSync(join(folder, "a"), "utf8")]).toEqual([["a"], "old"]);
});

test("a download replaces an earlier download, but not newer work", async () => {
  const folder = mkdtempSync(join(tmpdir(), "sdk-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const path = join(folder, "a");
  let [content, mtime] = ["one", "1500000000"];
  const { cloud } = await meshOf((response) => response.writeHead(200, { "x-amz-meta-mtime": mtime }).end(content));
  const download = (overwrite?: boolean) =>
    cloud.storage.download("a", path, { overwrite }).then(() => readFileSync(path, "utf8"));
  writeFileSync(path, "one");
  expect(await download()).toBe("one");
  content = "two";
  expect(await download()).toBe("two");
  writeFileSync(path, "work");
  await expect(download()).rejects.toMatchObject({ code: "download.newer-file" });
  expect([readdirSync(folder), readFileSync(path, "utf8")]).toEqual([["a"], "work"]);
  expect(await download(true)).toBe("two");
  writeFileSync(path, "outdated");
  mtime = "9000000000";
  expect(await download()).toBe("two");
});

test.each([
  ["a log", "1a 2b", "1a 2b 2b 2c 3d", "a b lost b c d"],
  ["a log", "1a 2b", "4e", "a b lost lines e"],
  ["a log", "2a 2a", "1a 2a 2a 2a 3a 3z", "a a lost a z"],
  ["events", "1a 2b", "1a 2b 2c 3b", "a b lost c b"],
])("following %s with %s and the replay %s yields %s", async (kind, first, replayed, expected) => {
  const lineOf = ([at, text]: string) => ({ at, at_ms: Number(at), text, node: "n", replica: "r", stream: "stdout" });
  const { cloud } = await meshOf(...[first, replayed].map((each) => cutAfter(linesOf(...each.split(" ").map(lineOf)))));
  const stream = kind === "events" ? cloud.events.follow() : cloud.apps.logs("shop", { follow: true, lines: 2 });
  const words: unknown[] = [];
  for await (const line of stream) {
    if (words.push(line.text.split(" ")[0]) === expected.split(" ").length) break;
  }
  expect(words.join(" ")).toBe(expected);
});

test.each(["", "example.test", "http://example.test", "https://a/path", token])("the address %j is refused", (node) => {
  expect(() => connect(node, { token })).toThrow(UsageError);
});

test.each(["", "..", "\ud800"])("the name %j is refused before a request", async (name) => {
  const { cloud, seen } = await meshOf(done);
  await expect(cloud.apps.remove(name)).rejects.toThrow(UsageError);
  expect(seen).toEqual([[]]);
});
