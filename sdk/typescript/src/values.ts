/** Conversion between JavaScript values and PostgreSQL's text format. Source: PostgreSQL, "Data Types". */

import { reasonOf, usage } from "./errorTree.js";
import { Decimal, parseJson, stringifyJson } from "./exactJson.js";

const ARRAY_TOKEN = /[{}]|"([^"\\]*(?:\\.[^"\\]*)*)"|[^{},]+/gs;

class Json {
  constructor(readonly value: unknown) {}
}

/** Send a value as JSON. An array, a string or null needs this; a plain object does not. */
export function json(value: unknown): object {
  return new Json(value);
}

export function encodeParameter(value: unknown, index: number): string | null {
  try {
    return encode(value);
  } catch (error) {
    throw usage(`cannot send parameter $${index + 1}`, { detail: reasonOf(error) });
  }
}

function encode(value: unknown): string | null {
  if (value === null || typeof value === "string") return value;
  if (Object.is(value, -0)) return "-0";
  // String() would replace the last digits of a number beyond 2^53 with zeros.
  if (typeof value === "number" && Number.isInteger(value) && Math.abs(value) <= 2 ** 63) return String(BigInt(value));
  if (typeof value === "number" || typeof value === "bigint" || typeof value === "boolean") return String(value);
  if (value instanceof Decimal) return value.text;
  if (value instanceof Date) return encodeDate(value);
  if (value instanceof Uint8Array) return `\\x${value.toHex()}`;
  if (value instanceof Json) return stringifyJson(value.value);
  if (Array.isArray(value)) return `{${Array.from(value, encodeElement).join(",")}}`;
  if (typeof value !== "object") throw new TypeError(`it is of the type ${typeof value}; use null for NULL`);
  if ([Object.prototype, null].includes(Object.getPrototypeOf(value) as object | null)) return stringifyJson(value);
  throw new TypeError(`a ${value.constructor.name} has no SQL type; pass a string, or wrap it in json()`);
}

function encodeElement(value: unknown): string {
  const text = encode(value);
  if (text === null) return "NULL";
  return Array.isArray(value) ? text : `"${text.replace(/["\\]/g, "\\$&")}"`;
}

function encodeDate(date: Date): string {
  const rest = date.toISOString().replace(/^[+-]?\d+/, "");
  const year = date.getUTCFullYear();
  return `${String(year > 0 ? year : 1 - year).padStart(4, "0")}${rest}${year > 0 ? "" : " BC"}`;
}

type Decoder = (text: string) => unknown;

const DECODERS: Record<string, Decoder | undefined> = {
  bool: (text) => text === "t",
  int2: Number,
  int4: Number,
  oid: Number,
  float4: Number,
  float8: Number,
  int8: BigInt,
  json: parseJson,
  jsonb: parseJson,
  bytea: decodeBytes,
  // A Date would drop the microseconds.
  timestamp: isoOf,
  timestamptz: isoOf,
};

/** Return the decoder for a type's name. Other types stay text, as do arrays of boxes, which use another delimiter. */
export function decoderOf(type: string): Decoder {
  if (!type.startsWith("_") || type === "_box") return DECODERS[type] ?? String;
  const element = decoderOf(type.slice(1));
  return (text) => decodeArray(text, element);
}

function isoOf(text: string): string {
  const [, date, time, hours = "", minutes] = /^(\d{4}-\d\d-\d\d) ([\d:.]+)(?:([+-]\d\d)(:\d\d)?)?$/.exec(text) ?? [];
  if (!date) return text;
  const zone = hours && hours + (minutes ?? ":00");
  return `${date}T${time}${zone === "+00:00" ? "Z" : zone}`;
}

function decodeBytes(text: string): Uint8Array {
  if (!text.startsWith("\\x")) {
    const unescape = (_: string, code: string) => (code === "\\" ? code : String.fromCharCode(parseInt(code, 8)));
    return Uint8Array.from(text.replace(/\\(\\|\d{3})/g, unescape), (char) => char.charCodeAt(0));
  }
  return Uint8Array.fromHex(text.slice(2));
}

function decodeArray(text: string, decode: Decoder): unknown {
  const result: unknown[] = [];
  const open = [result];
  for (const [token, quoted] of text.slice(text.indexOf("{")).matchAll(ARRAY_TOKEN)) {
    const current = open.at(-1) ?? result;
    if (token === "{") {
      const inner: unknown[] = [];
      current.push(inner);
      open.push(inner);
    } else if (token === "}") open.pop();
    else current.push(token === "NULL" ? null : decode(quoted?.replace(/\\(.)/gs, "$1") ?? token));
  }
  return result[0];
}
