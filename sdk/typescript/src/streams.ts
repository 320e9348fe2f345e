/** Reading of streamed responses. */

import { FreecloudError, isProblem, localError } from "./errors.js";

/** The largest row of a table, if JSON takes six characters for each of its bytes. */
const LINE_LENGTH_MAX = 128 * 1024 * 1024;

/** Yield a stream's chunks. Safari cannot iterate a stream itself. */
export async function* chunksOf<T>(stream: ReadableStream<T>): AsyncGenerator<T> {
  const reader = stream.getReader();
  try {
    for (let next = await reader.read(); !next.done; next = await reader.read()) yield next.value;
  } finally {
    // A stream that failed has thrown its error above.
    await Promise.allSettled([reader.cancel()]);
  }
}

export type Parse = (line: string) => unknown;

/** Yield the JSON object of each line. Throws the problem with which the node ended the stream. */
export async function* readLines<T>(chunks: AsyncIterable<Uint8Array>, parse: Parse = JSON.parse): AsyncGenerator<T> {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of chunks) {
    const parts = decoder.decode(chunk, { stream: true }).split("\n");
    parts[0] = rest + parts[0];
    rest = parts.pop() ?? "";
    for (const part of parts) if (part) yield checked<T>(parse(part));
    if (rest.length > LINE_LENGTH_MAX) throw localError("protocol", "a line of the response exceeds 128 MiB");
  }
  if (rest) yield checked<T>(parse(rest));
}

function checked<T>(parsed: unknown): T {
  const line = parsed as object;
  if ("problem" in line && isProblem(line.problem)) throw new FreecloudError(line.problem);
  return line as T;
}
