/** HTTP calls to the node that the page is connected to, typed by the OpenAPI document. */

import createClient from "openapi-fetch";

import { ApiError, errorOfResponse, localError } from "@/api/errors";
import { useConnection } from "@/live/connection";
import { credentialFor } from "@/session/session";
import type { paths } from "@sdk/schema";
import { chunksOf, readLines } from "@sdk/streams";

const RESPONSE_TIMEOUT_MS = 60_000;
const PLACEHOLDER_ORIGIN = "http://node.invalid";

/** The typed client. Wrap each call in `call` or `lines`. */
export const api = createClient<paths>({ baseUrl: PLACEHOLDER_ORIGIN, fetch: send });

type Result<T> = Promise<{ data?: T }>;

/** Return the response of a call such as `api.GET("/v1/nodes")`. Throws ApiError. */
export async function call<T>(result: Result<T>): Promise<T> {
  return (await result).data as T;
}

/** Yield the objects of a streamed response. The call needs `parseAs: "stream"`. Throws ApiError. */
export async function* lines<T>(result: Result<ReadableStream<Uint8Array> | null>): AsyncGenerator<T> {
  const stream = await call(result);
  try {
    if (stream) yield* readLines<T>(chunksOf(stream));
  } catch (error) {
    throw error instanceof ApiError || isAbort(error) ? error : interrupted();
  }
}

export interface UploadOptions {
  headers?: Record<string, string>;
  onProgress?: (sentBytes: number) => void;
  signal?: AbortSignal;
}

/** Send a file as the request body and return the JSON response. Unlike fetch, this reports progress. */
export async function upload<T>(method: string, path: string, body: Blob, options: UploadOptions = {}): Promise<T> {
  const { origin } = useConnection.getState();
  const token = await credentialFor(origin);
  let request = await sendFile(method, origin + path, token, body, options);
  if (request.status === 401) {
    request = await sendFile(method, origin + path, await credentialFor(origin, token), body, options);
  }
  if (request.status >= 300) throw errorOfResponse(request.status, request.responseText);
  return JSON.parse(request.responseText) as T;
}

function sendFile(method: string, url: string, token: string, body: Blob, options: UploadOptions) {
  return new Promise<XMLHttpRequest>((resolve, reject) => {
    options.signal?.throwIfAborted();
    const request = new XMLHttpRequest();
    request.open(method, url);
    const headers = { "Content-Type": "application/octet-stream", ...options.headers };
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.setRequestHeader("Authorization", `Bearer ${token}`);
    request.upload.onprogress = (event) => options.onProgress?.(event.loaded);
    request.onload = () => resolve(request);
    request.onerror = () => reject(unreachable(method));
    request.onabort = () => reject(new DOMException("The upload was cancelled", "AbortError"));
    options.signal?.addEventListener("abort", () => request.abort(), { once: true });
    request.send(body);
  });
}

/** Return whether an error only says that the caller cancelled its request. */
export function isAbort(error: unknown): boolean {
  return error instanceof DOMException && error.name === "AbortError";
}

async function send(request: Request): Promise<Response> {
  const { origin } = useConnection.getState();
  const url = origin + request.url.slice(PLACEHOLDER_ORIGIN.length);
  const body = ["GET", "HEAD"].includes(request.method) ? "" : await request.text();
  const token = await credentialFor(origin);
  let response = await attempt(request, url, body, token);
  // A node forgets its access tokens when it restarts. It did nothing with the request, so a repeat is safe.
  if (response.status === 401) response = await attempt(request, url, body, await credentialFor(origin, token));
  if (!response.ok) throw errorOfResponse(response.status, await response.text());
  return response;
}

async function attempt(request: Request, url: string, body: string, token: string): Promise<Response> {
  const headers = new Headers(request.headers);
  headers.set("Authorization", `Bearer ${token}`);
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(), RESPONSE_TIMEOUT_MS);
  try {
    const signal = AbortSignal.any([request.signal, timeout.signal]);
    return await fetch(url, { method: request.method, headers, body: body || null, signal, redirect: "error" });
  } catch (error) {
    throw request.signal.aborted ? error : unreachable(request.method);
  } finally {
    clearTimeout(timer);
  }
}

function unreachable(method: string): ApiError {
  const hint = method === "GET" ? "try again" : "check whether the change was made before you repeat it";
  return localError("unreachable", "the node did not respond", { hint });
}

function interrupted(): ApiError {
  return localError("interrupted", "the connection to the node was lost", { detail: "the operation may continue" });
}
