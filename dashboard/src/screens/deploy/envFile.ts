/** Parsing of .env files, with the syntax of cli/project/env_file.py. Messages give line numbers and never a value. */

import { type ApiError, asApiError, localError } from "@/api/errors";

const BYTES_MAX = 256 * 1024;

const SKIPPED = /(?:\s+|#[^\n]*)*/y;
const ASSIGNMENT = /(?:export[^\S\n]+)?([^\s=]*)[^\S\n]*=([^\S\n]*)/y;
const EXPORT = /export((?:[^\S\n]+\w+)+)[^\S\n]*(?:#[^\n]*)?(?=\n)/y;
const LINE_END = /[^\S\n]*(?:#[^\n]*)?\n/y;
const QUOTED_CONTENT: Record<string, RegExp> = {
  '"': /(?:[^"\\]+|\\.)*/sy,
  // A backslash escapes a quote unless that quote ends the line, as in 'C:\data\'.
  "'": /(?:[^'\\]+|\\'(?![^\S\n]*\n|[^\S\n]+#)|\\)*/y,
  "`": /[^`]*/y,
};
const IN_PLAIN = /\$\{(\w+)(?:(:?-)([^${}]*))?\}|\$(\w+)/g;
const IN_DOUBLE_QUOTES = new RegExp(`\\\\.|${IN_PLAIN.source}`, "gs");
const ESCAPES: Record<string, string> = { n: "\n", r: "\r", t: "\t", "\\": "\\", '"': '"', "'": "'", $: "$", "\n": "" };

export const VARIABLE_NAME = /^[A-Za-z_][A-Za-z0-9_]{0,127}$/;
export const VARIABLE_NAME_RULE = "Use up to 128 letters, digits and underscores, not starting with a digit.";

export interface EnvFile {
  values: Map<string, string>;
  warnings: string[];
}

/** Parse a file's text. Throws ApiError with a title that starts with `FILE:LINE:`. */
export function parseEnv(text: string, fileName: string): EnvFile {
  if (text.length > BYTES_MAX) throw localError("env", `${fileName} is larger than ${BYTES_MAX >> 10} KiB`);
  return new Parser(text, fileName).parse();
}

/** Parse the text of a form field, and return its error instead of throwing it. */
export function parsePasted(text: string): { file?: EnvFile; error?: ApiError } {
  try {
    return { file: parseEnv(text, ".env") };
  } catch (error) {
    return { error: asApiError(error) };
  }
}

class Parser {
  private readonly text: string;
  private readonly values = new Map<string, string>();
  private readonly warnings = new Set<string>();
  private position = 0;
  private line = 1;
  private expandedSize = 0;

  constructor(
    text: string,
    private readonly fileName: string,
  ) {
    // Concatenating files leaves a byte order mark at the start of a line.
    this.text = `${text.replace(/\r\n?/g, "\n").replaceAll("\n\ufeff", "\n")}\n`;
  }

  parse(): EnvFile {
    if (this.text.includes("\0")) {
      this.advance(this.text.indexOf("\0"));
      throw this.error("the line contains a NUL character", "Save the file as UTF-8 text.");
    }
    for (;;) {
      this.advance(this.position + (this.match(SKIPPED, this.position)?.[0].length ?? 0));
      if (this.position === this.text.length) return { values: this.values, warnings: [...this.warnings] };
      const [exported, names] = this.match(EXPORT, this.position) ?? [];
      const isKnown = (name: string) => name === "" || this.values.has(name);
      if (exported && names?.split(/\s+/).every(isKnown)) this.advance(this.position + exported.length);
      else this.assignment();
    }
  }

  private assignment(): void {
    const [whole, name = "", spaces = ""] = this.match(ASSIGNMENT, this.position) ?? [];
    if (whole === undefined) {
      const hint = "Put a value that spans several lines in quotes, and start a comment with #.";
      throw this.error("expected NAME=VALUE", hint);
    }
    if (!VARIABLE_NAME.test(name)) throw this.error("invalid variable name before the =", VARIABLE_NAME_RULE);
    const start = this.position + whole.length;
    const content = QUOTED_CONTENT[this.text.charAt(start)];
    const [value, end] = content ? this.quoted(name, start, content) : this.plain(name, start - spaces.length);
    if ((this.values.get(name) ?? value) !== value) this.warn(`${name} is set again; the last value is used`);
    this.values.set(name, value);
    this.advance(end);
  }

  private plain(name: string, start: number): [string, number] {
    const end = this.text.indexOf("\n", start);
    const value = (this.text.slice(start, end).split(/\s#/, 1)[0] ?? "").trim();
    if (/^[“‘„]/.test(value) && /[”’“]$/.test(value)) {
      throw this.error(`the value of ${name} is in typographic quotes`, `Use " or ' instead.`);
    }
    if (value.startsWith("-----BEGIN ") && !value.includes("-----END ")) {
      throw this.error(`the value of ${name} spans several lines without quotes`, "Put it in double quotes.");
    }
    return [this.expand(name, value, IN_PLAIN), end];
  }

  private quoted(name: string, start: number, pattern: RegExp): [string, number] {
    const quote = this.text.charAt(start);
    const content = this.match(pattern, start + 1)?.[0] ?? "";
    const close = start + 1 + content.length;
    const rest = this.match(LINE_END, close + 1);
    if (this.text[close] !== quote || (!rest && content.includes("\n"))) {
      throw this.error(`the value of ${name} has no closing quote`, `End the value with ${quote}.`);
    }
    if (!rest) {
      const hint = `Write a quote inside the value as \\${quote}, or enclose the value in another kind of quote.`;
      throw this.error(`the value of ${name} continues after its closing quote`, hint);
    }
    const end = close + 1 + rest[0].length;
    if (quote === '"') return [this.expand(name, content, IN_DOUBLE_QUOTES), end];
    if (quote === "'") return [content.replaceAll("\\'", "'"), end];
    this.warn(`the value of ${name} is in backticks; it is stored as text and not run as a command`);
    return [content, end];
  }

  /** Replace escapes, and `${NAME}` with the value from an earlier line. */
  private expand(name: string, value: string, pattern: RegExp): string {
    if (/(?<!\\)\$\(.{1,200}\)/.test(value)) {
      this.warn(`the value of ${name} contains $(...); it is stored as text and not run as a command`);
    }
    return value.replace(pattern, (whole, inner?: string, operator?: string, fallback?: string, bare?: string) => {
      if (whole.startsWith("\\")) return ESCAPES[whole.slice(1)] ?? whole;
      if (bare) {
        // The dotenv libraries disagree about $NAME, and passwords often contain a $.
        const advice = "write ${NAME} to insert a variable";
        if (this.values.has(bare)) this.warn(`$NAME in the value of ${name} is stored as text; ${advice}`);
        return whole;
      }
      const known = this.values.get(inner ?? "");
      if (operator && (known === undefined || (known === "" && operator === ":-"))) return fallback ?? "";
      if (known === undefined) {
        this.warn(`\${...} in the value of ${name} names no variable of an earlier line; it is stored as text`);
        return whole;
      }
      this.expandedSize += known.length;
      if (this.expandedSize > BYTES_MAX) throw this.error(`the variables expand to more than ${BYTES_MAX >> 10} KiB`);
      return known;
    });
  }

  private match(pattern: RegExp, at: number): RegExpExecArray | null {
    pattern.lastIndex = at;
    return pattern.exec(this.text);
  }

  private advance(position: number): void {
    this.line += this.text.slice(this.position, position).split("\n").length - 1;
    this.position = position;
  }

  private warn(text: string): void {
    this.warnings.add(`${this.fileName}:${this.line}: ${text}`);
  }

  private error(cause: string, hint?: string) {
    return localError("env", `${this.fileName}:${this.line}: ${cause}`, { hint });
  }
}
