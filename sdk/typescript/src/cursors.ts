/** The place at which followed logs and events continue at another node. The Python SDK has the same rules. */

import type { Event, LogLine } from "./schema.js";

/** The most lines of each replica that a node replays. */
export const LINES_MAX = 10_000;
const LOGS_MAX = 4096;
const LOST = "lost the connection to a node and reconnected";

export interface Cursor<T> {
  /** Expect a replay, and return the item that reports the break. */
  rewind(): T;
  /** Return the item if it is new, after any notice of a gap. */
  take(item: T): T[];
}

/** The lines of one replica that have its latest time. */
interface Place {
  at: number;
  isFirst: boolean;
  texts: string[];
  /** During a replay, the number of lines equal to the last one that are still to come. */
  awaited?: number;
}

export class LogCursor implements Cursor<LogLine> {
  private readonly places = new Map<string, Place>();

  /** `tail` is the number of earlier lines that the first request asked for. */
  constructor(private readonly tail: number) {}

  rewind(): LogLine {
    for (const place of this.places.values()) {
      place.awaited = place.texts.filter((text) => text === place.texts.at(-1)).length;
    }
    const text = `${LOST}; nodes that are down send no lines`;
    return { at: timeOf(Date.now()), node: "", replica: null, stream: "freecloud", text };
  }

  take(line: LogLine): LogLine[] {
    if (line.replica === null) return [line];
    const [key, at, lines] = [`${line.node}/${line.replica}`, line.at_ms ?? Date.parse(line.at), [line]];
    let place = this.places.get(key);
    if (place?.awaited !== undefined) {
      // A full tail within one millisecond is the end of a write, whose start may have equal lines.
      const isEndOfWrite = line.at_ms !== undefined && place.isFirst && place.texts.length === this.tail;
      if (at <= place.at && (place.awaited > 0 || isEndOfWrite)) {
        if (at === place.at && line.text === place.texts.at(-1)) place.awaited -= 1;
        return [];
      }
      const text = `lines of ${line.replica} since ${timeOf(place.at)} may be missing`;
      if (place.awaited > 0) lines.unshift({ ...line, stream: "freecloud", text });
      place.awaited = undefined;
    }
    if (place?.at !== at || place.texts.length > LINES_MAX) place = { at, isFirst: !place, texts: [] };
    place.texts.push(line.text);
    this.places.delete(key);
    const [oldest = key] = this.places.set(key, place).keys();
    if (this.places.size > LOGS_MAX) this.places.delete(oldest);
    return lines;
  }
}

/** Each node numbers its own events, so times and texts decide. */
export class EventCursor implements Cursor<Event> {
  private newest = { at: "", texts: [] as string[] };
  private replayed = structuredClone(this.newest);

  rewind(): Event {
    this.replayed = structuredClone(this.newest);
    const text = `${LOST}; events may be missing or repeated`;
    return { at: timeOf(Date.now()), kind: "reconnected", text, sequence: 0 };
  }

  take(event: Event): Event[] {
    const { at, text } = event;
    if (at < this.replayed.at || event.kind === "lagged") return []; // the replay brings what a slow reader missed
    const index = at === this.replayed.at ? this.replayed.texts.indexOf(text) : -1;
    if (index >= 0) {
      this.replayed.texts.splice(index, 1);
      return [];
    }
    if (at > this.newest.at || this.newest.texts.length > LINES_MAX) this.newest = { at, texts: [] };
    this.newest.texts.push(text);
    return [event];
  }
}

function timeOf(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+/, "");
}
