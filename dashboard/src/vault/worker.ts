/** The worker that does the vault's cryptography. It handles one request, and the page then ends it. */

import { asApiError } from "@/api/errors";
import { createVault, decryptEntry, encryptEntry, openVault } from "@/vault/encryption";
import type { Problem } from "@sdk/schema";

const OPERATIONS = { createVault, openVault, encryptEntry, decryptEntry };

export type Operations = typeof OPERATIONS;
export type Reply<T> = { result: T } | { problem: Problem };

async function perform(name: keyof Operations, args: unknown[]): Promise<Reply<unknown>> {
  try {
    return { result: await (OPERATIONS[name] as (...args: unknown[]) => unknown)(...args) };
  } catch (error) {
    return { problem: asApiError(error).problem };
  }
}

onmessage = async ({ data }: MessageEvent<{ name: keyof Operations; args: unknown[] }>) => {
  postMessage(await perform(data.name, data.args));
};
