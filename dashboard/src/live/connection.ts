/** Keep the page connected to some node of the mesh. */

import { create } from "zustand";

import { type Candidate, type Candidates, findCandidates } from "@/live/candidates";
import type { NodeMessage } from "@/live/protocol";
import { chooseRound, NO_QUORUM_MS, retryDelayMs, STABLE_MS } from "@/live/retry";
import { type Refusal, runRound } from "@/live/round";
import { clearShared } from "@/live/shared";
import type { LiveSocket, Opened } from "@/live/socket";
import { deliver, sendSubscriptionsTo } from "@/live/subscriptions";
import { watchLive } from "@/live/topics";
import type { Node } from "@sdk/schema";

/** What the page found when no node accepted it. */
export interface Outage extends Candidates {
  refusals: Refusal[];
}

/** A change of node that the user has not dismissed. */
export interface Move {
  from: string;
  /** The node that served the page, whose address the browser still shows. */
  home: string;
  reason: "lost" | "no-quorum";
}

export interface Connection {
  phase: "connecting" | "live" | "lost";
  /** Where HTTP calls go. */
  origin: string;
  node: string | null;
  /** The time of the node's last heartbeat, or of its last message once it is lost (as from `Date.now`). */
  lastHeardAt: number | null;
  /** Rises with each new socket. */
  generation: number;
  outage: Outage | null;
  /** The time of the next round of attempts; null while one is running or none is needed. */
  retryAt: number | null;
  move: Move | null;
}

const initial = () =>
  ({
    phase: "connecting",
    origin: location.origin,
    node: null,
    lastHeardAt: null,
    outage: null,
    retryAt: null,
    move: null,
  }) as const;

export const useConnection = create<Connection>(() => ({ ...initial(), generation: 0 }));

class Connector {
  private readonly home: Candidate = { origin: location.origin, node: null };
  private members: Node[] = [];
  private socket: LiveSocket | null = null;
  private round: AbortController | null = null;
  private retryTimer: ReturnType<typeof setTimeout> | undefined;
  private failedRounds = 0;
  private quorumRounds = 0;
  private connectedAt = 0;
  private heardAt = 0;
  /** The last time when the node had a quorum, or the page failed to find a node that has one. */
  private quorumCheckedAt = 0;
  private readonly unwatch = watchLive("nodes", ({ nodes }) => (this.members = nodes));

  stop(): void {
    this.cancelRound();
    this.dropSocket();
    this.unwatch();
  }

  async connect(): Promise<void> {
    if (this.socket) return;
    const { signal } = this.beginRound();
    useConnection.setState({ retryAt: null });
    const candidates = this.candidates();
    const { opened, refusals } = await runRound(chooseRound(candidates.reachable, this.failedRounds), signal);
    if (signal.aborted) return opened?.socket.close();
    if (opened) return this.adopt(opened, "lost");
    this.failedRounds += 1;
    useConnection.setState({ phase: "lost", outage: { ...candidates, refusals } });
    this.retryLater();
  }

  private async findQuorum(): Promise<void> {
    const { signal } = this.beginRound();
    const { node } = useConnection.getState();
    const others = this.candidates().reachable.filter((each) => each.node !== node);
    const { opened } = await runRound(chooseRound(others, this.quorumRounds++), signal, (ready) => ready.has_quorum);
    if (signal.aborted) return opened?.socket.close();
    if (opened) return this.adopt(opened, "no-quorum");
    this.cancelRound();
    this.quorumCheckedAt = Date.now();
  }

  private adopt({ socket, ready }: Opened, reason: Move["reason"]): void {
    this.cancelRound();
    this.dropSocket();
    this.socket = socket;
    this.connectedAt = this.heardAt = this.quorumCheckedAt = Date.now();
    socket.onMessage = (message) => this.receive(message);
    socket.onLost = () => this.lose();
    if (socket.origin === this.home.origin) this.home.node = ready.node;
    const before = useConnection.getState();
    let { move } = before;
    if (socket.origin === this.home.origin || ready.node === this.home.node) move = null;
    else if (before.node && before.node !== ready.node) {
      move = { from: before.node, home: this.home.node ?? this.home.origin, reason };
    }
    sendSubscriptionsTo((message) => socket.send(message));
    useConnection.setState({
      ...initial(),
      phase: "live",
      origin: socket.origin,
      node: ready.node,
      lastHeardAt: this.heardAt,
      generation: before.generation + 1,
      move,
    });
  }

  private receive(message: NodeMessage): void {
    this.heardAt = Date.now();
    if (message.type !== "heartbeat") return deliver(message);
    useConnection.setState({ lastHeardAt: this.heardAt });
    if (message.has_quorum) {
      this.quorumCheckedAt = this.heardAt;
      this.cancelRound();
    } else if (!this.round && this.heardAt - this.quorumCheckedAt >= NO_QUORUM_MS) {
      void this.findQuorum();
    }
  }

  private lose(): void {
    this.cancelRound();
    this.dropSocket();
    this.failedRounds = Date.now() - this.connectedAt >= STABLE_MS ? 0 : this.failedRounds + 1;
    useConnection.setState({ phase: "lost", lastHeardAt: this.heardAt });
    this.retryLater();
  }

  private retryLater(): void {
    const delay = retryDelayMs(this.failedRounds, Math.random());
    if (delay === 0) return void this.connect();
    useConnection.setState({ retryAt: Date.now() + delay });
    this.retryTimer = setTimeout(() => void this.connect(), delay);
  }

  private candidates(): Candidates {
    const { origin, node } = useConnection.getState();
    return findCandidates(this.members, { origin, node }, this.home);
  }

  private beginRound(): AbortController {
    this.cancelRound();
    return (this.round = new AbortController());
  }

  private cancelRound(): void {
    clearTimeout(this.retryTimer);
    this.round?.abort();
    this.round = null;
  }

  private dropSocket(): void {
    this.socket?.close();
    this.socket = null;
    sendSubscriptionsTo(null);
  }
}

let connector: Connector | null = null;

export function startConnection(): void {
  if (connector) return;
  connector = new Connector();
  addEventListener("online", retryAfterFailure);
  document.addEventListener("visibilitychange", retryAfterFailure);
  void connector.connect();
}

/** Close the socket and forget all live data. */
export function stopConnection(): void {
  removeEventListener("online", retryAfterFailure);
  document.removeEventListener("visibilitychange", retryAfterFailure);
  connector?.stop();
  connector = null;
  clearShared();
  useConnection.setState(initial());
}

/** Start a new round of attempts if the connection is lost. */
export function retryNow(): void {
  void connector?.connect();
}

export function dismissMove(): void {
  useConnection.setState({ move: null });
}

// The user may be back from accepting a certificate in another tab.
function retryAfterFailure(): void {
  if (!document.hidden && useConnection.getState().outage) retryNow();
}
