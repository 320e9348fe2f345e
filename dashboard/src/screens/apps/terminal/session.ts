/** A command on a replica, over the WebSocket that daemon/api/apps/exec_websocket.py describes. */

import { ApiError, isProblem, localError } from "@/api/errors";
import { credentialFor } from "@/session/session";

const STDIN = 0;
const MESSAGE_BYTES_MAX = 32 * 1024;
const QUEUED_BYTES_MAX = 4 * 1024 * 1024;
const START_MS_MAX = 30_000;

/** The side of a terminal that a session needs. */
export interface Screen {
  rows: number;
  cols: number;
  write(data: Uint8Array, done: () => void): void;
}

type NodeMessage =
  | { type: "started"; window: number }
  | { type: "ack"; bytes: number }
  | { type: "exit"; exit_code: number; reason: string };

export class ExecSession {
  private socket: WebSocket | undefined;
  private queued = new Uint8Array();
  /** The number of input bytes that the node accepts now. */
  private credit = 0;

  constructor(
    private readonly screen: Screen,
    private readonly onStarted: () => void,
  ) {}

  /** Run the command until it ends or `signal` fires, and return how it ended. Throws ApiError. */
  async run(origin: string, app: string, replica: string, command: string[], signal: AbortSignal): Promise<string> {
    const url = `${origin.replace(/^http/, "ws")}/v1/apps/${encodeURIComponent(app)}/exec`;
    const token = await credentialFor(origin);
    try {
      return await this.connect(url, token, { command, replica }, signal);
    } catch (error) {
      // A node forgets its access tokens when it restarts. It has started nothing, so a repeat is safe.
      if (!(error instanceof ApiError) || error.problem.code !== "token" || this.socket) throw error;
      return this.connect(url, await credentialFor(origin, token), { command, replica }, signal);
    }
  }

  /** Send input. Returns false, and drops it, if too much is waiting. */
  input(bytes: Uint8Array): boolean {
    if (this.queued.length + bytes.length > QUEUED_BYTES_MAX) return false;
    this.queued = joined(this.queued, bytes);
    this.flush();
    return true;
  }

  resize(): void {
    this.send(JSON.stringify({ type: "resize", rows: this.screen.rows, columns: this.screen.cols }));
  }

  private connect(url: string, token: string, wanted: object, signal: AbortSignal): Promise<string> {
    signal.throwIfAborted();
    const socket = new WebSocket(url, ["freecloud", `bearer.${token}`]);
    socket.binaryType = "arraybuffer";
    let timer: ReturnType<typeof setTimeout>;
    return new Promise<string>((resolve, reject) => {
      timer = setTimeout(() => reject(localError("unreachable", "the terminal did not start in time")), START_MS_MAX);
      signal.addEventListener("abort", () => resolve("closed"), { once: true });
      socket.onclose = () => reject(localError("interrupted", "the connection to the node was lost"));
      socket.onopen = () => {
        const { rows, cols: columns } = this.screen;
        socket.send(JSON.stringify({ ...wanted, tty: true, term: "xterm-256color", rows, columns }));
      };
      socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
        if (typeof data !== "string") return this.output(new Uint8Array(data, 1));
        const message = JSON.parse(data) as NodeMessage;
        if ("problem" in message && isProblem(message.problem)) return reject(new ApiError(message.problem));
        if (message.type === "exit") return resolve(message.reason || `exit status ${message.exit_code}`);
        if (message.type === "started") {
          clearTimeout(timer);
          this.socket = socket;
          this.resize();
          this.onStarted();
        }
        this.credit += message.type === "started" ? message.window : message.bytes;
        this.flush();
      };
    }).finally(() => {
      clearTimeout(timer);
      socket.onopen = socket.onmessage = socket.onclose = null;
      socket.close();
    });
  }

  /** Acknowledge output only once it is drawn, so that a flood slows the command and does not fill the browser. */
  private output(bytes: Uint8Array): void {
    this.screen.write(bytes, () => this.send(JSON.stringify({ type: "ack", bytes: bytes.length })));
  }

  private flush(): void {
    while (this.queued.length > 0 && this.credit > 0) {
      const piece = this.queued.subarray(0, Math.min(this.credit, MESSAGE_BYTES_MAX));
      this.queued = this.queued.subarray(piece.length);
      this.credit -= piece.length;
      this.send(joined(Uint8Array.of(STDIN), piece));
    }
  }

  private send(message: string | Uint8Array<ArrayBuffer>): void {
    if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(message);
  }
}

function joined(first: Uint8Array, second: Uint8Array): Uint8Array<ArrayBuffer> {
  const whole = new Uint8Array(first.length + second.length);
  whole.set(first);
  whole.set(second, first.length);
  return whole;
}
