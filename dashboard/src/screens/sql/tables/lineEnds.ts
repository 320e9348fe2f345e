/** A textarea turns every line end into LF. These functions keep the stored ones through an edit. */

export function withLineFeeds(text: string): string {
  return text.replace(/\r\n?/g, "\n");
}

/** Apply to `stored` the edit that turned its textarea form into `edited`. New lines end in CRLF if others do. */
export function applyEdit(stored: string, edited: string): string {
  if (!stored.includes("\r")) return edited;
  let [start, from] = [0, 0];
  while (start < stored.length && withLineFeeds(stored.charAt(start)) === edited[from]) {
    start += stored.startsWith("\r\n", start) ? 2 : 1;
    from += 1;
  }
  let [end, to] = [stored.length, edited.length];
  while (end > start && to > from && withLineFeeds(stored.charAt(end - 1)) === edited[to - 1]) {
    end -= stored.endsWith("\r\n", end) ? 2 : 1;
    to -= 1;
  }
  const inserted = edited.slice(from, to).replaceAll("\n", stored.includes("\r\n") ? "\r\n" : "\r");
  return stored.slice(0, start) + inserted + stored.slice(end);
}
