"""Generated sessions, of definitions and changes in and out of transactions, with PostgreSQL as their judge.

python -m tests.conformance.generated_sessions [--seed 1] [--count 100] [--postgres CONNINFO] [--worker HOW]
    [--sharding STRATEGY]

Each statement has to end alike in both: SQLSTATE, or tag and rows. All tables and views have to hold the same, for the
session and at a second node. A session that differs is cut down until nothing can be left out, and printed as a
script for psql; mended, it belongs into `session_scripts/`.
"""

from __future__ import annotations

import argparse
import re
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from weakref import WeakKeyDictionary

import psycopg
import pytest
import trio
from psycopg import Connection
from psycopg.pq import TransactionStatus
from psycopg.pq.abc import PGresult

from tests.conformance.generated_statements import COUNTED, ELSEWHERE, LOOK, Relation, Statements
from tests.conformance.served_sessions import USER, serving_twins
from tests.postgres import asked_database
from tests.unit.query.draining import STRATEGIES, shard_all
from tests.unit.query.in_process_worker import hand_over_all

STATEMENTS = 70
FAILURES_KEPT = {"23": 0.4, "21": 1.0, "22": 0.2, "2B": 0.3}
"""By the class of their SQLSTATE: with all of them few transactions would come to a COMMIT."""
OTHER_FAILURES_KEPT = 0.03
REFUSED_SHARE_MAX = 0.05

OF_A_ROW = ("21", "22", "23")
OF_ROWS = ("insert", "update", "delete", "select")
OPTIONS = "-c statement_timeout=60s"

RELATIONS = f"""
select relname, relkind = 'v', relpersistence = 't',
    exists (select from pg_attribute where attrelid = c.oid and attname = '{COUNTED}'),
    (select coalesce(json_object_agg(attname, format_type(atttypid, atttypmod) order by attnum), '{{}}')
        from pg_attribute where attrelid = c.oid and attnum > 0 and not attisdropped and attname <> '{COUNTED}'),
    array(select conname from pg_constraint where conrelid = c.oid order by 1),
    array(select to_json(array(select attname from pg_attribute where attrelid = c.oid and attnum = any (conkey)
        order by 1)) from pg_constraint where conrelid = c.oid and contype in ('p', 'u') order by conname),
    array(select replace(split_part(pg_get_indexdef(indexrelid), 'btree ', 2), ' DESC', '') from pg_index
        where indrelid = c.oid and indisunique order by 1)
from pg_class c where oid >= 16384 and relkind in ('r', 'v') and pg_table_is_visible(oid) order by 1
"""

_prepared: WeakKeyDictionary[Connection, set[bytes]] = WeakKeyDictionary()


@dataclass(frozen=True, slots=True)
class Answer:
    """How a statement has ended; the rows have no order."""

    sqlstate: str = ""
    tag: str = ""
    rows: Counter[tuple[bytes | None, ...]] = field(default_factory=Counter)
    message: str = field(default="", compare=False)

    def beside(self, other: Answer) -> str:
        """For people, with some rows that the other one has not."""
        return f"{self.sqlstate or self.tag} {self.message or list(self.rows - other.rows)[:3]}"[:200]


@dataclass(frozen=True, slots=True)
class Difference:
    """The first one of a session."""

    script: Sequence[str]  # up to there
    asked: str
    ours: Answer
    theirs: Answer

    def is_like(self, other: Difference) -> bool:
        return (self.ours.sqlstate, self.theirs.sqlstate) == (other.ours.sqlstate, other.theirs.sqlstate)

    def __str__(self) -> str:
        lines = [text if "\n" in text else f"{text};" for text in (*self.script[:-1], self.asked)]
        ends = f"-- here: {self.ours.beside(self.theirs)}", f"-- PostgreSQL: {self.theirs.beside(self.ours)}"
        return "\n".join((*lines, *ends))


def answer(connection: Connection, text: str) -> Answer:
    """The rows of a COPY follow it in lines of their own."""
    statement, _, lines = text.partition("\n")
    cursor = connection.cursor()
    try:
        if lines:
            with cursor.copy(statement.encode()) as copy:
                copy.write(lines.removesuffix("\\."))
            return Answer(tag=f"COPY {cursor.rowcount}")
        is_prepared = len(text) % 2 and text.startswith(OF_ROWS) and not text.startswith("select *")
        found = _as_prepared(connection, text) if is_prepared else connection.pgconn.exec_(text.encode())
        if found.error_message:
            raise psycopg.errors.error_from_result(found)
    except psycopg.Error as error:
        return Answer(error.sqlstate or "08006", message=error.diag.message_primary or str(error))
    if connection.info.user != USER and re.search("create| rename to", text):
        connection.execute("discard plans")  # else PostgreSQL's go on reading a table that a temporary one hides
    rows = (tuple(found.get_value(row, column) for column in range(found.nfields)) for row in range(found.ntuples))
    return Answer(tag=(found.command_status or b"").decode(), rows=Counter(rows))


