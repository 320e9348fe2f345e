/** Reading of many small ranges of an archive. Each read of a Blob is slow, so nearby ranges share one. */

import { type Bytes, sliceOf } from "@sdk/source/tree";

const PAGE_BYTES = 256 * 1024;
const PAGES_MAX = 64;

export class Ranges {
  private readonly pages = new Map<number, Promise<Bytes>>();

  constructor(private readonly blob: Blob) {}

  /** Yield a range in pieces. It is cut short at the end of the Blob. */
  async *pieces(start: number, length: number): AsyncGenerator<Bytes> {
    const end = Math.min(start + length, this.blob.size);
    for (let at = start; at < end;) {
      const offset = at % PAGE_BYTES;
      const piece = (await this.page(at - offset)).subarray(offset, offset + end - at);
      if (piece.length === 0) return;
      at += piece.length;
      yield piece;
    }
  }

  async bytes(start: number, length: number): Promise<Bytes> {
    const bytes = new Uint8Array(length);
    let size = 0;
    for await (const piece of this.pieces(start, length)) {
      bytes.set(piece, size);
      size += piece.length;
    }
    return bytes.subarray(0, size);
  }

  private page(start: number): Promise<Bytes> {
    const page = this.pages.get(start) ?? sliceOf(this.blob, start, start + PAGE_BYTES);
    this.pages.set(start, page);
    const [oldest = start] = this.pages.keys();
    if (this.pages.size > PAGES_MAX) this.pages.delete(oldest);
    return page;
  }
}
