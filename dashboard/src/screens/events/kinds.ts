/** How events are colored, worded and filtered. */

import type { Tone } from "@/components/ui/badge";
import type { Event } from "@sdk/schema";

const TONES: [RegExp, Tone][] = [
  [/\.(down|out|failed|wake-failed|task-failed|lost|died|damaged|lied|fenced|diverged|out-of-memory)$/, "danger"],
  [
    /^(limit|refused|clock)\.|\.(suspected|refused|stood-still|rolled-back|skipped|too-large|not-handed-over|opened|problem)$/,
    "warning",
  ],
  [/\.(alive|awake|joined|back|stable|elected|succeeded|repaired|recovered|resolved)$/, "success"],
  [/^app\./, "accent"],
];
const RAFT_POSITION = / \((?:(?:epoch|term|index) \d+(?:, )?)+\)/g;
const LIMIT_CODE = /^limit\.\S+(?= was hit [^:]+: )/;

export function toneOf(event: Event): Tone {
  return TONES.find(([pattern]) => pattern.test(event.kind))?.[1] ?? "neutral";
}

/** Return an event's kind as `freecloud events` prints it. */
export function kindOf(event: Event): string {
  return event.kind === "app.stable" ? "app.running" : event.kind.replace(/^ledger\./, "cluster.");
}

/** Return an event's text without Raft positions and codes, as `freecloud events` prints it. */
export function textOf(event: Event): string {
  return event.text.replace(RAFT_POSITION, "").replace(LIMIT_CODE, "a limit");
}

export function subjectOf(event: Event): string {
  return kindOf(event).split(".", 1)[0] ?? "";
}

export interface EventFilter {
  search: string;
  /** The part of a kind before its dot; empty for all. */
  subject: string;
  onlyProblems: boolean;
}

/** Return the matching events, newest first. */
export function selectEvents(events: Event[], { search, subject, onlyProblems }: EventFilter): Event[] {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  const matches = (event: Event) => {
    const text = `${kindOf(event)} ${textOf(event)}`.toLowerCase();
    return words.every((word) => text.includes(word));
  };
  return events
    .filter((event) => !subject || subjectOf(event) === subject)
    .filter((event) => !onlyProblems || ["danger", "warning"].includes(toneOf(event)))
    .filter((event) => words.length === 0 || matches(event))
    .reverse();
}
