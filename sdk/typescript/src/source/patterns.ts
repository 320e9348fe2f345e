/**
 * The lines of a .gitignore file, matched as daemon/apps/source/git/patterns.py does. Patterns and paths are strings of UTF-8 bytes,
 * because git matches bytes. Source: gitignore(5).
 */

import { readable } from "./tree.js";

export interface Rule {
  /** The folder of the rule's file: empty, or ending in a slash. */
  base: string;
  glob: RegExp;
  negated: boolean;
  foldersOnly: boolean;
  anchored: boolean;
  /** The line and its file, for the user. */
  origin: string;
}

const NOTHING = "(?!)";
const CLASSES = new Map(
  Object.entries({
    alnum: "0-9A-Za-z",
    alpha: "A-Za-z",
    blank: " \\t",
    cntrl: "\\x00-\\x1f\\x7f",
    digit: "0-9",
    graph: "!-~",
    lower: "a-z",
    print: " -~",
    punct: "!-/:-@\\[-`{-~",
    space: " \\t\\n\\r",
    upper: "A-Z",
    xdigit: "0-9A-Fa-f",
  }),
);
const MEMBER = /^(?:\[:([^\]]*):\]|(\\.|[^\\])(?:-(\\.|[^\]\\]))?)/s;

/** Match a path below the rule's base. Its parent folders are not considered. */
export function matches(rule: Rule, path: string, isFolder: boolean): boolean {
  if (rule.foldersOnly && !isFolder) return false;
  return rule.glob.test(path.slice(rule.anchored ? rule.base.length : path.lastIndexOf("/") + 1));
}

/** Return whether the rule is a catch-all for a folder's entries, such as `*` or `dist/**`. */
export function matchesAnyNameIn(rule: Rule, prefix: string): boolean {
  return matches(rule, prefix + "\0".repeat(16), true);
}

export function parseRules(content: string, file: string, base = "", ignoreCase = false): Rule[] {
  return content.split("\n").flatMap((line) => {
    const whole = line.replace(/\r$/, "");
    let text = whole.replace(/ +$/, "");
    if ((text.length - text.replace(/\\+$/, "").length) % 2) text = whole.slice(0, text.length + 1); // an escaped space
    if (!text || text.startsWith("#")) return [];
    const pattern = text.replace(/^!/, "").replace(/\/$/, "");
    return {
      base,
      glob: new RegExp(`^${translate(pattern.replace(/^\//, ""))}$`, ignoreCase ? "si" : "s"),
      negated: text.startsWith("!"),
      foldersOnly: text.endsWith("/"),
      anchored: pattern.includes("/"),
      origin: `\`${readable(text)}\` in ${file}`,
    };
  });
}

/** Translate a glob into a regular expression. A malformed glob matches nothing, as in git. */
function translate(pattern: string): string {
  let expression = "";
  for (let at = 0; at < pattern.length;) {
    const char = pattern.charAt(at);
    let part = char === "?" ? "[^/]" : escaped(char);
    if (char === "*") [part, at] = stars(pattern, at);
    else if (char === "[") [part, at] = bracket(pattern, at + 1);
    else if (char === "\\") [part, at] = [at + 1 < pattern.length ? escaped(pattern.charAt(at + 1)) : NOTHING, at + 2];
    else at += 1;
    expression += part;
  }
  return expression;
}

function escaped(char: string): string {
  return `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`;
}

/** Translate a run of asterisks. Two or more cross folders only if they are a whole path component. */
function stars(pattern: string, start: number): [string, number] {
  const rest = pattern.slice(start).replace(/^\*+/, "");
  const end = pattern.length - rest.length;
  if (end - start > 1 && (start === 0 || pattern[start - 1] === "/")) {
    if (rest.startsWith("/")) return ["(?:.*/)?", end + 1];
    if (!rest || rest.startsWith("\\/")) return [".*", end];
  }
  return ["[^/]*", end];
}

function bracket(pattern: string, start: number): [string, number] {
  const negated = pattern[start] === "!" || pattern[start] === "^";
  let members = "";
  let at = start + Number(negated);
  while (!members || pattern[at] !== "]") {
    const [whole, name, low = "", high = low] = MEMBER.exec(pattern.slice(at)) ?? [];
    if (whole === undefined || (name !== undefined && !CLASSES.has(name))) return [NOTHING, pattern.length];
    const [from, to] = [low.slice(-1), high.slice(-1)];
    members += name === undefined ? `${escaped(from)}-${escaped(to > from ? to : from)}` : CLASSES.get(name);
    at += whole.length;
  }
  return [`(?!/)[${negated ? "^" : ""}${members}]`, at + 1];
}
