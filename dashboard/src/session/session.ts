/** The browser's sign-in, and the bearer token for each node. */

import { toast } from "sonner";
import { create } from "zustand";

import { ApiError, asApiError, localError } from "@/api/errors";
import { loadDevice, saveDevice } from "@/session/devices";
import { type BrowserKey, createKeyPair } from "@/session/keys";
import { deleteKey, loadKey, saveKey } from "@/session/keyStore";
import { describeToken, type Login, redeemCode, redeemLogin, requestAccess, revokeSignIn } from "@/session/requests";
import type { AccessToken, Token } from "@sdk/schema";

export type Scope = Token["scopes"][number];

export interface Session {
  phase: "starting" | "signed-out" | "signed-in";
  name: string;
  scopes: Scope[];
  tokenId: string | null;
  /** The user who signed in with a password. */
  user: string | null;
  /** The user whose removal ends this sign-in: the same one, or the creator of its link or token. */
  owner: string | null;
  /** The only apps that this sign-in may manage. */
  apps: string[] | null;
  /** The code of the link with which a user is about to choose a password. */
  welcome: string | null;
  /** Why the browser is signed out; null if it never signed in or the user signed out. */
  problem: ApiError | null;
}

const SIGNED_OUT: Omit<Session, "welcome"> = {
  phase: "signed-out",
  name: "",
  scopes: [],
  tokenId: null,
  user: null,
  owner: null,
  apps: null,
  problem: null,
};
const RENEW_EARLY_MS = 180_000;
const API_TOKEN = /^fct_[0-9a-f]+_[A-Za-z0-9-]+_[0-9a-f]{64}$/;

export const useSession = create<Session>(() => ({ ...SIGNED_OUT, phase: "starting", welcome: null }));

/** One sign-in. Responses that arrive after it was replaced or ended must not change the session. */
interface Identity {
  /** The browser's key, or an API token that the user pasted. */
  secret: BrowserKey | string;
  access: Map<string, { token: string; renewAt: number }>;
  renewals: Map<string, Promise<string>>;
  /** The node that most recently issued an access token. */
  lastOrigin: string;
}

let identity: Identity | null = null;
let otherTabs: BroadcastChannel | undefined;
let changes: Promise<unknown> = Promise.resolve();

export function hasScope(scopes: Scope[], scope: Scope): boolean {
  return scopes.includes(scope) || scopes.includes("admin") || (scope === "read" && scopes.length > 0);
}

/** Call `forget` whenever the page signs out, or another sign-in without this scope takes over. */
export function onScopeLost(scope: Scope, forget: () => void): void {
  useSession.subscribe(({ phase, scopes }) => {
    if (phase === "signed-out" || (phase === "signed-in" && !hasScope(scopes, scope))) forget();
  });
}

export function useScope(scope: Scope): boolean {
  return useSession((session) => hasScope(session.scopes, scope));
}

