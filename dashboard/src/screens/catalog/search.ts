import type { CatalogEntry } from "@sdk/schema";

/** Return the entries that have every word of the search in their name, title, description or needs. */
export function searchEntries(entries: CatalogEntry[], search: string): CatalogEntry[] {
  const words = search.toLowerCase().split(/\s+/);
  return entries.filter(({ name, title, description, needs }) => {
    const text = [name, title, description, ...needs].join(" ").toLowerCase();
    return words.every((word) => text.includes(word));
  });
}
