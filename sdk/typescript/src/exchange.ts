/** One request to one node: its URL, its time limit, and the reading of its response. */

import type { Endpoint, HttpResponse, Source } from "./endpoint.js";
import { errorOfResponse, FreecloudError, localProblem } from "./errors.js";
import { LimitError, specific, streamCut, usage } from "./errorTree.js";
import { formatBytes } from "./format.js";
import { type Parse, readLines } from "./streams.js";

const DOCUMENT_BYTES_MAX = 64 * 1024 * 1024;
const PROBLEM_BYTES_MAX = 1024 * 1024;
const TIMER_MS_MAX = 2 ** 31 - 1;
const GATEWAY_FAILURES = [502, 503, 504];

export interface CallOptions {
  /** Cancels the call, which then throws the signal's reason. A write may still take effect. */
  signal?: AbortSignal;
  /** How long the node may stay silent. */
  timeoutMs?: number;
}

export interface RequestOptions extends CallOptions {
  query?: Record<string, string | number | boolean | undefined>;
  /** Sent as JSON. */
  body?: unknown;
  /** Sent as it is, in place of `body`. */
  content?: Blob | Source;
  headers?: Record<string, string>;
  /** Whether the request may be repeated. By default, GET and HEAD may. */
  isRead?: boolean;
}

export interface Call extends RequestOptions {
  method: string;
  path: string;
}

export function isRead(call: Call): boolean {
  return call.isRead ?? ["GET", "HEAD"].includes(call.method);
}

/** Build a path in which every inserted value is one segment, as in route`/v1/apps/${name}`. */
export function route(parts: TemplateStringsArray, ...values: string[]): string {
  for (const value of values) {
    // A browser resolves dot segments, and an empty one names another route.
    if (typeof value !== "string" || /^\.{0,2}$/.test(value)) throw usage(`invalid name ${JSON.stringify(value)}`);
  }
  return String.raw(parts, ...values.map(escaped));
}

function escaped(text: string): string {
  if (/\p{Surrogate}/u.test(text)) throw usage(`${JSON.stringify(text)} is not valid Unicode`);
  return encodeURIComponent(text);
}

function pathOf({ path, query = {} }: Call): string {
  if (!/^\/[!-~]*$/.test(path)) throw usage("a path must start with a slash, and its special characters be escaped");
  const pairs = Object.entries(query).filter(([, value]) => value !== undefined && value !== false);
  const text = pairs.map(([name, value]) => `${escaped(name)}=${escaped(value === true ? "1" : String(value))}`);
  return text.length ? `${path}${path.includes("?") ? "&" : "?"}${text.join("&")}` : path;
}

function headersOf(call: Call): Record<string, string> {
  const headers: Record<string, string> = {};
  if (call.content) headers["content-type"] = "application/octet-stream";
  else if (call.body !== undefined) headers["content-type"] = "application/json";
  for (const [name, value] of Object.entries(call.headers ?? {})) {
    if (!/^[\w-]+$/.test(name) || !/^[ -~]*$/.test(value)) throw usage(`the header ${name} must be printable ASCII`);
    headers[name.toLowerCase()] = value;
  }
  return headers;
}

/** A response whose body has not been read. Reading it to the end, or leaving the loop, releases the connection. */
export class Reply {
  /** Set once a line has arrived. Until then, a refusal means that nothing was done. */
  hasProgressed = false;

  constructor(
    readonly header: HttpResponse["header"],
    public chunks: AsyncIterable<Uint8Array>,
    readonly close: () => void,
  ) {}

  /** Limit the size of this response, for a caller that keeps all of it. */
  bounded(bytesMax = DOCUMENT_BYTES_MAX): Reply {
    const hint = "the request may have taken effect; stream a large result";
    async function* counted(chunks: AsyncIterable<Uint8Array>) {
      let size = 0;
      for await (const chunk of chunks) {
        size += chunk.length;
        if (size > bytesMax)
          throw new LimitError(
            localProblem("limit.response", `the response exceeds ${formatBytes(bytesMax)}`, { hint }),
          );
        yield chunk;
      }
    }
    this.chunks = counted(this.chunks);
    return this;
  }

