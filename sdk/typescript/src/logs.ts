/** An app's logs. */

import { LINES_MAX, LogCursor } from "./cursors.js";
import { type Call, type CallOptions, route } from "./exchange.js";
import type { Mesh } from "./mesh.js";
import type { LogLine } from "./schema.js";

export interface LogOptions extends CallOptions {
  /** The number of earlier lines of each replica. The default is 100. */
  lines?: number;
  replica?: string;
  follow?: boolean;
}

export async function* logsOf(mesh: Mesh, app: string, options: LogOptions): AsyncGenerator<LogLine> {
  const { lines = 100, replica, follow, ...rest } = options;
  const call: Call = { ...rest, method: "GET", path: route`/v1/apps/${app}/logs`, query: { lines, replica, follow } };
  const replay = { ...call, query: { ...call.query, lines: LINES_MAX } };
  if (follow) yield* mesh.follow(call, new LogCursor(lines), replay);
  else yield* await mesh.call(call, (reply) => reply.allLines<LogLine>());
}
