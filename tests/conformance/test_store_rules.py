"""Transactions that break keys, or do not: the store refuses what PostgreSQL refuses, and has the same rows then."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import psycopg
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from query.catalog.definitions import ForeignKey, Key, Table
from query.errors import SqlError
from query.store.entries import TableChanges
from query.types import INT4, TEXT
from tests.postgres import Postgres
from tests.tiers import sized
from tests.unit.query.store.script import Script, packed, table_of

PAIRS = table_of(
    20000,
    "pairs",
    ("a", INT4),
    ("b", INT4),
    ("name", TEXT),
    keys=(Key(20001, "pairs_pkey", (1, 2), primary=True), Key(20002, "pairs_name_key", (3,), primary=False)),
)
TREE = table_of(
    20010,
    "tree",
    ("id", INT4),
    ("up", INT4),
    ("name", TEXT),
    keys=(Key(20011, "tree_pkey", (1,), primary=True),),
    foreign_keys=(ForeignKey(20012, "tree_up_fkey", (2,), 20010, (1,)),),
)
LINKS = table_of(
    20020,
    "links",
    ("x", INT4),
    ("y", INT4),
    ("name", TEXT),
    foreign_keys=(
        ForeignKey(20021, "links_pair_fkey", (1, 2), 20000, (1, 2), match="f"),
        ForeignKey(20022, "links_name_fkey", (3,), 20000, (3,)),
    ),
)
TABLES = (PAIRS, TREE, LINKS)
MADE = """
    CREATE TABLE pairs (row int, a int, b int, name text, PRIMARY KEY (a, b), UNIQUE (name));
    CREATE TABLE tree (row int, id int PRIMARY KEY, up int, name text,
        CONSTRAINT tree_up_fkey FOREIGN KEY (up) REFERENCES tree DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE links (row int, x int, y int, name text,
        CONSTRAINT links_pair_fkey FOREIGN KEY (x, y) REFERENCES pairs MATCH FULL DEFERRABLE INITIALLY DEFERRED,
        CONSTRAINT links_name_fkey FOREIGN KEY (name) REFERENCES pairs (name) DEFERRABLE INITIALLY DEFERRED);
"""

Row = tuple[Any, ...]
NUMBERS, NAMES = st.integers(0, 2), st.sampled_from(["ada", "grace", "barbara", None])
VALUES = {
    PAIRS.oid: st.tuples(NUMBERS, NUMBERS, NAMES),
    TREE.oid: st.tuples(NUMBERS, st.none() | NUMBERS, NAMES),
    LINKS.oid: st.tuples(st.none() | NUMBERS, st.none() | NUMBERS, NAMES),
}


class Both:
    """The store and PostgreSQL, with the same rows under the same numbers."""

    def __init__(self, folder: Path, judge: psycopg.Connection) -> None:
        self.script, self.judge = Script(folder), judge
        self.script.put(*TABLES)
        judge.execute("TRUNCATE pairs, tree, links")
        judge.commit()

    def rows(self, table: Table) -> dict[int, Row]:
        found = self.script.reader.execute(f"SELECT _id, c1, c2, c3 FROM t{table.oid} ORDER BY _id").fetchall()
        judged = self.judge.execute(f"SELECT row, {_listed(table)} FROM {table.name} ORDER BY row").fetchall()
        assert found == judged
        return {row[0]: row[1:] for row in found}

    def likely(self, table: Table) -> st.SearchStrategy[Row]:
        """Values for a row: often such that it refers to one that is there."""
        known = {TREE.oid: TREE, LINKS.oid: PAIRS}.get(table.oid)
        rows = list(self.rows(known).values()) if known else []
        if table is TREE:
            rows = [(number, up, None) for up, _, _ in rows for number in range(3)]
        return VALUES[table.oid] if not rows else st.sampled_from(rows) | VALUES[table.oid]

    def change(self, changes: Sequence[tuple[Table, list[int], dict[int, Row], list[Row]]]) -> None:
        """Delete, change and insert rows, in one transaction. What is changed there goes, and comes again."""
        entry = []
        judged: tuple[str, str, str] | None = None
        try:
            for table, deleted, updated, inserted in changes:
                before = self.rows(table)
                entry.append(self._entry(table, deleted, updated, inserted))
                self.judge.execute(f"DELETE FROM {table.name} WHERE row = ANY(%s)", ([*deleted, *updated],))
                first = max(before.keys() - set(deleted), default=0) + 1
                for number, row in [*updated.items(), *enumerate(inserted, first)]:
                    self.judge.execute(f"INSERT INTO {table.name} VALUES (%s, %s, %s, %s)", (number, *row))
            self.judge.commit()
        except psycopg.Error as error:
            self.judge.rollback()
            judged = error.sqlstate or "", error.diag.message_primary or "", error.diag.message_detail or ""
            entry += [self._entry(*change) for change in changes[len(entry) :]]
        try:
            self.script.commit(*entry)
            found = None
        except SqlError as error:
            found = error.sqlstate, error.what, error.detail
        if judged is not None and judged[0] == "23503":  # of several that are lost either may tell of another one
            assert found is not None and found[0] == "23503", (judged, found)
        else:
            assert found == judged

    def _entry(self, table: Table, deleted: list[int], updated: dict[int, Row], inserted: list[Row]) -> TableChanges:
        stamps = dict(self.script.reader.execute(f"SELECT _id, _stamp FROM t{table.oid}"))
        return TableChanges(
            table.oid,
            self.script.entry_of(table.oid),
            (1, 2, 3),
            packed(inserted),
            packed([(number, stamps[number], *row) for number, row in updated.items()]),
            packed([(number, stamps[number]) for number in deleted]),
        )

    def close(self) -> None:
        self.script.reader.close()
        self.script.store.close()


def _listed(table: Table) -> str:
    return ", ".join(column.name for column in table.columns)


@pytest.mark.nightly
def test_what_breaks_a_key_is_what_postgresql_says(postgres: Postgres) -> None:
    with psycopg.connect(postgres.conninfo()) as judge:
        judge.execute(MADE)

        @settings(max_examples=sized(50, full=150), deadline=None)
        @given(st.data())
        def compare(data: st.DataObject) -> None:
            with tempfile.TemporaryDirectory() as folder:
                both = Both(Path(folder) / "sql", judge)
                for _ in range(data.draw(st.integers(1, 12), label="transactions")):
                    changes = []
                    for place in data.draw(st.lists(st.integers(0, 2), min_size=1, unique=True), label="tables"):
                        table = TABLES[place]
                        numbers = st.sampled_from(sorted(both.rows(table)) or [0])
                        known = data.draw(st.lists(numbers, unique=True), label="rows") if both.rows(table) else []
                        cut = data.draw(st.integers(0, len(known)), label="deleted")
                        updated = {number: data.draw(both.likely(table)) for number in known[cut:]}
                        inserted = data.draw(st.lists(both.likely(table), max_size=2), label="inserted")
                        changes.append((table, known[:cut], updated, inserted))
                    both.change(changes)
                    for table in TABLES:
                        both.rows(table)
                both.close()

        compare()