  async text(bytesMax?: number): Promise<string> {
    const decoder = new TextDecoder();
    let text = "";
    for await (const chunk of this.bounded(bytesMax).chunks) text += decoder.decode(chunk, { stream: true });
    return text + decoder.decode();
  }

  async allLines<T>(): Promise<T[]> {
    const lines: T[] = [];
    for await (const line of this.bounded().lines<T>()) lines.push(line);
    return lines;
  }

  async json<T>(): Promise<T> {
    const text = await this.text();
    try {
      return (text ? JSON.parse(text) : undefined) as T;
    } catch (error) {
      throw streamCut("the response is incomplete or not JSON", error);
    }
  }

  async *lines<T>(parse?: Parse): AsyncGenerator<T, void> {
    try {
      for await (const line of readLines<T>(this.chunks, parse)) {
        this.hasProgressed = true;
        yield line;
      }
    } catch (error) {
      throw error instanceof SyntaxError ? streamCut("a line of the response is incomplete", error) : specific(error);
    }
  }
}

/** Send a call. Throws the node's error, or StreamCutError if the connection is lost after the request may be sent. */
export async function exchange(endpoint: Endpoint, call: Call, defaultTimeoutMs: number): Promise<Reply> {
  const { method, timeoutMs = defaultTimeoutMs } = call;
  if (!(timeoutMs > 0)) throw usage("timeoutMs must be a positive number");
  const request = { method, path: pathOf(call), headers: headersOf(call), isRead: isRead(call) };
  const body = call.content ?? (call.body === undefined ? undefined : JSON.stringify(call.body));
  call.signal?.throwIfAborted();
  const watch = new Watch(endpoint.address, timeoutMs, call.signal);
  const response = await watch.during(endpoint.send({ ...request, body, signal: watch.signal, onSent: watch.restart }));
  const reply = new Reply(response.header, watch.chunks(response.body), watch.close);
  if (response.status < 300) return reply;
  const error = errorOfResponse(response.status, await reply.text(PROBLEM_BYTES_MAX));
  const isFromProxy = error.code === "http" && GATEWAY_FAILURES.includes(response.status);
  throw isFromProxy ? streamCut(`a proxy at ${endpoint.address} lost the node`, error) : specific(error);
}

/** Ends a request when its node is silent for too long or the caller cancels it. A slow reader does not count. */
class Watch {
  private readonly controller = new AbortController();
  readonly signal = this.controller.signal;
  private timer?: ReturnType<typeof setTimeout>;

  constructor(
    private readonly address: string,
    private readonly timeoutMs: number,
    private readonly caller?: AbortSignal,
  ) {
    caller?.addEventListener("abort", this.close);
  }

  readonly close = (): void => {
    this.caller?.removeEventListener("abort", this.close);
    this.controller.abort(new Error("the request was closed"));
  };

  readonly restart = (): void => {
    if (this.timer !== undefined) this.start();
  };

  private start(): void {
    clearTimeout(this.timer);
    const expire = () => this.controller.abort(new Error(`no response for ${this.timeoutMs / 1000} s`));
    this.timer = setTimeout(expire, Math.min(this.timeoutMs, TIMER_MS_MAX));
  }

  async during<T>(wait: Promise<T>): Promise<T> {
    this.start();
    try {
      return await wait;
    } catch (error) {
      const cause: unknown = this.signal.aborted ? this.signal.reason : error;
      this.close();
      this.caller?.throwIfAborted();
      throw error instanceof FreecloudError ? error : streamCut(`lost the connection to ${this.address}`, cause);
    } finally {
      clearTimeout(this.timer);
      this.timer = undefined;
    }
  }

  async *chunks(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    const iterator = body[Symbol.asyncIterator]();
    try {
      for (let next; !(next = await this.during(iterator.next())).done;) yield next.value;
    } finally {
      this.close();
    }
  }
}
