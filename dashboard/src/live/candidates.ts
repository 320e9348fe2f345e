/** Decide where the page can continue when it loses its node. */

import type { Node } from "@sdk/schema";

export interface Candidate {
  origin: string;
  /** The node's name, if it is known. */
  node: string | null;
}

export interface Candidates {
  /** The APIs to try, the most promising first. */
  reachable: Candidate[];
  /** The names of the nodes whose API accepts connections only from their own machine. */
  loopbackOnly: string[];
}

type Member = Pick<Node, "name" | "state" | "trusted" | "addresses" | "api_url">;

const STATE_ORDER: Node["state"][] = ["alive", "draining", "suspect", "unknown", "away", "down", "left"];
const WILDCARDS = ["0.0.0.0", "[::]"];

/** List the node that the page last used, the node that served it (`home`), and then the other members. */
export function findCandidates(members: readonly Member[], current: Candidate, home: Candidate): Candidates {
  const homeUrl = new URL(home.origin);
  // On any other mesh, a loopback address would lead to some unrelated program on the user's own machine.
  const useLoopback = isLoopback(homeUrl.hostname) && isOnOneMachine(members);
  const rank = (member: Member) => STATE_ORDER.indexOf(member.state);
  const usable = members.filter((each) => each.trusted && rank(each) >= 0).sort((a, b) => rank(a) - rank(b));

  const reachable = current.origin === home.origin ? [current] : [current, home];
  const local = new Set<string>();
  // An announced name may not resolve here, so the plain addresses follow as a second choice.
  for (const urlOf of [(member: Member) => announcedUrl(member) ?? addressUrl(member), addressUrl]) {
    for (const member of usable) {
      const url = urlOf(member);
      if (!url) continue;
      if (isLoopback(url.hostname)) {
        local.add(member.name);
        if (!useLoopback || (member.name === home.node && url.port === homeUrl.port)) continue;
      }
      if (!reachable.some((each) => each.origin === url.origin))
        reachable.push({ origin: url.origin, node: member.name });
    }
  }
  return { reachable, loopbackOnly: [...local].filter((name) => !reachable.some((each) => each.node === name)) };
}

function announcedUrl({ api_url }: Member): URL | null {
  if (!api_url || !URL.canParse(api_url)) return null;
  const url = new URL(api_url);
  return url.protocol === "https:" || (url.protocol === "http:" && isLoopback(url.hostname)) ? url : null;
}

function addressUrl({ addresses }: Member): URL | null {
  const api = splitAddress(addresses.http);
  if (!api) return null;
  const host = WILDCARDS.includes(api.host) ? splitAddress(addresses.mesh)?.host : api.host;
  if (!host || WILDCARDS.includes(host)) return null;
  return new URL(`${isLoopback(api.host) ? "http" : "https"}://${host}:${api.port}`);
}

function isOnOneMachine(members: readonly Member[]): boolean {
  const hosts = members.filter((each) => each.trusted).map((each) => splitAddress(each.addresses.mesh)?.host);
  return new Set(hosts.filter((host) => host !== undefined).map((host) => (isLoopback(host) ? "" : host))).size <= 1;
}

function splitAddress(address: string | null): { host: string; port: string } | null {
  const [, host, port] = /^([\w.-]+|\[[\da-f:.]+\]):(\d+)$/i.exec(address ?? "") ?? [];
  if (!host || !port || !URL.canParse(`http://${host}:${port}`)) return null;
  return { host: new URL(`http://${host}`).hostname, port };
}

function isLoopback(host: string): boolean {
  return host === "localhost" || host === "[::1]" || /^127(\.\d+){3}$/.test(host);
}
