"""Runs a million queries in batches, and saves the progress so that an interrupted run can continue."""

from __future__ import annotations

import argparse
import gc
import sys
from collections.abc import Callable, Iterable
from contextlib import closing, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.conformance.mirrored import Asked, Mirror
from tests.postgres import asked_database
from tests.saved_progress import KeptLines, code_digest

BEGINNINGS = ("tests/conformance/query_batches.py", "query/**/*.py", "query/**/*.tsv")
"""What answers are made of; parts of `query/` are imported by name."""

EXAMPLES_MAX = 5
"""Of each cause, in each share: the shortest."""


@dataclass(frozen=True, slots=True)
class Share:
    """Some thousand queries that are asked together.

    Args:
        name: Tells it from all others.
        group: What its queries are counted by.
    """

    name: str
    group: str
    ask: Callable[[Mirror], Iterable[Asked]]


@dataclass(slots=True)
class Tally:
    """How a group of queries was answered."""

    asked: int = 0
    causes: dict[str, int] = field(default_factory=dict)
    examples: dict[str, list[str]] = field(default_factory=dict)

    @property
    def right(self) -> int:
        return self.asked - sum(self.causes.values())

    def add(self, cause: str, count: int, examples: Iterable[str]) -> None:
        """Count so many that were answered in another way."""
        self.causes[cause] = self.causes.get(cause, 0) + count
        self.examples[cause] = sorted([*self.examples.get(cause, ()), *examples], key=len)[:EXAMPLES_MAX]


def arguments(about: str | None) -> argparse.ArgumentParser:
    """What all long runs are told."""
    parser = argparse.ArgumentParser(description=(about or "").partition("\n")[0])
    parser.add_argument("--server", metavar="CONNINFO", help="a database of which nothing is kept; without: its own")
    parser.add_argument("--keep", type=Path, help="note each share in this file, and go on from what is in it")
    return parser


def run(shares: Iterable[Share], told: argparse.Namespace, beginnings: tuple[str, ...]) -> dict[str, Tally]:
    """Ask what was not asked yet. Returns how all were answered, by group; how far it is, stderr says.

    Args:
        told: By the parser that `arguments` gave.
        beginnings: Of what is asked, for `code_digest`.
    """
    found: dict[str, Tally] = {}
    gc.freeze()
    gc.disable()  # to look for garbage among so many short trees is a tenth of the time: `_asked` does, now and then
    with KeptLines(told.keep, code_digest((*BEGINNINGS, *beginnings))) if told.keep else nullcontext() as kept:
        known = {line["share"]: line for line in kept.lines} if kept else {}
        with asked_database(told.server) as conninfo, closing(Mirror(conninfo)) as mirror:
            for share in shares:
                line = known.get(share.name)
                if line is None:
                    line = _asked(share, mirror)
                    if kept:
                        kept.add(line)
                tally = found.setdefault(share.group, Tally())
                tally.asked += line["asked"]
                for cause, (count, examples) in line["causes"].items():
                    tally.add(cause, count, examples)
    return found


def _asked(share: Share, mirror: Mirror) -> dict[str, Any]:
    """One share, as it is kept."""
    tally = Tally()
    for each in share.ask(mirror):
        tally.asked += 1
        if each.cause:
            tally.add(each.cause, 1, [each.query])
    gc.collect()
    print(f"{share.name}: {tally.right} of {tally.asked}", file=sys.stderr, flush=True)
    causes = {cause: (count, tally.examples[cause]) for cause, count in tally.causes.items()}
    return {"share": share.name, "asked": tally.asked, "causes": causes}


def show(found: dict[str, Tally]) -> None:
    """How many of each group are right, then by cause what was answered in another way."""
    together = Tally()
    for group, tally in sorted(found.items()):
        print(f"{group}: {tally.right} of {tally.asked}")
        together.asked += tally.asked
        for cause, count in tally.causes.items():
            together.add(cause, count, tally.examples[cause])
    print(f"together: {together.right} of {together.asked}")
    for cause, count in sorted(together.causes.items(), key=lambda item: -item[1]):
        print(f"{count:6} {cause}")
        for query in together.examples[cause]:
            print(f"           {' '.join(query.split())[:1000]}")
