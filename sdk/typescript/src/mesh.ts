/** Failover between the addresses of a mesh. */

import type { Endpoint } from "./endpoint.js";
import { FreecloudError, localProblem } from "./errors.js";
import {
  outcomeUnknown,
  OutcomeUnknownError,
  PinError,
  reasonOf,
  StreamCutError,
  UnavailableError,
  unreachable,
  UnreachableError,
  usage,
} from "./errorTree.js";
import { type Call, exchange, isRead, type Reply, type RequestOptions } from "./exchange.js";

const TIMEOUT_MS = 60_000;
const RECONNECT_DELAYS_MS = [0, 250, 1000, 2000, 4000, 8000, 15_000];
const STABLE_MS = 10_000;

/** The time limit of a request that waits for work, such as a build or a statement. */
export const WORK_TIMEOUT_MS = 3_600_000;

export type Send = (call: Call) => Promise<Reply>;

export class Mesh {
  #current = 0;
  #isClosed = false;
  readonly #endpoints: Endpoint[];
  readonly #timeoutMs: number;

  constructor(endpoints: Endpoint[], timeoutMs = TIMEOUT_MS) {
    this.#endpoints = endpoints;
    this.#timeoutMs = timeoutMs;
  }

  close(): void {
    this.#isClosed = true;
    for (const endpoint of this.#endpoints) endpoint.close?.();
  }

  /** Start the next call at the next address. */
  moveOn(): void {
    this.#current = (this.#current + 1) % this.#endpoints.length;
  }

  /** Run an action at the node that last worked, and then at each other one while `mayMove` allows it. */
  async atAnyNode<T>(action: (send: Send) => Promise<T>, mayMove: (error: unknown) => boolean): Promise<T> {
    const failures: unknown[] = [];
    for (const endpoint of [...this.#endpoints.slice(this.#current), ...this.#endpoints.slice(0, this.#current)]) {
      if (this.#isClosed) throw usage("the client is closed");
      const index = this.#endpoints.indexOf(endpoint);
      try {
        const result = await action((call) => exchange(endpoint, call, this.#timeoutMs));
        this.#current = index;
        return result;
      } catch (error) {
        if (isNodeFailure(error) && this.#current === index) this.moveOn();
        if (!mayMove(error)) throw error;
        failures.push(error);
      }
    }
    throw summaryOf(failures);
  }

  /** Send a call and read its response with `read`. A write is repeated only if it certainly had no effect. */
  async call<T>(call: Call, read: (reply: Reply) => T | Promise<T>): Promise<T> {
    if (isRead(call)) return this.atAnyNode(async (send) => read(await send(call)), isNodeFailure);
    let isAccepted = false;
    let isConsumed = false;
    const { content } = call;
    if (content && !(content instanceof Blob) && !content.isRepeatable) {
      call = { ...call, content: { ...content, open: () => ((isConsumed = true), content.open()) } };
    }
    const action = async (send: Send) => {
      const reply = await send(call);
      isAccepted = true;
      return read(reply);
    };
    try {
      return await this.atAnyNode(action, (error) => !isAccepted && !isConsumed && hadNoEffect(error));
    } catch (error) {
      throw afterWrite(error, call);
    }
  }

  json<T>(method: string, path: string, options: RequestOptions = {}): Promise<T> {
    return this.call({ ...options, method, path }, (reply) => reply.json<T>());
  }

  /** Send a write that streams its progress, and return its last line, which `isLast` must accept. */
  progress<T>(call: Call, isLast: (line: T) => boolean, onLine?: (line: T) => void): Promise<T> {
    return this.call({ timeoutMs: WORK_TIMEOUT_MS, ...call }, (reply) => lastLine(reply, isLast, onLine));
  }

  /**
   * Yield the lines of an endless stream, and reconnect when it ends. `connect` returns the call and the filter of each
   * connection. Throws after about 30 s of failures.
   */
  async *follow<T>(connect: (isFirst: boolean) => [Call, (line: T) => T[]]): AsyncGenerator<T> {
    for (let isFirst = true, failures = 0; ; isFirst = false) {
      const [call, filter] = connect(isFirst);
      let openedAt = Infinity;
      let failure: unknown = unreachable("the nodes keep ending the stream");
      try {
        const reply = await this.call({ timeoutMs: Infinity, ...call }, (opened) => opened);
        openedAt = Date.now();
        for await (const line of reply.lines<T>()) yield* filter(line);
      } catch (error) {
        if (!isNodeFailure(error) || (isFirst && openedAt === Infinity)) throw error;
        failure = error;
      }
      if (Date.now() - openedAt > STABLE_MS) failures = 0;
      const delay = RECONNECT_DELAYS_MS[failures++];
      if (delay === undefined) throw failure;
      this.moveOn();
      await sleep(delay, call.signal);
    }
  }
}

export async function lastLine<T>(reply: Reply, isLast: (line: T) => boolean, onLine?: (line: T) => void): Promise<T> {
  let last: T | undefined;
  try {
    for await (const line of reply.lines<T>()) {
      last = line;
      onLine?.(line);
    }
  } catch (error) {
    if (!(error instanceof StreamCutError && last && isLast(last))) throw error;
  }
  if (last && isLast(last)) return last;
  throw outcomeUnknown("the node did not report the result");
}

export function hadNoEffect(error: unknown): boolean {
  return error instanceof UnavailableError || error instanceof PinError;
}

export function isNodeFailure(error: unknown): boolean {
  return hadNoEffect(error) || error instanceof StreamCutError || error instanceof OutcomeUnknownError;
}

/** Turn a connection that was lost during a write into OutcomeUnknownError. */
export function afterWrite(error: unknown, { method, path }: Call): unknown {
  return error instanceof StreamCutError ? outcomeUnknown(`the outcome of ${method} ${path} is unknown`, error) : error;
}

/** Choose the error after every address has failed: a node's own response, or else a wrong pin. */
function summaryOf(failures: unknown[]): unknown {
  const answered = failures.find((each) => each instanceof FreecloudError && each.status > 0);
  if (answered || failures.length === 1) return answered ?? failures[0];
  const detail = failures.map(reasonOf).join("; ");
  const pin = failures.find((each) => each instanceof PinError);
  if (pin) return new PinError({ ...pin.problem, detail });
  const cut = failures.find((each) => !(each instanceof UnreachableError));
  const cause = new AggregateError(failures);
  if (cut)
    return new StreamCutError(localProblem("stream-cut", "no node completed the request", { detail }), { cause });
  return unreachable("cannot reach any node", { detail }, cause);
}

function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    signal?.addEventListener("abort", wake);
  });
}
