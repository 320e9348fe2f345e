/** The words and colors for a node's state and role. */

import type { Tone } from "@/components/ui/badge";
import { formatDuration } from "@/lib/format";
import type { Node, NodeLink } from "@sdk/schema";

const STATE_TONES: Record<Node["state"], Tone> = {
  alive: "success",
  draining: "accent",
  suspect: "warning",
  away: "warning",
  down: "danger",
  left: "neutral",
  unknown: "neutral",
  removed: "neutral",
};

/** Name a node's state. The API reports a node that is asleep or waking as away. */
export function stateName(node: Node): string {
  if (!node.asleep) return node.state;
  return node.sleep?.state === "waking" ? "waking" : "asleep";
}

export function stateTone(node: Node): Tone {
  if (node.part_time && !isResponding(node)) return "neutral";
  return node.asleep ? "accent" : STATE_TONES[node.state];
}

export function roleName(node: Node): string {
  if (node.part_time && node.role === "observer") return "part-time";
  return node.role === "guest" ? "untrusted" : node.role;
}

export function isResponding(node: Node): boolean {
  return node.state === "alive" || node.state === "draining";
}

export function lastHeard(node: Node): string {
  if (node.heard_s === null) return "never";
  return node.heard_s < 10 && isResponding(node) ? "just now" : `${formatDuration(node.heard_s)} ago`;
}

export function formatRoundTrip(ms: number): string {
  if (ms < 0.1) return "<0.1 ms";
  return `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
}

export const TRANSPORTS: Record<NodeLink["transport"], string> = {
  tcp: "TCP",
  websocket: "WebSocket",
  webrtc: "WebRTC",
  relay: "Relay",
};

export function transportName({ transport, via }: Pick<NodeLink, "transport" | "via">): string {
  return via ? `Relay via ${via}` : TRANSPORTS[transport];
}

export function describeLink(link: NodeLink): string {
  return [transportName(link), link.rtt_ms !== null && formatRoundTrip(link.rtt_ms)].filter(Boolean).join(", ");
}

/** Compare names so that n2 sorts before n10. */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;

export function listNames(names: readonly string[], max = 4): string {
  const rest = names.length - max;
  return names.slice(0, max).join(", ") + (rest > 0 ? ` and ${rest} more` : "");
}

/** Return whether a node matches every word of a search, in its name, id, state, role, zone, address or labels. */
export function matchesSearch(node: Node, search: string): boolean {
  const labels = Object.entries(node.labels).map(([key, value]) => `${key}=${value}`);
  const fields = [node.name, stateName(node), roleName(node), node.zone, node.provider, node.addresses.mesh, ...labels];
  const text = fields.join("\n").toLowerCase();
  const words = search.toLowerCase().split(/\s+/);
  return words.every((word) => text.includes(word) || (word.length >= 4 && node.id.startsWith(word)));
}

export function canWake(node: Node): boolean {
  return node.sleep?.state === "asleep" || node.sleep?.state === "failed";
}
