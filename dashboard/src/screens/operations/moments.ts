/** Converts between the text of a `datetime-local` field, which has no zone, and a moment. */

export type Zone = "local" | "utc";

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;

export function toField(ms: number, zone: Zone): string {
  return new Date(ms - offsetMs(ms, zone)).toISOString().slice(0, 19);
}

/** Return the moments that a field can mean: none if it is incomplete or the clocks skipped it, two if they repeated it. */
export function momentsOf(text: string, zone: Zone): number[] {
  const wall = /^\d{4}-\d\d-\d\dT\d\d:\d\d/.test(text) ? Date.parse(`${text}Z`) : NaN;
  if (Number.isNaN(wall)) return [];
  const offsets = new Set([wall - DAY_MS, wall + DAY_MS].map((ms) => offsetMs(ms, zone)));
  return [...offsets].flatMap((offset) => (offsetMs(wall + offset, zone) === offset ? [wall + offset] : []));
}

export function toIso(ms: number): string {
  return new Date(ms).toISOString().replace(".000Z", "Z");
}

/** Return how far UTC is ahead of the zone at a moment. */
function offsetMs(ms: number, zone: Zone): number {
  return zone === "utc" ? 0 : new Date(ms).getTimezoneOffset() * MINUTE_MS;
}
