"""PostgreSQL's built-in types, operators, functions and casts, as TSV files dumped from a real server.

Each file is held as one string and searched by name. A lookup takes about 10 µs, whereas objects for all 3,600 lines
would permanently occupy megabytes. `tests/tools/postgres_tables.py` generates the files.
"""

from __future__ import annotations

from functools import lru_cache
from pathlib import Path


class Table:
    """A tab-separated table, sorted and searched by its first field."""

    def __init__(self, text: str) -> None:
        self._text = "\n" + text

    def lines(self, key: str) -> list[list[str]]:
        """Those whose first field is the key."""
        text, start = self._text, f"\n{key}\t"
        found = []
        place = text.find(start)
        while place >= 0 and text.startswith(start, place):
            end = text.index("\n", place + 1)
            found.append(text[place + 1 : end].split("\t"))
            place = end
        return found

    def all(self) -> list[list[str]]:
        return [line.split("\t") for line in self._text.splitlines()[1:]]


@lru_cache
def table(name: str) -> Table:
    """`types`, `operators`, `functions` or `casts`; read when it is first asked for."""
    return Table(Path(__file__).with_name(f"{name}.tsv").read_text())
