/** The entry for browsers. It uses `fetch`, so the browser checks certificates and the token's pin is not used. */

import { Cloud } from "./cloud.js";
import {
  addressesOf,
  type ConnectOptions,
  type Endpoint,
  type HttpRequest,
  type HttpResponse,
  tokenOf,
  urlOf,
} from "./endpoint.js";
import { reasonOf, unreachable, usage } from "./errorTree.js";
import { Mesh } from "./mesh.js";
import { Storage } from "./storage.js";
import { chunksOf } from "./streams.js";

export * from "./exports.js";

const PROBE_AFTER_MS = 1000;
const PROBE_TIMEOUT_MS = 5000;
const HINT = "the browser must trust the node's certificate, and the node must accept this page's origin";

/** Return a client. The default address is the page's own origin. No request is sent yet. */
export function connect(nodes?: string | readonly string[], options: ConnectOptions = {}): Cloud {
  const urls = addressesOf(nodes ?? ownAddress()).map(urlOf);
  const token = tokenOf(options.token).text;
  const mesh = new Mesh(
    urls.map((url) => new FetchEndpoint(url.origin, token)),
    options,
  );
  return new Cloud(mesh, new Storage(mesh));
}

function ownAddress(): string {
  const { protocol, hostname, port } = location;
  return `${protocol}//${hostname}:${port || (protocol === "https:" ? 443 : 80)}`;
}

class FetchEndpoint implements Endpoint {
  readonly #token: string;
  readonly #closed = new AbortController();
  #heardAt = -Infinity;

  constructor(
    readonly address: string,
    token: string,
  ) {
    this.#token = token;
  }

  close(): void {
    this.#closed.abort();
  }

  async send({ method, path, headers, body, isRead, signal }: HttpRequest): Promise<HttpResponse> {
    if (typeof body === "object" && !(body instanceof Blob)) {
      throw usage("a browser cannot upload a stream", { hint: "pass a Blob or a File" });
    }
    // A failed fetch does not say whether it was sent. A read first shows a node that is down, so a write can move on.
    if (!isRead && performance.now() - this.#heardAt > PROBE_AFTER_MS) {
      const limit = AbortSignal.any([signal, AbortSignal.timeout(PROBE_TIMEOUT_MS)]);
      await this.#fetch("/v1/session", { method: "HEAD" }, limit).catch(this.#unreachable);
    }
    const sent = this.#fetch(path, { method, headers, body }, signal);
    const response = await (isRead ? sent.catch(this.#unreachable) : sent);
    const header = (name: string) => response.headers.get(name) ?? undefined;
    return { status: response.status, header, body: chunksOf(response.body ?? new Blob().stream()) };
  }

  async #fetch(path: string, init: RequestInit, signal: AbortSignal): Promise<Response> {
    const headers = new Headers(init.headers);
    headers.set("authorization", `Bearer ${this.#token}`);
    signal = AbortSignal.any([signal, this.#closed.signal]);
    try {
      const fixed = { redirect: "error", credentials: "omit", cache: "no-store" } as const;
      const response = await fetch(this.address + path, { ...init, ...fixed, headers, signal });
      this.#heardAt = performance.now();
      return response;
    } catch (error) {
      this.#heardAt = -Infinity;
      throw error;
    }
  }

  readonly #unreachable = (error: unknown): never => {
    throw unreachable(`cannot reach ${this.address}`, { detail: reasonOf(error), hint: HINT }, error);
  };
}
