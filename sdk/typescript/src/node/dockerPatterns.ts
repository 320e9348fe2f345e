/** Docker's path patterns, in .dockerignore and COPY, matched as daemon/apps/images/building_patterns.py does. */

import { posix } from "node:path";

import { localProblem } from "../errors.js";
import { UsageError } from "../errorTree.js";

const TOKEN = /\*\*\/?|\[\^?(?:\\.|[^\]\\])+\]|\\.|./gsu;
const WILDCARD = /[*?[\\]/;

export interface Pattern {
  /** Normalized. The empty text is the whole context. */
  text: string;
  isException: boolean;
  /** Matches the paths that the text names, and all below them. */
  covers: RegExp;
}

/** Return whether the last pattern that covers a path is no exception. */
export function matches(patterns: Pattern[], path: string): boolean {
  return patterns.findLast(({ covers }) => covers.test(path))?.isException === false;
}

/** Return whether one of the patterns could name something inside a folder. */
export function mayMatchBelow(patterns: Pattern[], folder: string): boolean {
  return patterns.some(({ text }) => {
    const [start = ""] = text.split(WILDCARD);
    if (start === text) return start.startsWith(`${folder}/`);
    const isDeep = text.includes("**") || text.split("/").length > folder.split("/").length;
    return isDeep && (start.startsWith(`${folder}/`) || `${folder}/`.startsWith(start));
  });
}

export function exceptionsOf(patterns: Pattern[]): Pattern[] {
  return patterns.filter((pattern) => pattern.isException);
}

export function parseIgnoreFile(name: string, content: string): Pattern[] {
  return content.split("\n").flatMap((line, index) => {
    const text = line.trim();
    if (!text || line.startsWith("#")) return [];
    const pattern = compile(text.replace(/^!\s*/, ""), text.startsWith("!"));
    if (pattern) return pattern.text ? pattern : []; // Docker ignores "." and "/"
    throw new UsageError(
      localProblem("build.dockerfile", `${name}:${index + 1}: invalid pattern ${text.slice(0, 80)}`),
    );
  });
}

/** Compile a source of COPY. One that is not a valid pattern stands for the whole context. */
export function sourcePattern(source: string): Pattern {
  return compile(`/${source}`, false) ?? { text: "", isException: false, covers: /^/ };
}

/** Return undefined if the pattern is malformed. */
function compile(written: string, isException: boolean): Pattern | undefined {
  const text = posix.normalize(written).replace(/^\.?\/|\/$|^\.$/g, "");
  const tokens: string[] = text.match(TOKEN) ?? [];
  if (!written || tokens.includes("[") || tokens.includes("\\")) return undefined;
  const parts = tokens.map(translate);
  if (text.endsWith("**")) parts.splice(-1, 1, ".*");
  // Docker compares only the end of the path with a pattern such as **.log.
  else if (tokens[0] === "**" && !WILDCARD.test(text.slice(2))) parts[0] = ".*";
  try {
    return { text, isException, covers: new RegExp(text ? `^${parts.join("")}(/.*)?$` : "^", "su") };
  } catch {
    return undefined; // it has an invalid range
  }
}

function translate(token: string): string {
  if (token.startsWith("**")) return "(.*/)?";
  if (token.startsWith("[")) return token.replace(/\\./gsu, translate);
  return { "*": "[^/]*", "?": "[^/]" }[token] ?? `\\u{${token.replace(/^\\/, "").codePointAt(0)?.toString(16)}}`;
}
