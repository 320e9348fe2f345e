/** JSON without rounding. */

import { usage } from "./errorTree.js";

const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/;
const MAY_BE_INEXACT = /[\d.]{16}|\d[eE][+-]?\d{3}/;

/** A number in a JSON value that is not an integer and that a double would round. */
export class Decimal {
  constructor(readonly text: string) {
    if (!NUMBER.test(text)) throw usage(`${JSON.stringify(text)} is not a decimal number`);
  }

  toString(): string {
    return this.text;
  }
}

/** Parse JSON. An integer beyond 2^53 becomes a bigint, and another number that would be rounded a Decimal. */
export function parseJson(text: string): unknown {
  if (!MAY_BE_INEXACT.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value: unknown, { source }: { source?: string } = {}) => {
    if (typeof value !== "number") return value;
    if (source === undefined) throw usage("this version of Node.js or of the browser would round a JSON number");
    if (/^-?\d+$/.test(source)) return Number.isSafeInteger(value) ? value : BigInt(source);
    return digitsOf(source) === digitsOf(String(value)) ? value : new Decimal(source);
  });
}

export function stringifyJson(value: unknown): string {
  const text = JSON.stringify(value, function (this: Record<string, unknown>, key, each: unknown) {
    const given = this[key]; // before its toJSON
    if (ArrayBuffer.isView(given) || given instanceof ArrayBuffer) throw new TypeError("JSON has no bytes");
    if (given instanceof Date && each === null) throw new TypeError("the date is invalid");
    // ESLint takes its types from TypeScript 6, which lacks rawJSON.
    // eslint-disable-next-line @typescript-eslint/no-unsafe-call, @typescript-eslint/no-unsafe-return
    if (typeof each === "bigint" || each instanceof Decimal) return JSON.rawJSON(each.toString());
    const isLost = each instanceof Map || each instanceof Set || (typeof each === "number" && !Number.isFinite(each));
    if (isLost) throw new TypeError("JSON has no Map, Set, NaN or Infinity");
    return each;
  });
  if (text === undefined) throw new TypeError("the value has no JSON form");
  return text;
}

function digitsOf(number: string): string {
  return number.replace(/e.*|\D/gi, "").replace(/^0+|0+$/g, "");
}
