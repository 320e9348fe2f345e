"""Summarizes a dump, so that two engines' copies of a schema can be compared whatever the order of their rows."""

from __future__ import annotations

import hashlib
from collections import Counter, deque
from collections.abc import Iterator

from daemon.sql.dump.dumping import Contents, Dump, copy_line

DATA = ("SELECT pg_catalog.setval(", "INSERT INTO ")
"""The statements of a dump that hold data: a sequence's position, and a row of a table without stored columns."""


class Summary:
    """The number of rows and a digest for each table, the positions of the sequences, and a digest of the rest."""

    def __init__(self) -> None:
        self.tables = self.rows = 0
        self.contents: dict[str, tuple[int, int]] = {}
        self.data: Counter[str] = Counter()
        self._statements = hashlib.sha256()

    @classmethod
    def of(cls, dump: Dump) -> Summary:
        summary = cls()

        def read(contents: Contents) -> Iterator[str]:
            deque(summary.lines_of(contents), maxlen=0)
            return iter(())

        for statement in dump.lines(read):
            summary.add(statement)
        return summary

    def add(self, statement: str) -> None:
        self._statements.update(statement.encode() + b"\0")
        if statement.startswith(DATA):
            self.data[statement] += 1

    def lines_of(self, contents: Contents) -> Iterator[bytes]:
        """Yield a table's rows for COPY. Their hashes are added up, because with XOR equal rows would cancel out."""
        count = total = 0
        for row in contents.rows:
            line = copy_line(row).encode() + b"\n"
            count, total = count + 1, total + int.from_bytes(hashlib.blake2b(line, digest_size=16).digest())
            yield line
        self.contents[contents.table] = count, total

    def digest(self) -> str:
        """Return a digest of the definitions and the data. Only those of one engine are comparable."""
        return hashlib.sha256(self._statements.digest() + repr(sorted(self.contents.items())).encode()).hexdigest()


def first_difference(old: Summary, new: Summary) -> str:
    """Name a table or sequence whose data differs, or return ""."""
    for table in sorted(old.contents.keys() | new.contents.keys()):
        before, after = old.contents.get(table), new.contents.get(table)
        if before is None or after is None:
            return f"table {table} is {'new' if before is None else 'missing'}"
        if before[0] != after[0]:
            return f"table {table} has {after[0]} rows instead of {before[0]}"
        if before != after:
            return f"the rows of table {table} have other values"
    statement = min((old.data - new.data) + (new.data - old.data), default="")
    if statement.startswith(DATA[0]):
        return f"sequence {statement.removeprefix(DATA[0]).rsplit(', ', 2)[0]} has another position"
    return statement and f"table {statement.removeprefix(DATA[1]).removesuffix(' DEFAULT VALUES;')} has other rows"
