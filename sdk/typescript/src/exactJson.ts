/** JSON without rounding. Node.js 20 has neither `JSON.rawJSON` nor the source text in a reviver. */

import { usage } from "./errorTree.js";

const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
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
  const mark = newMark();
  const marked = text.replace(STRING_OR_NUMBER, (token) => (isExact(token) ? token : `"${mark}${token}"`));
  return JSON.parse(marked, (_, value: unknown) => {
    if (typeof value !== "string" || !value.startsWith(mark)) return value;
    const number = value.slice(mark.length);
    return /^-?\d+$/.test(number) ? BigInt(number) : new Decimal(number);
  });
}

export function stringifyJson(value: unknown): string {
  const mark = newMark();
  const text = JSON.stringify(value, function (this: Record<string, unknown>, key, each: unknown) {
    const given = this[key]; // before its toJSON
    if (ArrayBuffer.isView(given) || given instanceof ArrayBuffer) throw new TypeError("JSON has no bytes");
    if (given instanceof Date && each === null) throw new TypeError("the date is invalid");
    if (typeof each === "bigint" || each instanceof Decimal) return mark + each.toString();
    const isLost = each instanceof Map || each instanceof Set || (typeof each === "number" && !Number.isFinite(each));
    if (isLost) throw new TypeError("JSON has no Map, Set, NaN or Infinity");
    return each;
  });
  if (text === undefined) throw new TypeError("the value has no JSON form");
  return text.includes(mark) ? text.replace(new RegExp(`"${mark}([^"]+)"`, "g"), "$1") : text;
}

function isExact(token: string): boolean {
  if (token.startsWith('"')) return true;
  if (/^-?\d+$/.test(token)) return Number.isSafeInteger(Number(token));
  return digitsOf(token) === digitsOf(String(Number(token)));
}

function digitsOf(number: string): string {
  return number.replace(/e.*|\D/gi, "").replace(/^0+|0+$/g, "");
}

/** Return a prefix that no string of the value has. */
function newMark(): string {
  return `exact-${crypto.getRandomValues(new Uint32Array(4)).join("-")}:`;
}
