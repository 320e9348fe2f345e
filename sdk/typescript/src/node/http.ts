/** HTTP over a pool of connections to one node. */

import { Agent, type ClientRequest, type IncomingMessage, request } from "node:http";
import type { Socket } from "node:net";
import { setImmediate } from "node:timers/promises";

import type { Endpoint, HttpRequest, HttpResponse, Source } from "../endpoint.js";
import { FreecloudError } from "../errors.js";
import { reasonOf, unreachable, usage } from "../errorTree.js";
import { chunksOf } from "../streams.js";

/** Far below a node's own limit, so that a node does not close a connection just as a write is sent on it. */
const IDLE_MS = 2000;
const IDLE_CONNECTIONS_MAX = 8;
const TCP_KEEPALIVE_MS = 15_000;
/** A node that refuses a request resets the connection after 256 KiB of its body, which can lose the response. */
const UNANNOUNCED_BYTES_MAX = 128 * 1024;
/** After this time the body is sent anyway, because a proxy may ignore the Expect header. */
const CONTINUE_MS = 5000;

/** An agent whose connections all come from `open`. A request is written only after `open` has returned. */
class Pool extends Agent {
  constructor(private readonly open: () => Promise<Socket>) {
    super({
      keepAlive: true,
      keepAliveMsecs: TCP_KEEPALIVE_MS,
      maxFreeSockets: IDLE_CONNECTIONS_MAX,
      timeout: IDLE_MS,
    });
  }

  override createConnection(_: unknown, done?: (error: Error | null, socket: Socket) => void): undefined {
    this.open().then(
      (socket) => done?.(null, socket.setNoDelay(true).setKeepAlive(true, TCP_KEEPALIVE_MS)),
      (error: Error) => done?.(error, undefined as never),
    );
  }
}

export class HttpEndpoint implements Endpoint {
  readonly #pool: Pool;
  readonly #headers: Record<string, string>;
  readonly #hint: string;

  constructor(
    readonly address: string,
    open: () => Promise<Socket>,
    headers: Record<string, string>,
    hint: string,
  ) {
    this.#pool = new Pool(open);
    this.#headers = headers;
    this.#hint = hint;
  }

  close(): void {
    this.#pool.destroy();
  }

  async send({ method, path, body, signal, onSent, ...rest }: HttpRequest): Promise<HttpResponse> {
    // Two turns include a poll for I/O, in which the pool drops the connections of a node that has died.
    await setImmediate();
    await setImmediate();
    const source = sourceOf(body);
    const framing = source?.size === undefined ? { "transfer-encoding": "chunked" } : { "content-length": source.size };
    const isLarge = source !== undefined && (source.size ?? Infinity) > UNANNOUNCED_BYTES_MAX;
    const expectation = isLarge && { expect: "100-continue" };
    const headers = { ...rest.headers, ...this.#headers, ...(source && framing), ...expectation };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      let isConnected = false;
      let received: IncomingMessage | undefined;
      const outgoing = request({ method, path, headers, agent: this.#pool }, (incoming) =>
        resolve((received = incoming)),
      );
      const fail = (error: Error) => {
        const more = { detail: reasonOf(error), hint: this.#hint };
        const isExplained = isConnected || error instanceof FreecloudError;
        reject(isExplained ? error : unreachable(`cannot reach ${this.address}`, more, error));
        // After a complete exchange the connection is back in the pool, and may belong to another request.
        if (!received?.readableEnded || !outgoing.writableFinished) outgoing.destroy();
      };
      outgoing.on("error", fail).once("socket", () => {
        isConnected = true;
        writeBody(outgoing, source, !isLarge || isBodyWanted(outgoing), onSent).catch(fail);
      });
      signal.addEventListener("abort", () => fail(signal.reason as Error));
      if (signal.aborted) fail(signal.reason as Error);
    });
    return { status: response.statusCode ?? 0, header: (name) => response.headers[name]?.toString(), body: response };
  }
}

type Body = Pick<Source, "size"> & { open: () => AsyncIterable<Uint8Array> | Iterable<Uint8Array> };

function sourceOf(body: HttpRequest["body"]): Body | undefined {
  if (body instanceof Blob) return { size: body.size, open: () => chunksOf(body.stream()) };
  return typeof body === "string" ? { size: Buffer.byteLength(body), open: () => [Buffer.from(body)] } : body;
}

/** Wait for 100 Continue. Return false if the request is refused or closed instead. */
function isBodyWanted(outgoing: ClientRequest): Promise<boolean> {
  let timer: NodeJS.Timeout;
  return new Promise<boolean>((resolve) => {
    timer = setTimeout(resolve, CONTINUE_MS, true);
    outgoing.once("continue", () => resolve(true)).once("close", () => resolve(false));
    outgoing.once("response", ({ statusCode = 0 }) => resolve(statusCode < 300));
  }).finally(() => clearTimeout(timer));
}

/** Write one chunk at a time. If the source fails, the request stays incomplete, and the node stores nothing. */
async function writeBody(
  outgoing: ClientRequest,
  source: Body | undefined,
  isWanted: boolean | Promise<boolean>,
  onSent: () => void,
): Promise<void> {
  let wake = () => {};
  outgoing.once("close", () => wake());
  try {
    for await (const chunk of source?.open() ?? []) {
      if (!(await isWanted) || outgoing.destroyed) return;
      // A failed write is reported by the request's error event.
      await new Promise<void>((resolve) => {
        wake = resolve;
        outgoing.write(chunk, () => resolve());
      });
      onSent();
    }
  } catch (error) {
    throw error instanceof FreecloudError ? error : usage("cannot read the upload", { detail: reasonOf(error) });
  }
  outgoing.end();
}
