/** The page's client of the vault. It sends the node only ciphertext, and the vault key when it unlocks the node. */

import { api, call } from "@/api/client";
import { ApiError, localError } from "@/api/errors";
import type { Content, OpenVault } from "@/vault/encryption";
import { inWorker } from "@/vault/inWorker";
import type { VaultEntry, VaultStatus } from "@sdk/schema";

export interface NewToken {
  provider: string;
  token: string;
  /** Whether freecloud may replace and revoke it. */
  rotate: boolean;
  /** Empty to keep the workspace of the current login, or else to use the default one. */
  workspace: string;
}

export interface Stored {
  /** Whether the entry already had this token. */
  isSame: boolean;
  /** Put the previous entry back, unless there has been another change. */
  undo: () => Promise<void>;
}

/** Open the vault. With `mayCreate`, the user has typed the passphrase twice, and a missing vault is created. */
export async function openVault(passphrase: string, mayCreate: boolean): Promise<OpenVault> {
  const status = await call(api.GET("/v1/vault"));
  if (status.exists) return inWorker("openVault", Uint8Array.fromBase64(status.header), passphrase);
  if (!mayCreate) throw localError("vault.missing", "this mesh has no vault", { hint: "try again to create one" });
  const vault = await inWorker("createVault", passphrase);
  await call(api.PUT("/v1/vault", { body: { version: status.version, header: vault.header.toBase64() } }));
  return vault;
}

/** Lend the vault key to the connected node for 15 minutes. */
export async function unlockNode(vault: OpenVault): Promise<void> {
  await call(api.POST("/v1/vault/unlock", { body: { key: vault.key.toBase64() } }));
}

/** Encrypt and store a token, for the keepers that its entry has. */
export async function storeToken(vault: OpenVault, given: NewToken): Promise<Stored> {
  const { provider: name, token } = given;
  const status = await call(api.GET("/v1/vault"));
  const listed = status.entries.find((entry) => entry.name === name);
  const before = listed && (await readEntry(vault, status, listed));
  const old = before && (JSON.parse(before.plaintext) as { token: string; workspace?: string });
  // Entering the same token again must not make it look new or unexposed.
  const same = old?.token === token ? before : undefined;
  const [kind, rotation, issuedMs] = ["token", given.rotate ? "auto" : "off", same?.issuedMs ?? Date.now()];
  const workspace = given.workspace || (old?.workspace ?? "");
  const fields = { provider: name, token, issued_ms: issuedMs, kind, account: "", workspace, rotation };
  const plaintext = JSON.stringify({ ...(same && old), ...fields });
  const revision = listed ? listed.revision + 1 : status.first_revision;
  const readers = { keepers: before?.keepers ?? [], exposed: same?.exposed ?? false };
  await putEntry(vault, { name, revision, kind, rotation, issuedMs, ...readers, plaintext }, listed?.revision ?? 0);
  const undo = () =>
    before ? putEntry(vault, { ...before, revision: revision + 1 }, revision) : deleteEntry(name, revision);
  return { isSame: same !== undefined, undo };
}

export async function deleteEntry(name: string, revision: number): Promise<void> {
  await call(api.DELETE("/v1/vault/entries/{name}", { params: { path: { name }, query: { revision } } }));
}

/**
 * Decrypt an entry; a damaged one gives undefined, so that it can be replaced. The keepers are those that the owner
 * signed. The node's list only removes the ones that have left the mesh.
 */
async function readEntry(vault: OpenVault, status: VaultStatus, listed: VaultEntry): Promise<Content | undefined> {
  let content;
  try {
    content = await inWorker("decryptEntry", vault, listed.name, Uint8Array.fromBase64(listed.encrypted));
  } catch (error) {
    if (error instanceof ApiError && error.problem.code === "vault.damaged") return undefined;
    throw error;
  }
  if (content.revision !== listed.revision) return undefined; // an older revision may name a former keeper
  const current = status.nodes.filter((node) => listed.keepers.includes(node.id)).map((node) => node.public_key);
  const keepers = content.keepers.filter((key) => current.includes(key.toBase64()));
  return { ...content, keepers, exposed: content.exposed || keepers.length < content.keepers.length };
}

async function putEntry(vault: OpenVault, content: Content, revision: number): Promise<void> {
  const encrypted = await inWorker("encryptEntry", vault, content);
  const body = { revision, encrypted: encrypted.toBase64() };
  await call(api.PUT("/v1/vault/entries/{name}", { params: { path: { name: content.name } }, body }));
}
