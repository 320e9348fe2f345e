/** Detection of the manifest of a project that has none. The node decides, from the files that it asks for. */

import type { App, Detection, paths } from "../schema.js";
import type { Selection } from "./select.js";
import { readText, skimText } from "./text.js";
import { sourceError } from "./tree.js";

const LISTING_LENGTH_MAX = 512 * 1024;
const DETECT_ROUNDS_MAX = 100;
const CODE = /(\.(py|[cm]?[jt]s|go|sh|lock|prisma)|(^|\/)app\.json)$/;
const ASSET = /\/.*\/.*\.(png|jpe?g|gif|webp|avif|svg|ico|woff2?|ttf|mp[34]|pdf|html?|css|md|map|[pm]o)$/i;
const EXTERNAL_DATABASE = /^(?!sqlite)[^/]*:\/\/(?!(?:[^/]*@)?(?:localhost|127\.0\.0\.1|\[::1\])(?:[:/]|$))/;
export const DATABASE_URL = "DATABASE_URL";

export type DetectRequest = paths["/v1/apps/detect"]["post"]["requestBody"]["content"]["application/json"];

/** The requests that detection sends. */
export interface Detector {
  detect: (body: DetectRequest) => Promise<Detection>;
  findApp: (name: string) => Promise<App | undefined>;
  /** List at least the secrets of this app. */
  secrets: (app: string) => Promise<{ app_secrets: { app: string; name: string }[] }>;
}

export function chooses(detection: Detection | undefined, key: string): boolean {
  return !!detection?.choices.some((choice) => choice.key === key);
}

/** Return whether the app has a database elsewhere, given the secrets `values` that this deploy sets. */
export async function hasOwnDatabase(node: Detector, name: string, values: Record<string, string>): Promise<boolean> {
  if (EXTERNAL_DATABASE.test(values[DATABASE_URL] ?? "")) return true;
  const isStored = (await node.secrets(name)).app_secrets.some(
    (each) => each.app === name && each.name === DATABASE_URL,
  );
  return isStored && !(await node.findApp(name))?.database;
}

/** Detect the app, and leave out `database:` if it has a database elsewhere, as `freecloud deploy` does. */
export async function detect(
  node: Detector,
  wanted: DetectRequest,
  selection: Selection,
  values: Record<string, string>,
) {
  const request = { ...wanted, folder: nameFrom(wanted.folder) || "app", listing: listingOf(selection) };
  const texts = {};
  const found = await ask(node, request, selection, texts);
  if (!chooses(found, "database")) return found;
  const main = found.main_app && (await node.findApp(found.main_app));
  const isWithout = (await hasOwnDatabase(node, found.name, values)) || (main && main.database !== found.main_app);
  return isWithout ? ask(node, { ...request, database: false }, selection, texts) : found;
}

/** Repeat the request until the node has the text of every file that it wants. */
async function ask(node: Detector, request: DetectRequest, selection: Selection, texts: Record<string, string>) {
  for (let round = 0; round < DETECT_ROUNDS_MAX; round += 1) {
    const found = await node.detect({ ...request, texts: texts as Record<string, never> });
    if (found.wanted.length === 0) return found;
    for (const { path, entry } of selection.files.filter((file) => found.wanted.includes(file.path))) {
      texts[path] = await (CODE.test(path) ? skimText(entry) : readText(entry, path));
    }
  }
  throw sourceError(`detection did not finish in ${DETECT_ROUNDS_MAX} requests`);
}

/** List the paths within the size of one request. Deep images and pages go first, because they decide nothing. */
function listingOf(selection: Selection): string {
  const all = selection.files.map((file) => file.path);
  for (const paths of [all, all.filter((path) => !ASSET.test(path))]) {
    const listing = paths.join("\0");
    if (listing.length <= LISTING_LENGTH_MAX) return listing;
  }
  throw sourceError("the project has too many files for detection", { hint: "Run `freecloud init` in its folder." });
}

export function nameFrom(folder: string): string {
  const letters = folder.normalize("NFKD").replace(/\p{M}/gu, "").toLowerCase().replaceAll("ß", "ss");
  const words = letters.split(/[^a-z0-9]+/).filter(Boolean);
  return words.join("-").slice(0, 40).replace(/-$/, "");
}
