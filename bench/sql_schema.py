"""Claim: creating or dropping indexes and keys on a large table never blocks a concurrent write for a second.

Three daemons hold a table of `--count` thousand rows. One client inserts rows continuously, while another creates an
index, a unique index and a key, and drops an index. The first index counts as built when a query that needs it is fast
on every node.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Sequence

import psycopg

from bench.harness import Claim, Figure, Run, main
from bench.meshes import mesh, moment, scratch
from bench.samples import NotMeasuredError, percentile
from tests.e2e.cluster import Daemon

NODES = 3
ROWS_AT_ONCE = 50_000
QUICK = 0.2
"""Of the time that a query takes without the index."""

OTHERS = (
    "CREATE UNIQUE INDEX by_both ON numbers (name, id)",
    "ALTER TABLE numbers ADD UNIQUE (id, name)",
)
DROP = "DROP INDEX by_both"

LEAVING_S_PER_ROW = 30e-6
"""An index gives its pages back after DROP has answered, and no client sees when: one store takes a third of this."""

Client = psycopg.Connection[tuple[object, ...]]


def measure(run: Run) -> None:
    with scratch() as folder, mesh(folder, NODES) as ours:
        clients = [connect(node) for node in ours.nodes]
        writer = connect(ours.nodes[-1])
        clients[0].execute("CREATE TABLE numbers (id int PRIMARY KEY, name text)")
        rows = run.count * 1000
        for first in range(1, rows + 1, ROWS_AT_ONCE):
            last = min(first + ROWS_AT_ONCE - 1, rows)
            clients[0].execute(
                f"INSERT INTO numbers SELECT n, md5(n::text) FROM generate_series({first}, {last}) n"  # type: ignore[arg-type]  # numbers alone
            )
            run.note(f"{last} rows")
        without = [took(lambda client=client: find(client)) for client in clients]
        before = write_while(writer, rows, lambda: time.sleep(2))
        _tell(run, "before", before)
        last = rows + len(before)

        def find_soon() -> None:
            clients[0].execute("CREATE INDEX by_name ON numbers (name)")
            for client, slow in zip(clients, without, strict=True):
                moment("the index to be used", lambda: took(lambda: find(client)) < QUICK * slow, limit_s=600)  # noqa: B023  # at once

        def drop() -> None:
            clients[0].execute(DROP.encode())
            time.sleep(rows * LEAVING_S_PER_ROW)

        acts: dict[str, Callable[[], object]] = {"CREATE INDEX": find_soon}
        acts |= {text: lambda text=text: clients[0].execute(text.encode()) for text in OTHERS}  # type: ignore[misc]  # mypy knows no such default
        acts[DROP] = drop
        for text, act in acts.items():
            run.note(text)
            during = write_while(writer, last, act)
            last += len(during)
            _tell(run, text, during)


def _tell(run: Run, when: str, taken: Sequence[float]) -> None:
    basis = f"{len(taken)} writes in {sum(taken):.0f} s"
    target = None if when == "before" else 1000.0
    run.figure(Figure(f"{when}: the longest write", 1000 * max(taken), "ms", basis, target))
    run.figure(Figure(f"{when}: 99 % of the writes", 1000 * percentile(taken, 0.99), "ms", basis))


def connect(node: Daemon) -> Client:
    return psycopg.connect(node.run("db", "url").out.strip(), autocommit=True)


def find(client: Client) -> None:
    client.execute("SELECT id FROM numbers WHERE name = 'nobody'").fetchall()


def took(act: Callable[[], object]) -> float:
    began = time.monotonic()
    act()
    return time.monotonic() - began


def write_while(writer: Client, last: int, act: Callable[[], object]) -> list[float]:
    """How long each write took that began while something else was done."""
    taken: list[float] = []
    failed: list[Exception] = []

    def run() -> None:
        try:
            act()
        except (psycopg.Error, NotMeasuredError) as error:
            failed.append(error)

    other = threading.Thread(target=run)
    other.start()
    while other.is_alive():
        last += 1
        taken.append(took(lambda: writer.execute("INSERT INTO numbers VALUES (%s, 'new')", [last])))  # noqa: B023  # at once
    if failed:
        raise NotMeasuredError(str(failed[0]))
    return taken


CLAIM = Claim("sql_schema", __doc__ or "", measure, smoke=20, full=2000)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
