"""Indexes on a function of ours: they can be copied, and tables from before them stay as they were."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import msgpack

from consensus.fsm.sqlite_state import SqliteState
from query.catalog.definitions import CATALOG, Column, Key, Table
from query.store.equal_values import canonical
from query.store.physical import create_table, indexes_of
from query.store.tables import STORE_TABLES
from query.types import JSONB
from tests.standalone_store import KEY

TABLE = Table(20000, 2200, "t", 10, (Column(1, "j", JSONB),), (Key(20001, "t_pkey", (1,), True),))


def test_zeros_go_behind_the_point_and_not_within_strings() -> None:
    assert canonical(JSONB, r'[10.0, 1.50, 100, "1.0", "\"1.0\\", 0.00]') == r'[10, 1.5, 100, "1.0", "\"1.0\\", 0]'


def test_another_node_can_be_given_a_copy(tmp_path: Path) -> None:
    for name in "ab":
        (tmp_path / name).mkdir()
    here, there = (SqliteState(tmp_path / name, KEY, STORE_TABLES) for name in "ab")
    for statement in (create_table(TABLE), *indexes_of(TABLE).values(), "INSERT INTO t20000 VALUES (1, 1, '1.0')"):
        here.connection.execute(statement)
    with closing(here.view().copy()) as copy, closing(there.receive()) as received:
        received.write(copy.read(0, copy.size_bytes))
        assert there.prepare(received).applied == copy.head.applied
    here.close_file()


def test_a_table_of_the_first_version_has_the_indexes_that_it_had() -> None:
    column, key = [1, "j", JSONB, -1, False, "", "", "", False, "", False], [20001, "k", [1], True, False, False, ""]
    old = CATALOG.decode(
        msgpack.packb(["catalog.table", 1, [20000, 2200, "t", 10, [column], [key], [], [], [], ""]]), Table
    )
    assert indexes_of(old) == {"k20001": "CREATE UNIQUE INDEX k20001 ON t20000 (c1)"}
