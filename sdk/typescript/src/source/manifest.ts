/** Reading and changing single values of an app.yaml. The node alone decides whether a manifest is valid. */

import { Document, isMap, isScalar, isSeq, parseDocument, Scalar } from "yaml";

/** New values by dotted key, such as `resources.memory`. An empty value removes the key. */
export type Edits = Record<string, string>;

const FORMAT = { lineWidth: 0, flowCollectionPadding: false };

/** The keys whose edit is a whole mapping, written as JSON. */
const MAPPINGS = ["volumes"];

export interface Manifest {
  /** Return a value as it is written, or "" if it is absent. */
  value: (key: string) => string;
  list: (key: string) => string[];
  has: (key: string) => boolean;
  /** Return the keys of a mapping. */
  keys: (key: string) => string[];
  /** Return a mapping as JSON, or "" if it is absent. */
  mapping: (key: string) => string;
}

/** Parse a manifest. Return undefined if the text is not a YAML mapping. */
export function readManifest(text: string): Manifest | undefined {
  const document = parse(text);
  if (!document) return undefined;
  return {
    value: (key) => textOf(document.getIn(key.split("."), true)),
    list: (key) => {
      const node = document.get(key, true);
      return isSeq(node) ? node.items.map(textOf) : [];
    },
    has: (key) => document.has(key),
    keys: (key) => {
      const node = document.get(key, true);
      return isMap(node) ? node.items.map((item) => textOf(item.key)) : [];
    },
    mapping: (key) => jsonOf(document.get(key, true)),
  };
}

/** Apply the edits, keeping the other keys and all comments. */
export function withEdits(text: string, edits: Edits): string {
  const document = parse(text);
  const changes = Object.entries(edits).filter(([key, value]) => {
    const node = document?.getIn(key.split("."), true);
    return (MAPPINGS.includes(key) ? jsonOf(node) : textOf(node)) !== value;
  });
  if (!document || changes.length === 0) return text;
  for (const [key, value] of changes) {
    if (value === "") remove(document, key.split("."));
    else if (MAPPINGS.includes(key)) document.set(key, parse(value)?.contents);
    else set(document, key.split("."), value);
  }
  return document.toString(FORMAT);
}

/** Remove names from `secrets:`. The node plans only with secrets that exist, and they do not change a plan. */
export function withoutSecrets(text: string, names: string[]): string {
  const document = parse(text);
  const secrets = document?.get("secrets", true);
  if (!document || !isSeq(secrets) || names.length === 0) return text;
  secrets.items = secrets.items.filter((item) => !names.includes(textOf(item)));
  if (secrets.items.length === 0) remove(document, ["secrets"]);
  return document.toString(FORMAT);
}

export function isOff(value: string): boolean {
  return /^(|false|no|off|null|~)$/i.test(value);
}

function parse(text: string): Document | undefined {
  // The failsafe schema keeps every value as it is written, as the node does.
  const document: Document = parseDocument(text, { schema: "failsafe" });
  return document.errors.length === 0 && isMap(document.contents) ? document : undefined;
}

function textOf(node: unknown): string {
  return isScalar(node) && typeof node.value === "string" ? node.value : "";
}

function jsonOf(node: unknown): string {
  return isMap(node) ? JSON.stringify(node.toJSON()) : "";
}

function set(document: Document, path: string[], value: string): void {
  const [section = "", inner] = path;
  if (inner !== undefined && !isMap(document.get(section, true))) {
    document.set(section, document.createNode({}, { flow: true }));
  }
  const old = document.getIn(path, true);
  const scalar = isScalar(old) ? old : new Scalar(value);
  // The node reads YAML 1.1, where more characters are special within braces and `null` is not a text.
  const needsQuotes = /^(null$|~$|\s)/i.test(value) || (inner !== undefined && !/^[\w./-]+$/.test(value));
  Object.assign(scalar, { value, type: needsQuotes ? Scalar.QUOTE_DOUBLE : undefined });
  document.setIn(path, scalar);
}

/** Remove a key, and a section that becomes empty. Its comments move to the next key or to the end. */
function remove(document: Document, path: string[]): void {
  const parent = path.length > 1 ? document.getIn(path.slice(0, -1), true) : document.contents;
  if (!isMap(parent)) return;
  const index = parent.items.findIndex((pair) => textOf(pair.key) === path.at(-1));
  if (index < 0) return;
  const [pair] = parent.items.splice(index, 1);
  const nodes = [pair?.key, pair?.value] as ({ commentBefore?: string | null; comment?: string | null } | null)[];
  const comments = nodes.flatMap((node) => [node?.commentBefore, node?.comment]);
  const joined = (last: string | null | undefined) => [...comments, last].filter(Boolean).join("\n") || null;
  const next = parent.items[index]?.key;
  if (isScalar(next)) next.commentBefore = joined(next.commentBefore);
  else document.comment = joined(document.comment);
  if (parent.items.length === 0 && path.length > 1) remove(document, path.slice(0, -1));
}
