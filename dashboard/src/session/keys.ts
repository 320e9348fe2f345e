import { localError } from "@/api/errors";

/** What a browser keeps of its sign-in. Scripts can sign with the private key, but cannot export it. */
export interface BrowserKey {
  id: string;
  privateKey: CryptoKey;
  publicKey: string;
  /** The id of the node that accepted the sign-in link. */
  homeNode: string;
  /** Whether only that node knew the sign-in when it last issued an access token. */
  temporary: boolean;
}

export async function createKeyPair(): Promise<Pick<BrowserKey, "privateKey" | "publicKey">> {
  try {
    const pair = await crypto.subtle.generateKey("Ed25519", false, ["sign"]);
    return { privateKey: pair.privateKey, publicKey: hex(await crypto.subtle.exportKey("raw", pair.publicKey)) };
  } catch {
    throw localError("sign-in.browser", "this browser cannot create a sign-in key", {
      detail: window.isSecureContext
        ? "it does not support Ed25519 in WebCrypto"
        : "browsers allow that only on https:// pages and on localhost",
      hint: "use a current version of Chrome, Edge, Firefox or Safari, or sign in with an API token",
    });
  }
}

/** Sign a node's nonce together with the address that it came from, so that no other node accepts the signature. */
export async function signNonce(key: BrowserKey, origin: string, nonce: string): Promise<string> {
  const message = new TextEncoder().encode(`freecloud sign-in\n${origin}\n${nonce}`);
  return hex(await crypto.subtle.sign("Ed25519", key.privateKey, message));
}

function hex(buffer: ArrayBuffer): string {
  return new Uint8Array(buffer).toHex();
}
