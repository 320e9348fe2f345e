/** Failover between the addresses of a mesh. */

import type { Cursor } from "./cursors.js";
import type { ConnectOptions, Endpoint } from "./endpoint.js";
import { FreecloudError, localProblem } from "./errors.js";
import {
  outcomeUnknown,
  OutcomeUnknownError,
  PinError,
  reasonOf,
  streamCut,
  StreamCutError,
  UnavailableError,
  unreachable,
  UnreachableError,
  usage,
} from "./errorTree.js";
import { type Call, exchange, isRead, type Reply, type RequestOptions } from "./exchange.js";

const TIMEOUT_MS = 60_000;
const RETRY_FOR_MS = 15_000;
const PAUSE_MS = 500;
const RECONNECT_DELAYS_MS = [0, 250, 1000, 2000, 4000, 8000, 15_000];
const STABLE_MS = 10_000;
/** The codes with which a node refuses a request that another node, or a later attempt, may perform. */
const UNPERFORMED = ["unavailable", "no-quorum", "unreachable", "postgres.unavailable", "sql.57P03"];

/** The time limit of a request that waits for work, such as a build or a statement. */
export const WORK_TIMEOUT_MS = 3_600_000;

export type Send = (call: Call) => Promise<Reply>;

export class Mesh {
  #current = 0;
  #isClosed = false;
  readonly #endpoints: Endpoint[];
  readonly #timeoutMs: number;
  readonly #retryForMs: number;

  constructor(endpoints: Endpoint[], { timeoutMs = TIMEOUT_MS, retryForMs = RETRY_FOR_MS }: ConnectOptions) {
    if (!(retryForMs >= 0)) throw usage("retryForMs cannot be negative");
    this.#retryForMs = retryForMs;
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
    for (const deadline = performance.now() + this.#retryForMs; ; await sleep(PAUSE_MS)) {
      const failures: unknown[] = [];
      for (const endpoint of [...this.#endpoints.slice(this.#current), ...this.#endpoints.slice(0, this.#current)]) {
        if (this.#isClosed) throw usage("the client is closed");
        try {
          return await action((call) => this.#send(endpoint, call));
        } catch (error) {
          if (isNodeFailure(error) && this.#endpoints[this.#current] === endpoint) this.moveOn();
          if (!mayMove(error)) throw error;
          failures.push(error);
        }
      }
      // A node that responds but cannot serve may be waiting for an election.
      if (performance.now() >= deadline || !failures.some(isFromNode)) throw summaryOf(failures);
    }
  }

  /** Send a call, and stay with a node that responds unless it has lost the rest of the mesh. */
  async #send(endpoint: Endpoint, call: Call): Promise<Reply> {
    const reply = await exchange(endpoint, call, this.#timeoutMs);
    this.#current = this.#endpoints.indexOf(endpoint);
    const age = reply.header("freecloud-no-quorum-for");
    if (age) {
      console.warn(`freecloud: ${endpoint.address} has had no quorum for ${age} s, so its response may be out of date`);
      this.moveOn();
    }
    return reply;
  }

  /** Send a call and read its response with `read`. A write is repeated only if it certainly had no effect. */
  async call<T>(call: Call, read: (reply: Reply) => T | Promise<T>): Promise<T> {
    if (isRead(call)) return this.atAnyNode(async (send) => read(await send(call)), isNodeFailure);
    let reply: Reply | undefined;
    let isConsumed = false;
    const { content } = call;
    if (content && !(content instanceof Blob) && !content.isRepeatable) {
      call = { ...call, content: { ...content, open: () => ((isConsumed = true), content.open()) } };
    }
    const action = async (send: Send) => read((reply = await send(call)));
    try {
      return await this.atAnyNode(action, (error) => !reply?.hasProgressed && !isConsumed && hadNoEffect(error));
    } catch (error) {
      throw afterWrite(error, call, reply);
    }
  }

  json<T>(method: string, path: string, options: RequestOptions = {}): Promise<T> {
    return this.call({ ...options, method, path }, (reply) => reply.json<T>());
  }

  /** Send a write that streams its progress, and return its last line, which `isLast` must accept. */
  progress<T>(call: Call, isLast: (line: T) => boolean, onLine?: (line: T) => void): Promise<T> {
    return this.call({ timeoutMs: WORK_TIMEOUT_MS, ...call }, (reply) => lastLine(reply, isLast, onLine));
  }

  /** Yield the lines of an endless stream, and send `replay` when it ends. Throws after about 30 s of failures. */
  async *follow<T>(first: Call, cursor: Cursor<T>, replay = first): AsyncGenerator<T> {
    for (let isFirst = true, failures = 0; ; isFirst = false) {
      const call = isFirst ? first : replay;
      let openedAt = Infinity;
      let failure: unknown = unreachable("the nodes keep ending the stream");
      try {
        const reply = await this.call({ timeoutMs: Infinity, ...call }, (opened) => opened);
        openedAt = Date.now();
        try {
          if (!isFirst) yield cursor.rewind();
          for await (const line of reply.lines<T>()) yield* cursor.take(line);
        } finally {
          reply.close();
        }
      } catch (error) {
        if (!isNodeFailure(error) || (isFirst && openedAt === Infinity)) throw error;
        failure = error;
      }
      if (Date.now() - openedAt > STABLE_MS) failures = 0;
      const delay = RECONNECT_DELAYS_MS[failures++];
      if (delay === undefined) throw streamCut("no node continued the stream", failure);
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
  return (error instanceof UnavailableError && UNPERFORMED.includes(error.code)) || error instanceof PinError;
}

export function isNodeFailure(error: unknown): boolean {
  if (error instanceof UnavailableError && error.code === "deadline") return true;
  return hadNoEffect(error) || error instanceof StreamCutError || error instanceof OutcomeUnknownError;
}

/** Turn the lost connection of a write, or a refusal after its first steps, into OutcomeUnknownError. */
export function afterWrite(error: unknown, { method, path }: Call, reply?: Reply): unknown {
  const isUnknown = error instanceof StreamCutError || (reply?.hasProgressed && hadNoEffect(error));
  return isUnknown ? outcomeUnknown(`the outcome of ${method} ${path} is unknown`, error) : error;
}

function isFromNode(error: unknown): boolean {
  return error instanceof FreecloudError && error.status > 0;
}

/** Choose the error after every address has failed: a node's own response, or else a wrong pin. */
function summaryOf(failures: unknown[]): unknown {
  const answered = failures.find(isFromNode);
  if (answered || failures.length === 1) return answered ?? failures[0];
  const detail = failures.map(reasonOf).join("; ");
  const pin = failures.find((each) => each instanceof PinError);
  if (pin) return new PinError({ ...pin.problem, detail });
  const cut = failures.find((each) => !(each instanceof UnreachableError));
  const cause = new AggregateError(failures);
  if (cut)
    return new StreamCutError(localProblem("stream.cut", "no node completed the request", { detail }), { cause });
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
