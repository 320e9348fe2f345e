/** Connections to a node: its unix socket, plain TCP on loopback, or TLS with a checked certificate. */

import { createHash, createHmac, timingSafeEqual } from "node:crypto";
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { connect, type Socket } from "node:net";
import { connect as connectTls, type TLSSocket } from "node:tls";

import type { Endpoint, Token } from "../endpoint.js";
import { localProblem } from "../errors.js";
import { PinError } from "../errorTree.js";
import { HttpEndpoint } from "./http.js";

const CONNECT_TIMEOUT_MS = 5000;
const PROOF_BYTES_MAX = 4096;

export function socketEndpoint(path: string): Endpoint {
  const hint = "start a node with `freecloud up`, or set FREECLOUD_NODE and FREECLOUD_TOKEN";
  return new HttpEndpoint(path, () => opened(connect({ path }), "connect"), { host: "localhost" }, hint);
}

export function remoteEndpoint(url: URL, token: Token): Endpoint {
  const isTls = url.protocol === "https:";
  const place = { host: url.hostname.replace(/^\[|\]$/g, ""), port: Number(url.port || (isTls ? 443 : 80)) };
  const open = isTls ? pinned(url, place, token) : () => opened(connect(place), "connect");
  const hint = "run `freecloud status` on that node to see its API address";
  return new HttpEndpoint(url.origin, open, { host: url.host, authorization: `Bearer ${token.text}` }, hint);
}

async function opened<S extends Socket>(socket: S, event: string): Promise<S> {
  const timer = setTimeout(() => socket.destroy(new Error("timed out")), CONNECT_TIMEOUT_MS);
  await once(socket, event).finally(() => clearTimeout(timer));
  return socket;
}

/** Return a function that opens a connection only to a certificate that the token pins, or that was proved with it. */
function pinned(url: URL, place: { host: string; port: number }, token: Token): () => Promise<Socket> {
  let proved = token.pin;
  // A node serves its own certificate only to clients that send no server name and no ALPN. The checks below take the
  // place of an authority's.
  const open = () =>
    opened(connectTls({ ...place, rejectUnauthorized: false, minVersion: "TLSv1.3" }), "secureConnect");
  return async () => {
    let socket = await open();
    const fingerprint = fingerprintOf(socket);
    if (fingerprint === token.pin || fingerprint === proved) return socket;
    if (await isProof(await askForProof(socket, url, token.id), fingerprint, token.secret)) {
      proved = fingerprint;
      socket = await open();
      if (fingerprintOf(socket) === fingerprint) return socket;
      socket.destroy();
    }
    const detail = "its TLS certificate does not match the token, and it did not prove that it knows the token";
    const hint = "check the address, and that the token is of this mesh and still valid";
    throw new PinError(localProblem("pin", `cannot trust ${url.origin}`, { detail, hint }));
  };
}

function fingerprintOf(socket: TLSSocket): string {
  return createHash("sha256")
    .update(socket.getPeerCertificate().raw ?? "")
    .digest("hex");
}

/** Return the node's proof for a token's id, or "" if it gives none. The connection is closed afterwards. */
async function askForProof(socket: Socket, url: URL, id: string): Promise<string> {
  const options = { path: `/v1/certificate-proofs/${id}`, headers: { host: url.host }, createConnection: () => socket };
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request({ ...options, signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) }, resolve)
        .on("error", reject)
        .end();
    });
    let text = "";
    for await (const chunk of response) if ((text += String(chunk)).length > PROOF_BYTES_MAX) return "";
    return (response.statusCode === 200 && /"proof"\s*:\s*"([0-9a-f]{64})"/.exec(text)?.[1]) || "";
  } finally {
    socket.destroy();
  }
}

/** Check a proof as `prove_certificate` in daemon/web/auth.py makes it. */
async function isProof(proof: string, fingerprint: string, secret: string): Promise<boolean> {
  const { blake2b } = await import("@noble/hashes/blake2.js");
  const key = blake2b(Buffer.from(secret), { dkLen: 32, personalization: Buffer.from("freecloud-token\0") });
  const expected = createHmac("sha256", key).update(`freecloud certificate\n${fingerprint}`).digest();
  return proof !== "" && timingSafeEqual(expected, Buffer.from(proof, "hex"));
}
