/** An app's logs, and their continuation at another node. */

import { type Call, type CallOptions, route } from "./exchange.js";
import type { Mesh } from "./mesh.js";
import type { LogLine } from "./schema.js";

const LINES_MAX = 10_000;
const REPLICAS_MAX = 10_000;

export interface LogOptions extends CallOptions {
  /** The number of earlier lines of each replica. The default is 100. */
  lines?: number;
  replica?: string;
  follow?: boolean;
}

export async function* logsOf(mesh: Mesh, app: string, options: LogOptions): AsyncGenerator<LogLine> {
  const { lines, replica, follow, ...rest } = options;
  const call: Call = { ...rest, method: "GET", path: route`/v1/apps/${app}/logs`, query: { lines, replica, follow } };
  const cursor = new LogCursor();
  const reconnect = (): Call => ({ ...call, query: { ...call.query, lines: LINES_MAX } });
  if (follow) {
    yield* mesh.follow<LogLine>((isFirst) => [isFirst ? call : reconnect(), cursor.connect()]);
    return;
  }
  yield* await mesh.call(call, (reply) => reply.allLines<LogLine>());
}

/** The last line that was yielded of a replica: its time, and the texts of all yielded lines with that time. */
interface Position {
  at: string;
  texts: string[];
}

/** Drops the lines that a new connection repeats, and adds a notice where it cannot rule out a gap. */
export class LogCursor {
  private readonly positions = new Map<string, Position>();

  /** Return the filter for the lines of a new connection. */
  connect(): (line: LogLine) => LogLine[] {
    const replaying = new Map(structuredClone(this.positions));
    return (line) => {
      if (line.replica === null) return [line];
      const key = `${line.node}/${line.replica}`;
      const old = replaying.get(key);
      if (old && line.at <= old.at) {
        if (line.at === old.at && line.text === old.texts[0]) old.texts.shift();
        if (old.texts.length === 0) replaying.delete(key);
        return [];
      }
      replaying.delete(key);
      this.advance(key, line);
      const text = "lines may be missing here, because the connection to a node was lost";
      return old ? [{ ...line, stream: "freecloud", text }, line] : [line];
    };
  }

  private advance(key: string, { at, text }: LogLine): void {
    const position = this.positions.get(key);
    if (position?.at === at && position.texts.length < LINES_MAX) return void position.texts.push(text);
    this.positions.delete(key);
    this.positions.set(key, { at, texts: [text] });
    const [oldest = key] = this.positions.keys();
    if (this.positions.size > REPLICAS_MAX) this.positions.delete(oldest);
  }
}
