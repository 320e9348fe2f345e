"""PostgreSQL's own regression files, every statement of them: sent by libpq to a real server and to ours.

    python -m tests.conformance.regression_statements [--cause PART] [--write] [FILE …]

Nothing is left out, and nobody helps ours: after a table that it has refused, all that needs the table is wrong.
`regression` asks the queries alone, with the real server's tables, and so tells more of them.
"""

from __future__ import annotations

import argparse
import gzip
import json
import multiprocessing
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import psycopg
import trio
from psycopg.pq import ExecStatus

from query.errors import SqlError
from query.parse import tree
from query.parse.statement import parse, split
from tests.conformance import counts as counting
from tests.conformance.mirrored import Answer, Asked, answer_of, sorted_by
from tests.conformance.regression import DATA, SETTINGS, code_of
from tests.conformance.served_sessions import serving_sessions
from tests.postgres import Postgres, started

COUNTED = (
    *("select", "insert", "update", "join", "union", "aggregates", "window", "with", "subselect", "case", "numeric"),
    *("int8", "text", "strings", "date", "json"),
)
"""The files of whose statements `RIGHT_SHARE_MIN` have to be right, all of them together."""

RIGHT_SHARE_MIN = 0.6

START_S = 60.0

UNPREPARED = "the real server lacks something for it, too"
"""It fails otherwise than when the file was recorded: two who do not know a table do not count as one right answer."""


@dataclass(frozen=True, slots=True)
class Heard:
    """What a client has of one message."""

    answer: Answer = field(default_factory=Answer)  # to its last statement; what is copied out are rows of one column
    tags: tuple[bytes | None, ...] = ()
    transaction: int = 0


class Client:
    """One session, of either server."""

    def __init__(self, conninfo: str) -> None:
        self._connection = psycopg.connect(conninfo, autocommit=True)

    def close(self) -> None:
        """It ends."""
        self._connection.close()

    def ask(self, text: str, copied: str = "") -> Heard:
        """A simple query.

        Args:
            copied: What COPY … FROM STDIN is given.
        """
        connection = self._connection.pgconn
        connection.nonblocking = 0
        connection.send_query(text.encode())
        answer, tags = Answer(), []
        lines: list[tuple[str]] = []
        while (result := connection.get_result()) is not None:
            if result.status == ExecStatus.COPY_IN:
                connection.put_copy_data(copied.encode())
                connection.put_copy_end()
            elif result.status == ExecStatus.COPY_OUT:
                while (piece := connection.get_copy_data(0))[0] > 0:
                    lines.append((bytes(piece[1]).decode(),))
            else:
                answer = answer_of(result)
                tags.append(result.command_status)
        if lines and not answer.sqlstate:
            answer = Answer(rows=tuple(lines))
        return Heard(answer, tuple(tags), connection.transaction_status)

    def prepare(self, statements: str) -> None:
        """The tables that most files need; those that these statements name have their rows."""
        asked = [(text, "") for text in split((DATA / "setup/tables.sql").read_text())]
        for path in sorted((DATA / "setup").glob("*.copy.gz")):
            if (table := path.name.partition(".")[0]) in statements.lower():
                asked.append((f"copy {table} from stdin", gzip.decompress(path.read_bytes()).decode()))
        for text, copied in (*asked, (f"analyze; {SETTINGS}; set statement_timeout = '10s'", "")):
            answer = self.ask(text, copied).answer
            assert not answer.sqlstate, (text, answer)


def compare(server: Postgres, name: str) -> list[Asked]:
    """The statements of one file, in two new databases."""
    with psycopg.connect(server.conninfo(), autocommit=True) as connection:
        connection.execute("drop database if exists regression with (force)")
        connection.execute("create database regression")
    steps, its = list(_steps(name)), server.conninfo("regression")
    with _our_server() as conninfo, closing(Client(conninfo)) as ours, closing(Client(its)) as real:
        for client in (ours, real):
            client.prepare(" ".join(step["sql"] for step in steps))
        return [_asked(step, ours, real) for step in steps]


@contextmanager
def _our_server() -> Iterator[str]:
    """In a process of its own: libpq keeps Python's lock while it waits."""
    processes = multiprocessing.get_context("spawn")
    heard, told = processes.Pipe(duplex=False)
    with TemporaryDirectory(prefix="regression-") as folder, heard, told:
        process = processes.Process(target=_serve, args=(Path(folder), told), daemon=True)
        process.start()
        try:
            assert heard.poll(START_S), "our server did not begin"
            yield heard.recv()
        finally:
            process.kill()
            process.join()


def _serve(folder: Path, told: Connection) -> None:
    async def serve() -> None:
        async with serving_sessions(folder) as conninfo:
            told.send(conninfo)
            await trio.sleep_forever()

    trio.run(serve)


def _steps(name: str) -> Iterator[Mapping[str, Any]]:
    """Without psql's own commands."""
    with gzip.open(DATA / "steps" / f"{name}.jsonl.gz", "rt", encoding="utf-8") as lines:
        yield from (step for step in map(json.loads, lines) if step.get("sql"))


def _asked(step: Mapping[str, Any], ours: Client, real: Client) -> Asked:
    text, copied = step["sql"], step.get("copy_in") or ""
    heard, right = ours.ask(text, copied), real.ask(text, copied)
    recorded = step["results"][-1].get("sqlstate", "") if step["results"] else ""
    if right.answer.sqlstate != recorded:
        return Asked(text, UNPREPARED)
    cause = heard.answer.difference(right.answer, sorted_by=_order(text, right.answer.names))
    if cause.startswith("other") and code_of(text).startswith("explain"):
        return Asked(text, "a plan of its own")
    if not cause and (heard.tags, heard.transaction) != (right.tags, right.transaction):
        return Asked(text, "another tag, or state of the transaction")
    return Asked(text, cause)


def _order(text: str, names: Sequence[str]) -> tuple[int, ...] | None:
    try:
        written = parse(text)
    except SqlError:
        return None
    return sorted_by(written, names) if isinstance(written, tree.Query) else None


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("names", nargs="*")
    parser.add_argument("--cause", help="show the statements with this in their cause")
    parser.add_argument("--write", action="store_true", help="keep the counts (tests/conformance/query_counts.tsv)")
    told = parser.parse_intermixed_args()
    counts: dict[str, counting.Count] = {}
    with started() as server:
        for name in told.names or sorted(path.name.partition(".")[0] for path in (DATA / "steps").iterdir()):
            asked = compare(server, name)
            counts[name] = sum(not each.cause for each in asked), len(asked)
            print(f"{name}: {counts[name][0]} of {len(asked)}", flush=True)
            for each in asked if told.cause is not None else ():
                if each.cause and told.cause in each.cause:
                    print(f"    {each.cause}\n        {' '.join(each.query.split())[:400]}")
    known = counting.known()
    if worse := [name for name, (right, _) in counts.items() if right < known.get(f"statements/{name}", (0, 0))[0]]:
        print(f"worse than before: {' '.join(worse)}")
    if told.write:
        counting.write({f"statements/{name}": count for name, count in counts.items()})
    print(f"together: {sum(right for right, _ in counts.values())} of {sum(count for _, count in counts.values())}")
    if not counts.keys() >= set(COUNTED):
        return int(bool(worse))
    right, count = (sum(counts[name][place] for name in COUNTED) for place in (0, 1))
    print(f"{' '.join(COUNTED)}: {right} of {count}, {right / count:.1%}; {RIGHT_SHARE_MIN:.0%} are wanted")
    return int(bool(worse) or right < RIGHT_SHARE_MIN * count)


if __name__ == "__main__":
    sys.exit(main())