/** Sign in with the code in the address, or else with the stored key. A failure is left in `problem`. */
export function startSession(): Promise<void> {
  if (!otherTabs) {
    otherTabs = new BroadcastChannel("freecloud-session");
    otherTabs.onmessage = (event) => void inTurn(() => followOtherTab(event.data));
    // Opening a link in a tab that shows the dashboard changes only the fragment.
    window.addEventListener("hashchange", () => {
      if (/^#(code|welcome)=/.test(location.hash)) void startSession();
    });
  }
  const welcome = takeCode("#welcome=");
  if (welcome) useSession.setState({ welcome: welcome.replace(/%3A/i, ":") });
  const code = takeCode("#code=");
  return inTurn(() => start(code));
}

/** Sign in as a user. Throws ApiError if the node refuses it. */
export function signInWithPassword(login: Login): Promise<void> {
  return inTurn(() =>
    register(async (publicKey) => {
      const { access, device } = await redeemLogin(login, publicKey, loadDevice(login.name));
      saveDevice(login.name, device);
      return access;
    }),
  );
}

/** Leave the form of a user's link, and sign in if it has set a password. */
export async function closeWelcome(login?: Login): Promise<void> {
  try {
    if (login) await signInWithPassword(login);
  } catch (error) {
    notify("Your password is saved, but signing in failed", asApiError(error).message);
  }
  useSession.setState({ welcome: null });
}

/** Sign in with an API token, which stays in this tab's memory. Throws ApiError if the node refuses it. */
export async function signInWithToken(text: string): Promise<void> {
  const token = text.trim();
  if (!API_TOKEN.test(token)) {
    throw localError("token", "this is not a complete API token", {
      hint: "paste the whole line that starts with fct_",
    });
  }
  const record = await describeToken(location.origin, token);
  identity = newIdentity(token);
  show(record);
}

/** Revoke this browser's sign-in and delete its key. A pasted API token is only forgotten. */
export function signOut(): Promise<void> {
  return inTurn(async () => {
    const ended = identity;
    end(null);
    if (!ended || typeof ended.secret === "string") return;
    const key = ended.secret;
    await deleteKey(key.id);
    otherTabs?.postMessage({ signedOut: key.id });
    await revoke(key, [ended.lastOrigin, ...ended.access.keys()]);
  });
}

/** Return a bearer token that is valid at this node. `rejected` is one that the node has just refused. */
export async function credentialFor(origin: string, rejected?: string): Promise<string> {
  const current = identity;
  if (!current) throw useSession.getState().problem ?? localError("token", "you are not signed in");
  if (typeof current.secret === "string" && rejected !== current.secret) return current.secret;
  const cached = current.access.get(origin);
  if (cached && cached.token !== rejected && Date.now() < cached.renewAt) return cached.token;
  let renewal = current.renewals.get(origin);
  if (!renewal) {
    renewal = renew(current, origin).finally(() => current.renewals.delete(origin));
    current.renewals.set(origin, renewal);
  }
  return renewal;
}

/** Run changes of the sign-in one after another. */
function inTurn(change: () => Promise<void>): Promise<void> {
  const result = changes.then(change);
  changes = Promise.allSettled([result]);
  return result;
}

/** Remove the code from the address bar and from this history entry. */
function takeCode(prefix: string): string | null {
  if (!location.hash.startsWith(prefix)) return null;
  const code = location.hash.slice(prefix.length);
  history.replaceState(null, "", `${location.pathname}#/`);
  window.dispatchEvent(new HashChangeEvent("hashchange"));
  return code;
}

async function start(code: string | null): Promise<void> {
  let refusal: ApiError | null = null;
  if (code !== null) {
    try {
      return await register((publicKey) => redeemCode(code, publicKey));
    } catch (error) {
      refusal = asApiError(error);
    }
  }
  if (!identity) await resume();
  if (!refusal) return;
  if (!identity) end(refusal);
  else notify(`The link was not accepted: ${refusal.message}`, "This browser's earlier sign-in is still in use.");
}

/** Create a key, have the node accept it, and replace the browser's earlier sign-in. */
async function register(grant: (publicKey: string) => Promise<AccessToken>): Promise<void> {
  const pair = await createKeyPair();
  const granted = await grant(pair.publicKey);
  const key = { ...pair, id: granted.sign_in.id, homeNode: granted.node_id, temporary: granted.temporary };
  const previous = await loadKey();
  if (await saveKey(key)) otherTabs?.postMessage({ signedIn: key.id });
  else notify("This sign-in lasts until you close or reload the tab", "The browser does not let this page store data.");
  adopt(key, location.origin, granted);
  if (granted.temporary) {
    notify(
      "Signed in at this node only, for one hour",
      "The mesh could not store the sign-in, usually because it has no quorum. Reload the page once it has recovered.",
    );
  }
  if (previous) void revoke(previous, [location.origin]);
}

/** Continue with the stored key, if there is one. */
async function resume(origin = location.origin): Promise<void> {
  const key = await loadKey();
  if (!key) return end(null);
  try {
    adopt(key, origin, await requestAccess(origin, key));
  } catch (error) {
    end(asApiError(error));
    if (hasEnded(error, origin)) await deleteKey(key.id);
  }
}

async function followOtherTab(message: unknown): Promise<void> {
  const { signedIn, signedOut } = message as { signedIn?: string; signedOut?: string };
  if (signedOut !== undefined && signedOut === useSession.getState().tokenId) end(null);
  if (signedIn !== undefined && typeof identity?.secret !== "string") await resume();
}

async function renew(current: Identity, origin: string): Promise<string> {
  const { secret } = current;
  try {
    if (typeof secret === "string") {
      await describeToken(origin, secret);
      return secret;
    }
    const granted = await requestAccess(origin, secret);
    if (identity === current) return remember(current, origin, granted);
  } catch (error) {
    if (!(typeof secret === "string" ? hasCode(error, "token") : hasEnded(error, origin))) throw asApiError(error);
    if (typeof secret !== "string" && secret.temporary && origin !== location.origin) {
      throw localError("sign-in.temporary", "this sign-in is valid only at the node that served the page");
    }
    await inTurn(() => handleRefusal(current, origin, asApiError(error)));
  }
  return credentialFor(origin);
}

/** End a sign-in that a node has refused, unless it was refused because a newer one replaced it. */
async function handleRefusal(current: Identity, origin: string, error: ApiError): Promise<void> {
  if (identity !== current) return;
  if (typeof current.secret === "string") return end(localError("token", "the API token was revoked or has expired"));
  const stored = await loadKey();
  if (stored && stored.id !== current.secret.id) return resume(origin);
  end(error);
  await deleteKey(current.secret.id);
}

/** Revoke a sign-in at the first of these nodes that responds, and tell the user if none does. */
async function revoke(key: BrowserKey, origins: string[]): Promise<void> {
  let failure = "";
  for (const origin of new Set(origins)) {
    try {
      return await revokeSignIn(origin, key);
    } catch (error) {
      if (hasEnded(error, origin)) return;
      failure = asApiError(error).message;
    }
  }
  notify(
    `The sign-in ${key.id} could not be revoked: ${failure}`,
    `This browser has deleted its key. To remove it from the list, run: freecloud auth tokens revoke ${key.id}`,
  );
}

function newIdentity(secret: Identity["secret"]): Identity {
  return { secret, access: new Map(), renewals: new Map(), lastOrigin: location.origin };
}

function adopt(key: BrowserKey, origin: string, granted: AccessToken): void {
  identity = newIdentity(key);
  remember(identity, origin, granted);
  show(granted.sign_in);
}

function remember(current: Identity, origin: string, granted: AccessToken): string {
  const renewAt = Date.now() + granted.expires_in_s * 1000 - RENEW_EARLY_MS;
  current.access.set(origin, { token: granted.access_token, renewAt });
  current.lastOrigin = origin;
  if (typeof current.secret !== "string") current.secret.temporary = granted.temporary;
  return granted.access_token;
}

function show(record: Token): void {
  useSession.setState({
    phase: "signed-in",
    name: record.name,
    scopes: record.scopes,
    tokenId: record.id,
    user: record.is_session ? (record.user ?? null) : null,
    owner: record.user ?? null,
    apps: record.apps ?? null,
    problem: null,
  });
}

function end(problem: ApiError | null): void {
  identity = null;
  useSession.setState({ ...SIGNED_OUT, problem });
}

/** Whether a refusal is final. Another mesh that has taken over a member's address has no say. */
function hasEnded(error: unknown, origin: string): boolean {
  return hasCode(error, "sign-in.ended") || (origin === location.origin && hasCode(error, "sign-in.foreign"));
}

function hasCode(error: unknown, code: string): boolean {
  return error instanceof ApiError && error.problem.code === code;
}

function notify(title: string, description: string): void {
  toast.warning(title, { description, duration: Infinity, closeButton: true });
}
