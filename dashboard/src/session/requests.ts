/** The sign-in requests. They bypass the API client, which depends on the session for its token. */

import { errorOfResponse, localError } from "@/api/errors";
import { type BrowserKey, signNonce } from "@/session/keys";
import type { AccessToken, BrowserSignedIn, SignInNonce, Token, UserChanged } from "@sdk/schema";

// A node waits up to 10 s for a leader when it stores a sign-in.
const TIMEOUT_MS = 25_000;
const NONCE_TIMEOUT_MS = 8_000;

export function redeemCode(code: string, publicKey: string): Promise<AccessToken> {
  const body = { code, public_key: publicKey, origin: location.origin };
  return send(location.origin, "POST", "/v1/sign-in/redeem", { body });
}

export interface Login {
  name: string;
  password: string;
  code?: string;
}

export function redeemLogin(login: Login, publicKey: string, device?: string): Promise<BrowserSignedIn> {
  const body = { ...login, device, public_key: publicKey, origin: location.origin };
  return send(location.origin, "POST", "/v1/sign-in/browser", { body });
}

export function choosePassword(link: string, password: string): Promise<UserChanged> {
  return send(location.origin, "POST", "/v1/sign-in/password", { body: { link, password } });
}

export async function requestAccess(origin: string, key: BrowserKey): Promise<AccessToken> {
  const { nonce } = await send<SignInNonce>(origin, "POST", "/v1/sign-in/nonce", { timeoutMs: NONCE_TIMEOUT_MS });
  const body = {
    id: key.id,
    public_key: key.publicKey,
    home_node: key.homeNode,
    home_origin: location.origin,
    origin,
    nonce,
    signature: await signNonce(key, origin, nonce),
  };
  return send(origin, "POST", "/v1/sign-in/renew", { body });
}

export function describeToken(origin: string, token: string): Promise<Token> {
  return send(origin, "GET", "/v1/session", { token });
}

export async function revokeSignIn(origin: string, key: BrowserKey): Promise<void> {
  const { access_token: token } = await requestAccess(origin, key);
  await send(origin, "DELETE", "/v1/session", { token });
}

interface Options {
  body?: object;
  token?: string;
  timeoutMs?: number;
}

async function send<T>(origin: string, method: string, path: string, options: Options): Promise<T> {
  const headers: Record<string, string> = {};
  if (options.body) headers["Content-Type"] = "application/json";
  if (options.token) headers.Authorization = `Bearer ${options.token}`;
  let response: Response;
  let text: string;
  try {
    response = await fetch(origin + path, {
      method,
      headers,
      body: options.body && JSON.stringify(options.body),
      credentials: "omit",
      redirect: "error",
      signal: AbortSignal.timeout(options.timeoutMs ?? TIMEOUT_MS),
    });
    text = await response.text();
  } catch {
    throw localError("unreachable", `cannot reach ${origin}`, {
      hint: "check that the node is running with `freecloud status`",
    });
  }
  if (!response.ok) throw errorOfResponse(response.status, text);
  try {
    return JSON.parse(text) as T;
  } catch {
    throw errorOfResponse(response.status, text);
  }
}
