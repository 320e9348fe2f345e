/** The entry for Node.js. */

import { readFileSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";

import type { DeployFolder } from "../apps.js";
import { Cloud } from "../cloud.js";
import { addressesOf, type ConnectOptions, type Endpoint, tokenOf, urlOf } from "../endpoint.js";
import { reasonOf, usage } from "../errorTree.js";
import { Mesh } from "../mesh.js";
import { decodeText } from "../source/text.js";
import { remoteEndpoint, socketEndpoint } from "./connections.js";
import { FileStorage } from "./files.js";

export * from "../exports.js";
export type { DownloadOptions } from "./files.js";
export type { FileStorage };

/**
 * Return a client of the nodes at these addresses. No request is sent yet.
 *
 * The defaults are FREECLOUD_NODE, and FREECLOUD_TOKEN or FREECLOUD_TOKEN_FILE. Without an address, it uses the socket
 * of the local node in `home`, which needs no token.
 */
export function connect(
  nodes?: string | readonly string[],
  options: ConnectOptions & { home?: string } = {},
): Cloud<FileStorage> {
  if (options.home === "") throw usage("the state directory is empty");
  const given = nodes ?? (options.home ? undefined : process.env.FREECLOUD_NODE || undefined);
  if (given === undefined && options.token !== undefined) {
    throw usage("a token needs the address of a node", { hint: "pass one, or set FREECLOUD_NODE" });
  }
  if (given !== undefined && options.home) throw usage("give addresses or a home, not both");
  const endpoints = given === undefined ? [localEndpoint(options.home)] : remoteEndpoints(given, options.token);
  const mesh = new Mesh(endpoints, options);
  return new Cloud(mesh, new FileStorage(mesh), deployFolder);
}

/** Loaded on first use, with the YAML parser. */
const deployFolder: DeployFolder = async (...parts) => (await import("./folder.js")).deployFolder(...parts);

function remoteEndpoints(nodes: string | readonly string[], given: string | undefined): Endpoint[] {
  const urls = addressesOf(nodes).map(urlOf);
  const token = tokenOf(given ?? (process.env.FREECLOUD_TOKEN || tokenInFile()));
  return urls.map((url) => remoteEndpoint(url, token));
}

function localEndpoint(given: string | undefined): Endpoint {
  const { FREECLOUD_HOME, XDG_DATA_HOME } = process.env;
  const home = given || FREECLOUD_HOME || join(XDG_DATA_HOME || "~/.local/share", "freecloud");
  return socketEndpoint(join(home.replace(/^~(?=\/|$)/, homedir), "run", "daemon.sock"));
}

function tokenInFile(): string | undefined {
  const path = process.env.FREECLOUD_TOKEN_FILE;
  try {
    return path && decodeText(readFileSync(path), path);
  } catch (error) {
    throw usage(`cannot read ${path}`, { detail: reasonOf(error) });
  }
}
