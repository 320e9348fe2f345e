/** The kinds of destination, and the request and the command that add one. */

import { command } from "@/lib/command";

interface Kind {
  label: string;
  signals: string[];
  example: string;
  urlHint: string;
  /** The label of the token's field, if the kind takes one. */
  token?: string;
}

export const KINDS = {
  slack: {
    label: "Slack",
    signals: ["alerts"],
    example: "https://hooks.slack.com/services/…",
    urlHint: "The URL of an incoming webhook.",
  },
  webhook: {
    label: "Webhook",
    signals: ["alerts"],
    example: "https://example.com/hooks/alerts",
    urlHint: "It receives Alertmanager's JSON payload.",
    token: "Signing secret",
  },
  alertmanager: {
    label: "Alertmanager",
    signals: ["alerts"],
    example: "http://10.0.0.5:9093",
    urlHint: "The address of Alertmanager.",
    token: "Bearer token",
  },
  otlp: {
    label: "OpenTelemetry",
    signals: ["traces", "metrics", "logs"],
    example: "http://10.0.0.5:4318",
    urlHint: "The base URL for OTLP over HTTP, not gRPC.",
    token: "Bearer token",
  },
  influx: {
    label: "InfluxDB",
    signals: ["metrics"],
    example: "https://influx.example.com/api/v2/write?org=acme&bucket=mesh",
    urlHint: "The write URL of a database or bucket that exists.",
    token: "API token",
  },
  elastic: {
    label: "Elasticsearch or OpenSearch",
    signals: ["logs"],
    example: "https://search.example.com:9200",
    urlHint: "The server, optionally with /INDEX.",
    token: "API key",
  },
} satisfies Record<string, Kind>;

export type KindName = keyof typeof KINDS;

/** Return a kind, or undefined for one that a newer node has added. */
export function kindOf(name: string): Kind | undefined {
  return (KINDS as Record<string, Kind>)[name];
}

export interface Draft {
  kind: KindName;
  name: string;
  url: string;
  token: string;
  headers: { name: string; value: string }[];
  signals: string[];
  /** Empty for the default, as is `intervalS`. */
  samplePercent: string;
  intervalS: string;
  shouldTest: boolean;
  replace: boolean;
}

export function newDraft(kind: KindName): Draft {
  const empty = { name: "", url: "", token: "", headers: [], samplePercent: "", intervalS: "" };
  return { ...empty, kind, signals: KINDS[kind].signals, shouldTest: true, replace: false };
}

export function isHeaderName(text: string): boolean {
  return /^[A-Za-z][\w.-]*$/.test(text.trim());
}

export function isName(text: string): boolean {
  return /^[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?$/.test(text);
}

export function nameOf(draft: Draft): string {
  return draft.name.trim() || draft.kind;
}

/** Return what is wrong with one header. An empty row is left out of the request. */
export function checkHeader({ headers }: Draft, index: number): string | undefined {
  const { name, value } = headers[index]!;
  if (!name.trim() && !value.trim()) return undefined;
  if (!isHeaderName(name)) return "A name is one word, such as X-Api-Key.";
  const earlier = headers.slice(0, index).map((each) => each.name.trim().toLowerCase());
  return earlier.includes(name.trim().toLowerCase()) ? "This header is given twice." : undefined;
}

export function requestOf(draft: Draft) {
  const { kind, signals, samplePercent, intervalS } = draft;
  const headers = draft.headers.map(({ name, value }) => [name.trim(), value.trim()] as const);
  return {
    kind,
    name: nameOf(draft),
    url: draft.url.trim(),
    token: draft.token.trim(),
    headers: Object.fromEntries(headers.filter(([name]) => name)),
    signals,
    sample_rate: signals.includes("traces") && samplePercent ? Number(samplePercent) / 100 : undefined,
    interval_s: signals.includes("metrics") && intervalS ? Number(intervalS) : undefined,
    skip_test: !draft.shouldTest,
    replace: draft.replace,
  };
}

/** The command prompts for the URL, the token and the headers' values. Invalid names may be misplaced secrets. */
export function addCommand(draft: Draft): string {
  const { kind, name, token, headers, signals, sample_rate, interval_s, skip_test, replace } = requestOf(draft);
  const flag = (word: string, value: string | false) => (value ? [word, value] : []);
  return command(
    "telemetry",
    "add",
    kind,
    ...flag("--name", name !== kind && (isName(name) ? name : "NAME")),
    token !== "" && "--with-token",
    ...Object.keys(headers).flatMap((header) => ["--header", isHeaderName(header) ? header : "NAME"]),
    ...flag("--signals", signals.length < KINDS[kind].signals.length && signals.join()),
    ...flag("--sample", sample_rate !== undefined && `${Number(draft.samplePercent)}%`),
    ...flag("--interval", interval_s !== undefined && `${interval_s}s`),
    replace && "--replace",
    skip_test && "--no-test",
  );
}
