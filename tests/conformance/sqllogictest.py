"""SQLite's sqllogictest files: queries by the hundred thousand, with their tables (`shared/data/SOURCES.md`).

    python -m tests.conformance.sqllogictest [--queries 200] [--keep FILE] [--server CONNINFO] [PART OF A NAME …]

A file's statements go to a real PostgreSQL, whose tables ours then has; what it answers to a query, ours has to answer.
"""

from __future__ import annotations

import gzip
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby
from operator import itemgetter
from pathlib import Path

from query.parse import tree
from query.parse.statement import parse
from tests.conformance import counts as counting
from tests.conformance import query_batches
from tests.conformance.mirrored import Answer, Asked, Mirror, sorted_by
from tests.conformance.query_batches import Share

DATA = Path(__file__).parents[3] / "shared/data/sqllogictest"

QUERIES_A_SHARE = 10_000
"""For each share all statements of its file are executed, which takes as long as some thousand queries."""


@dataclass(frozen=True, slots=True)
class Record:
    """One of a file's: a statement, or a query."""

    text: str
    is_query: bool


def records(path: Path) -> Iterator[Record]:
    """What PostgreSQL is to be told of a file."""
    with gzip.open(path, "rt", encoding="utf-8") as lines:
        for block in lines.read().split("\n\n"):
            if block.startswith("#") or "\n#" in block:
                block = "\n".join(line for line in block.splitlines() if not line.startswith("#"))
            kind, _, rest = block.strip().partition("\n")
            while kind.startswith(("skipif", "onlyif")):
                condition, engine = kind.split()[:2]
                is_for_others = (condition == "skipif") == (engine == "postgresql")
                kind, _, rest = ("", "", "") if is_for_others else rest.partition("\n")
            if kind.startswith(("statement", "query")):
                yield Record(rest.partition("\n----")[0], kind.startswith("query"))


def compare(mirror: Mirror, path: Path, share: int = 0, *, of: int = 1) -> Iterator[Asked]:
    """Every so manieth of a file's queries, if PostgreSQL itself answers it.

    Args:
        share: Which of so many shares, from 0.
    """
    mirror.run("drop schema public cascade; create schema public")
    is_fresh, number = False, 0
    for is_query, together in groupby(records(path), key=lambda record: record.is_query):
        texts = [record.text for record in together]
        if not is_query:
            for _ in mirror.judge_all(texts):
                pass  # most are to be refused by none, some by all
            is_fresh = False
            continue
        chosen = texts[(share - number) % of :: of]
        number += len(texts)
        if chosen and not is_fresh:
            mirror.refresh()
            is_fresh = True
        for text, right in zip(chosen, mirror.judge_all(chosen), strict=True):
            if not right.sqlstate:
                yield Asked(text, _difference(mirror.ask(text), right, text))


def _difference(ours: Answer, right: Answer, text: str) -> str:
    """What is wrong with ours; the order of rows only counts where one was asked for."""
    cause = ours.difference(right)
    if cause or ours.rows == right.rows:
        return cause
    written = parse(text)
    assert isinstance(written, tree.Query), "it was answered"
    return ours.difference(right, sorted_by=sorted_by(written, right.names))


def shares_of(path: Path, queries: int | None) -> Iterator[tuple[float, Share]]:
    """A file in shares, each with how far the file is when it begins.

    Args:
        queries: One share alone, of about so many; None: all there are.
    """
    with gzip.open(path) as packed:
        count = packed.read().count(b"\nquery ")
    of = max(1, count // (queries or QUERIES_A_SHARE))

    def share(number: int) -> Share:
        name = f"{path.relative_to(DATA)} {number + 1}/{of}"
        return Share(name, folder_of(path), lambda mirror: compare(mirror, path, number, of=of))

    for number in range(1 if queries else of):
        yield number / of, share(number)


def folder_of(path: Path) -> str:
    """What its queries are counted by: `sqllogictest/random/expr`."""
    return "/".join(("sqllogictest", *path.relative_to(DATA).parts[:-1][:2]))


def files(*names: str) -> list[Path]:
    """Those whose path has one of these in it; all without names."""
    found = sorted(DATA.rglob("*.test.gz"))
    return [path for path in found if not names or any(name in str(path.relative_to(DATA)) for name in names)]


def main() -> int:
    parser = query_batches.arguments(__doc__)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--queries", type=int, help="of each file; without: all")
    parser.add_argument("--write", action="store_true", help="keep the counts (tests/conformance/query_counts.tsv)")
    told = parser.parse_intermixed_args()
    # The first share of every file, then the second: whenever the run is interrupted, no kind of query was left out.
    ordered = sorted((each for path in files(*told.names) for each in shares_of(path, told.queries)), key=itemgetter(0))
    found = query_batches.run((share for _, share in ordered), told, ("tests/conformance/sqllogictest.py",))
    query_batches.show(found)
    if told.write:
        counting.write({group: (tally.right, tally.asked) for group, tally in found.items()})
    return int(any(tally.causes for tally in found.values()))


if __name__ == "__main__":
    sys.exit(main())
