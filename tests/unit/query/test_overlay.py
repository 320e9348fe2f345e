"""What a transaction has changed, as its own statements see it and as the store is told: whoever looks, and when."""

from __future__ import annotations

import random
from dataclasses import replace
from pathlib import Path

import apsw
import pytest

from query.catalog.catalog import Catalog
from query.catalog.definitions import CATALOG, Column, Key, Object, Table
from query.context import interrupts
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.uncommitted.overlay import IN_VAIN_MAX, Overlay
from query.store.entries import SQL, Commit, ObjectChange, TableChanges
from query.types import INT4, TEXT, Value
from tests.standalone_store import StandaloneStore

COLUMNS = Column(1, "id", INT4), Column(2, "name", TEXT)
TABLE = Table(20000, 2200, "t", 10, COLUMNS, (Key(20001, "t_pkey", (1,), True),))
ROWS = {number: (number, f"row {number}") for number in range(1, 6)}

Values = tuple[Value, ...]


class World:
    """A table with five rows, and what is expected of a transaction on it."""

    def __init__(self, folder: Path) -> None:
        store = StandaloneStore(folder)
        store.apply(SQL.encode(Commit((ObjectChange(TABLE.oid, 0, CATALOG.encode(TABLE)),), ())))
        packed = b"\x95" + b"".join(b"\x92%c\xa5%b" % (number, name.encode()) for number, name in ROWS.values())
        store.apply(SQL.encode(Commit((), (TableChanges(TABLE.oid, 2, (1, 2), inserted=packed),))))
        self.sqlite = store.connect()
        self.overlay = Overlay(self.sqlite)
        self.catalog = Catalog({TABLE.oid: (2, TABLE)}, 2)
        self.overlay.follow(self.catalog)
        self.rows: dict[int, Values] = dict(ROWS)

    def write(self, number: int, values: Values | None) -> None:
        self.overlay.write(TABLE, TABLE, [ChangedRow(number, 3 if number > 0 else 0, values)], frozenset({2}))
        self.rows.pop(number, None)
        if values is not None:
            self.rows[number] = values

    def seen(self) -> dict[object, Values]:
        text = f"SELECT _id, c1, c2 FROM t{TABLE.oid}"
        self.overlay.see(text)
        return {number: tuple(values) for number, *values in self.sqlite.execute(text)}

    def told(self) -> dict[int, Values]:
        """The table as it will be when the store has taken the changes; new rows have no number there."""
        rows = dict(ROWS)
        for changes in self.overlay.changes(self.catalog):
            for number, _ in changes.deleted:
                del rows[int(str(number))]
            for number, _, *values in changes.updated:
                old = dict(zip((1, 2), rows[int(str(number))], strict=True)) | dict(
                    zip(changes.columns, values, strict=True)
                )
                rows[int(str(number))] = (old[1], old[2])
            rows |= {-place: tuple(values) for place, values in enumerate(changes.inserted, 1)}
        return rows


@pytest.mark.parametrize("seed", range(40))
def test_a_transaction_sees_and_tells_what_it_has_changed_whenever_it_looks(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    world = World(tmp_path)
    for _ in range(6):
        savepoints: list[tuple[int, dict[int, Values]]] = []
        for step in range(rng.randrange(12)):
            match rng.choice(["new", "change", "change", "delete", "save", "back", "look"]):
                case "new":
                    world.write(world.overlay.new_row(), (100 + step, "new"))
                case "change" if world.rows:
                    number = rng.choice(list(world.rows))
                    world.write(number, (world.rows[number][0], f"changed {step}"))
                case "delete" if world.rows:
                    world.write(rng.choice(list(world.rows)), None)
                case "save":
                    savepoints.append((world.overlay.version, dict(world.rows)))
                case "back" if savepoints:
                    version, rows = savepoints[-1]
                    world.overlay.undo(version)
                    world.rows = dict(rows)
                case "look":
                    assert world.seen() == world.rows
        assert sorted(world.told().values(), key=str) == sorted(world.rows.values(), key=str)
        world.overlay.clear({}, 0)
        world.rows = dict(ROWS)
        assert world.seen() == ROWS


def temporary(world: World) -> set[object]:
    both = "SELECT * FROM temp.sqlite_schema UNION ALL SELECT * FROM main.sqlite_schema"
    return {name for (name,) in world.sqlite.execute(f"SELECT name FROM ({both}) WHERE type <> 'index'")}


def test_what_nobody_looks_at_needs_no_temporary_table(tmp_path: Path) -> None:
    world = World(tmp_path)
    world.write(1, (1, "changed"))
    assert world.told()[1] == (1, "changed")
    assert not temporary(world)


def test_the_temporary_table_stays_for_the_next_transaction_until_it_was_read_in_vain(tmp_path: Path) -> None:
    world = World(tmp_path)
    world.write(1, (1, "changed"))
    world.seen()
    world.overlay.clear({}, 0)
    assert temporary(world)
    for _ in range(IN_VAIN_MAX + 1):
        assert world.seen() == ROWS
    assert not temporary(world)


def test_the_temporary_table_goes_when_the_table_is_another_one(tmp_path: Path) -> None:
    world = World(tmp_path)
    world.write(1, (1, "changed"))
    world.seen()
    world.overlay.clear({}, 0)
    wider: Object = replace(TABLE, columns=(*TABLE.columns, Column(3, "more", TEXT)))
    world.overlay.follow(Catalog({TABLE.oid: (5, wider)}, 5))
    assert not temporary(world)


def test_a_statement_that_is_ended_takes_neither_the_snapshot_with_it_nor_earlier_rows(tmp_path: Path) -> None:
    world = World(tmp_path)
    interrupts.watch(world.sqlite)
    overlay = world.overlay
    world.sqlite.execute("BEGIN")
    world.write(1, (1, "changed"))
    world.seen()
    version, rows = overlay.version, [ChangedRow(overlay.new_row(), 0, (each, "")) for each in range(10, 2000)]
    with pytest.raises(apsw.InterruptError):
        interrupts.run_until(interrupts.Deadline(0), lambda: overlay.write(TABLE, TABLE, rows))
    interrupts.run_until(interrupts.Deadline(0), lambda: overlay.undo(version))
    assert world.sqlite.in_transaction
    assert world.seen() == world.told() == world.rows
