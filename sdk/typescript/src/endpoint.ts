/** One address of the mesh. Node.js and browsers each implement it. */

import { localProblem } from "./errors.js";
import { TokenError, usage } from "./errorTree.js";

const DEFAULT_PORT = "6780";
const LOOPBACK = ["127.0.0.1", "localhost", "[::1]"];

/** A request body that is read while it is sent. */
export interface Source {
  size?: number;
  /** Whether `open` can be called again, for the next address. */
  isRepeatable: boolean;
  /** A chunk may be overwritten when the next one is requested. */
  open: () => AsyncIterable<Uint8Array>;
}

export interface HttpRequest {
  method: string;
  /** With its query. */
  path: string;
  headers: Record<string, string>;
  body?: string | Blob | Source;
  isRead: boolean;
  signal: AbortSignal;
  /** Called whenever a part of the body has been sent. */
  onSent: () => void;
}

export interface HttpResponse {
  status: number;
  header: (name: string) => string | undefined;
  /** Throws if the connection ends early. */
  body: AsyncIterable<Uint8Array>;
}

export interface Endpoint {
  readonly address: string;
  /** Send a request with the token. Throws UnreachableError or PinError only if a write was certainly not sent. */
  send: (request: HttpRequest) => Promise<HttpResponse>;
  close?: () => void;
}

export interface ConnectOptions {
  token?: string;
  /** How long a node may stay silent during an ordinary request. The default is 60 s. */
  timeoutMs?: number;
  /** How long to repeat a request while nodes refuse it as unavailable. The default is 15 s. */
  retryForMs?: number;
}

export function addressesOf(given: string | readonly string[]): string[] {
  const addresses = (typeof given === "string" ? given.split(",") : given).map((each) => each.trim()).filter(Boolean);
  if (addresses.length === 0) throw usage("the list of node addresses is empty");
  return addresses;
}

/** Check an address. One without a port gets the API's. */
export function urlOf(address: string): URL {
  const url = URL.canParse(address) ? new URL(address) : undefined;
  if (!url || !["http:", "https:"].includes(url.protocol) || url.href !== `${url.origin}/`) {
    // The address is not quoted, because it may be a token in the wrong place.
    throw usage("invalid node address", { detail: "expected https://HOST:PORT, without a path or credentials" });
  }
  if (url.protocol === "http:" && !LOOPBACK.includes(url.hostname)) {
    throw usage(`plain http:// is allowed only for localhost, not ${url.hostname}`, { hint: "use https://" });
  }
  if (!/:\d+\/?$/.test(address)) url.port = DEFAULT_PORT;
  return url;
}

export interface Token {
  text: string;
  id: string;
  secret: string;
  /** The SHA-256 of the certificate of the node that made the token, in hex. */
  pin: string;
}

export function tokenOf(given: string | undefined): Token {
  const hint = "create one with `freecloud auth tokens create`";
  if (!given?.trim()) {
    throw new TokenError(localProblem("token", "connecting to a node's address requires an API token", { hint }));
  }
  const [text, id, secret, pin] = /^fct_([0-9a-f]+)_([A-Za-z0-9-]+)_([0-9a-f]{64})$/.exec(given.trim()) ?? [];
  if (!text || !id || !secret || !pin) throw new TokenError(localProblem("token", "invalid API token", { hint }));
  return { text, id, secret, pin };
}