def _as_prepared(connection: Connection, text: str) -> PGresult:
    """By the extended protocol, which has shortcuts for what comes again."""
    known, name = _prepared.setdefault(connection, set()), str(hash(text)).encode()
    if name not in known and (found := connection.pgconn.prepare(name, text.encode())).error_message:
        return found
    known.add(name)
    return connection.pgconn.exec_prepared(name, [])


def _relations(judge: Connection) -> list[Relation]:
    return [Relation(*row) for row in judge.execute(RELATIONS, prepare=True)]


def _is_open(text: str, theirs: Answer) -> bool:
    """Whether PostgreSQL refuses it for the way in which it works (docs/reference/sql-compatibility.md):
    it looks at keys row by row, and keeps what is deferred as events of the table."""
    passes_keys_on = re.search(r"^execute|\bupdate \w+ set (.*, )?\w = (\w::|\w \+|\d+ -)", text)
    return "pending trigger events" in theirs.message or (theirs.sqlstate == "23505" and bool(passes_keys_on))


def _is_looked_at_again(script: Sequence[str], ours: Answer, theirs: Answer) -> bool:
    """PostgreSQL looks at a reference that is NOT VALID if a transaction writes its row for the second time."""
    named = re.match(r'insert or update on .* "\w_(\w+)_fkey', theirs.message)
    if not named or ours.sqlstate or re.match(r"copy|alter|insert(?!.*do update)", script[-1]):
        return False
    return any(f"foreign key ({named[1].replace('_', ', ')})" in text and "not valid" in text for text in script)


def _is_refused(ours: Answer) -> bool:
    """By name. PostgreSQL refuses a deferrable arbiter as well, but no sooner than a row comes to it."""
    return (ours.sqlstate == "0A000" and not ours.message.startswith("this statement")) or "as arbiters" in ours.message


def _has_several_faults(text: str, ours: Answer, theirs: Answer) -> bool:
    """Both refuse it, and which row, rule or action each comes to first is left open."""
    if ours.sqlstate.startswith(OF_A_ROW) and theirs.sqlstate.startswith(OF_A_ROW):
        return True
    if ours.sqlstate == "25P01" and text.startswith("declare") and theirs.sqlstate.startswith("42"):
        return True
    has_actions = re.search(r"alter table .*, (add|alter|drop|validate) ", text)
    return bool(theirs.sqlstate == "55006" or (has_actions and theirs.sqlstate)) and ours.sqlstate.startswith(
        ("2", "42", "55")
    )


@contextmanager
def _emptied(conninfo: str) -> Iterator[Connection]:
    with psycopg.connect(conninfo, autocommit=True, options=OPTIONS) as judge:
        judge.execute("drop schema public cascade; create schema public; set plan_cache_mode = force_generic_plan")
        yield judge
        judge.execute("rollback; close all; discard temp")  # else beside the next one, which may wait for it


def generate(conninfo: str, seed: int, *, are_keyed: bool = False) -> list[str]:
    """The session of a seed. PostgreSQL tries each statement, and says what tables there are behind it."""
    random, script = Random(seed), list[str]()
    statements, relations = Statements(random, are_keyed=are_keyed), list[Relation]()
    with _emptied(conninfo) as judge:
        while len(script) < STATEMENTS:
            status = judge.info.transaction_status
            if status == TransactionStatus.INERROR:
                text = random.choice(("rollback to p", "rollback to q") * 2 + ("rollback", "commit"))
            elif random.random() < 0.15 and (earlier := [each for each in script[-15:] if each.startswith(OF_ROWS)]):
                text = random.choice(earlier)
            else:
                text = statements.next(relations, is_in_block=status == TransactionStatus.INTRANS)
            is_tried = status == TransactionStatus.INTRANS and text != "commit"
            if is_tried:
                answer(judge, "savepoint tried")
            found = answer(judge, text)
            chance = 0 if _is_open(text, found) else FAILURES_KEPT.get(found.sqlstate[:2], OTHER_FAILURES_KEPT)
            if found.sqlstate and text != "commit" and random.random() >= chance:
                if is_tried:
                    answer(judge, "rollback to tried")
                continue
            if found.sqlstate and is_tried and random.random() < 0.7:
                answer(judge, "rollback to tried")
                script += ["savepoint r", text, "rollback to r"]
                continue
            script += [text, ELSEWHERE + LOOK] if text == "commit" else [text]
            may_define = text == "commit" or found.tag.startswith(("ALTER", "DROP", "ROLLBACK")) or "create" in text
            if may_define and judge.info.transaction_status != TransactionStatus.INERROR:
                relations = _relations(judge)
    return [*script, "commit", LOOK, ELSEWHERE + LOOK]


