/** The command lines that add a node, and the detection of its arrival. */

import { command } from "@/lib/command";
import type { Event, Node } from "@sdk/schema";

export const INSTALL_LINE = "pipx install --python python3.14 .";

const MESH_PORT = 6700;
const NODE_NAME = /^[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?$/;

export interface InviteSettings {
  uses: number;
  expires: string;
  untrusted: boolean;
  labels: string[];
}

export function inviteLine({ uses, expires, untrusted, labels }: InviteSettings): string {
  return command(
    "invite",
    ...(uses === 1 ? [] : option("--uses", String(uses))),
    ...(expires === "1h" ? [] : option("--expires", expires)),
    untrusted && "--untrusted",
    ...labels.flatMap((label) => option("--label", label)),
  );
}

export interface JoinSettings {
  name: string;
  zone: string;
  address: string;
  /** Whether the mesh listens only on loopback. The new node then shares its machine and needs its own directory. */
  isLocal: boolean;
  /** Whether the token leads to a gateway. The new node then needs no address. */
  hasGateway?: boolean;
}

/** Build the join command. The name must be valid, and present if the node is local. */
export function joinLine(token: string, { name, zone, address, isLocal, hasGateway }: JoinSettings): string {
  const listen = isLocal || (hasGateway && !address) ? "" : withPort(address || "ADDRESS");
  const line = command(
    "join",
    token,
    ...option("--name", name),
    ...option("--zone", zone),
    ...option("--listen", listen),
  );
  // Quotes would keep the shell from expanding the tilde.
  return `${line}${isLocal ? ` --home ~/mesh/${name}` : ""} --detach`;
}

function option(flag: string, value: string): string[] {
  if (value === "") return [];
  return value.startsWith("-") ? [`${flag}=${value}`] : [flag, value];
}

function withPort(address: string): string {
  if (/^(\[.*\]|[^:]*):\d+$/.test(address)) return address;
  const isBareIpv6 = /:.*:/.test(address) && !address.startsWith("[");
  return `${isBareIpv6 ? `[${address}]` : address.replace(/:$/, "")}:${MESH_PORT}`;
}

export function isLoopback(address: string): boolean {
  return /^(127\.|localhost:|\[::1\]:)/.test(address);
}

export function nameProblem(name: string, nodes: Node[]): string | undefined {
  if (name !== "" && !NODE_NAME.test(name)) return "Use up to 40 lowercase letters, digits and inner hyphens.";
  return nodes.some((node) => node.name === name) ? "The mesh has a node of this name." : undefined;
}

/** Suggest a name for another node on this machine. The invite's id keeps it apart from removed nodes' directories. */
export function localName(inviteId: string, arrived: number): string {
  return `node-${inviteId.slice(0, 4)}${arrived > 0 ? `-${arrived + 1}` : ""}`;
}

/** List the names of the nodes that have joined with an invite. */
export function arrivals(events: Event[], inviteId: string): string[] {
  const ending = ` joined with invite ${inviteId}`;
  const joins = events.filter((event) => event.kind === "node.joined" && event.text.endsWith(ending));
  return joins.map((event) => event.text.slice(0, -ending.length));
}
