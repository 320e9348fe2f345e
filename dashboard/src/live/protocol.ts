/** The messages and topics of `/v1/live`. daemon/dashboard/live.py is the other end. */

import type * as schema from "@sdk/schema";

type NoParams = Record<string, never>;

/** Topics whose every message is the whole document. */
export interface StateTopics {
  status: { params: NoParams; data: schema.Status };
  nodes: { params: NoParams; data: schema.Nodes };
  apps: { params: NoParams; data: schema.Apps };
  app: { params: { name: string }; data: schema.App };
  jobs: { params: NoParams; data: schema.Jobs };
  domains: { params: { app?: string }; data: schema.Domains };
  secrets: { params: NoParams; data: schema.Secrets };
  tokens: { params: NoParams; data: schema.Tokens };
  vault: { params: { stale?: "true" }; data: schema.VaultStatus };
  services: { params: NoParams; data: schema.NodeServices };
  "provider-tasks": { params: NoParams; data: schema.ProviderTasks };
}

export interface EventBatch {
  /** Whether this batch replaces all earlier ones. */
  reset: boolean;
  events: schema.Event[];
}

export interface LogBatch {
  /** Whether this batch replaces all earlier ones. The recent past may continue in the following batches. */
  reset: boolean;
  lines: schema.LogLine[];
  /** The number of lines just before this batch that the node dropped because the page read too slowly. */
  dropped: number;
}

export interface MetricsParams {
  name: string | readonly string[];
  app?: string;
  node?: string;
  by?: string | readonly string[];
}

export interface Topics extends StateTopics {
  events: { params: NoParams; data: EventBatch };
  logs: { params: { app: string; replica?: string; lines?: number }; data: LogBatch };
  metrics: { params: MetricsParams; data: schema.Metrics };
}

export type Topic = keyof Topics;
export type StateTopic = keyof StateTopics;

export type ClientMessage =
  | { type: "auth"; token: string }
  | { type: "subscribe"; id: number; topic: Topic; params: Record<string, string> }
  | { type: "unsubscribe"; id: number };

export interface Ready {
  type: "ready";
  node: string;
  node_id: string;
  has_quorum: boolean;
}

export type NodeMessage =
  | Ready
  | { type: "heartbeat"; has_quorum: boolean }
  | { type: "data"; id: number; data: unknown }
  | { type: "gauges"; id: number; values: Record<string, unknown> }
  | { type: "problem"; id?: number; problem: schema.Problem };

/** Write parameters as in a URL: sorted, lists joined by commas, and empty ones left out. */
export function encodeParams(params: object): Record<string, string> {
  const entries = Object.entries(params as Record<string, string | number | readonly string[] | undefined>);
  return Object.fromEntries(
    entries
      .map(([name, value]): [string, string] => [name, String(value ?? "")])
      .filter(([, value]) => value !== "")
      .sort(([a], [b]) => a.localeCompare(b)),
  );
}