def _asked(judge: Connection, line: str) -> Iterator[str]:
    """What a line of a script stands for. The second node is silent within a block: PostgreSQL is one session."""
    where, status = ELSEWHERE * line.startswith(ELSEWHERE), judge.info.transaction_status
    if where and status != TransactionStatus.IDLE:
        return
    if not line.endswith(LOOK):
        yield line
    elif status != TransactionStatus.INERROR:
        for each in _relations(judge):
            if not (where and each.is_temporary):
                yield f"{where}select {', '.join(each.columns) if each.is_counted else '*'} from {each.name}"
                if each.is_counted:
                    yield f"{where}select count(distinct {COUNTED}) from {each.name}"


def _compare(conninfo: str, nodes: Sequence[str], script: Sequence[str], counts: Counter[str]) -> Difference | None:
    with (
        _emptied(conninfo) as judge,
        psycopg.connect(nodes[0], autocommit=True, options=OPTIONS) as first,
        psycopg.connect(nodes[1], autocommit=True, options=OPTIONS) as second,
    ):
        try:
            for count, line in enumerate(script, 1):
                for text in _asked(judge, line):
                    ours = answer(second if text.startswith(ELSEWHERE) else first, text)
                    if _is_refused(ours):
                        counts[f"refused: {ours.message}"] += 1
                        answer(judge, "select 1 / 0")  # its transaction fails as well
                        if first.info.transaction_status == TransactionStatus.IDLE:  # at COMMIT
                            answer(judge, "rollback")
                    elif ours == (theirs := answer(judge, text)):
                        counts["equal"] += 1
                    elif _has_several_faults(text, ours, theirs):
                        counts["both refuse it, for different faults"] += 1
                    elif _is_open(text, theirs) or _is_looked_at_again(script[:count], ours, theirs):
                        counts["only PostgreSQL refuses it, as documented; the session ends"] += 1
                        return None
                    else:
                        return Difference(script[:count], text, ours, theirs)
        finally:
            first.close()
    return None


def compare(conninfo: str, script: Sequence[str], counts: Counter[str]) -> Difference | None:
    """Carry it out in both, from empty databases; `counts` is told how the statements have ended."""

    async def served(folder: Path) -> Difference | None:
        async with serving_twins(folder) as nodes:
            return await trio.to_thread.run_sync(_compare, conninfo, nodes, script, counts)

    with TemporaryDirectory(prefix="fc-") as folder:
        return trio.run(served, Path(folder))


def shrink(found: Difference, differs: Callable[[Sequence[str]], Difference | None]) -> Difference:
    """The like difference, by a script of which no statement can be left out."""
    size = len(found.script)
    while True:
        size, before = max(1, min(size, len(found.script)) // 3), found
        end = len(found.script) - 1
        while end > 0:
            start = max(0, end - size)
            shorter = differs([*found.script[:start], *found.script[end:]])
            if shorter is not None and shorter.is_like(found):
                found = shorter
            end = min(start, len(found.script) - 1)
        if size == 1 and found is before:
            return found


def search(server: str, seeds: Sequence[int], counts: Counter[str], *, are_keyed: bool = False) -> Iterator[str]:
    """The shortest script of each seed that differs. PostgreSQL has a database for it meanwhile."""
    with psycopg.connect(server, autocommit=True) as connection:
        connection.execute("create database sessions")
        conninfo = psycopg.conninfo.make_conninfo(server, dbname="sessions")
        try:
            for seed in seeds:
                if found := compare(conninfo, generate(conninfo, seed, are_keyed=are_keyed), counts):
                    yield f"-- seed {seed}\n{shrink(found, lambda script: compare(conninfo, script, Counter()))}\n"
        finally:
            connection.execute("drop database sessions with (force)")


def refused_share(counts: Counter[str]) -> float:
    """Of all statements."""
    return sum(count for end, count in counts.items() if end.startswith("refused")) / counts.total()


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seed", type=int, default=1, help="the first")
    parser.add_argument("--count", type=int, default=100, help="of sessions")
    parser.add_argument("--postgres", help="a server that is running; else one is started")
    parser.add_argument("--worker", choices=("holds", "to-and-fro"), help="it executes all that may leave")
    parser.add_argument("--sharding", choices=STRATEGIES, help="shard the tables, and drain them at random")
    told = parser.parse_args()
    counts, sharded, wrong = Counter[str](), Counter[str](), 0
    with asked_database(told.postgres) as server, pytest.MonkeyPatch.context() as monkeypatch:
        if told.worker:
            hand_over_all(monkeypatch, to_and_fro=told.worker == "to-and-fro")
        if told.sharding:
            sharded = shard_all(monkeypatch, told.sharding, told.seed)
        for script in search(server, range(told.seed, told.seed + told.count), counts, are_keyed=bool(told.sharding)):
            print(script, flush=True)
            wrong += 1
    for end, count in (*counts.most_common(), *sharded.items()):
        print(f"{count:8} {end}")
    print(f"{told.count} sessions, {wrong} WRONG")
    return int(wrong > 0 or refused_share(counts) > REFUSED_SHARE_MAX)


if __name__ == "__main__":
    sys.exit(main())
