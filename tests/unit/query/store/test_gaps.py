"""The SQL tables of a survivor that goes on without the file that it wanted."""

from __future__ import annotations

import struct
from pathlib import Path

from consensus.fsm.sqlite_part import SqlitePart
from consensus.ledger.ledger_entries import Done, Refused
from consensus.replica.epochs import opening_term
from query.store.entries import SQL, Commit, Reserve, Stage
from query.store.tables import StoreTables, open_store
from tests.unit.consensus.test_sqlite_part import at

OPENING = opening_term(2)
NEXT = SQL.encode(Reserve(0, 1))
TRANSACTION = b"t" * 16


def started(folder: Path, *terms: int) -> SqlitePart[StoreTables]:
    part = open_store(folder, bytes(32))
    part.restore(struct.pack(">QQ", 20, 1))
    part.restore_gap(terms)
    return part


def recovered(folder: Path) -> Done:
    """Returns what `NEXT` is to be answered with."""
    part = open_store(folder, bytes(32))
    last = part.run(NEXT, at(10))
    assert isinstance(last, Done)
    assert part.run(SQL.encode(Stage(TRANSACTION, 0, ())), at(11)) == Done("")
    part.close_file()
    part = started(folder, 1)
    part.accept_data_loss(OPENING)
    assert isinstance(part.run(NEXT, at(21)), Refused)
    part.close_file()
    number = int(last.detail.split()[0]) + 1
    return Done(f"{number} {number}")


def test_the_rest_of_the_old_epoch_has_no_effect_at_any_start(tmp_path: Path) -> None:
    expected = recovered(tmp_path)
    for _ in range(2):
        part = started(tmp_path, 1, OPENING)
        assert part.required_entry is None
        assert all(isinstance(part.run(NEXT, at(index)), Refused) for index in (21, 22))
        assert part.run(NEXT, at(25, OPENING + 1)) == expected
        assert isinstance(part.run(SQL.encode(Commit((), (), staged=TRANSACTION)), at(26, OPENING + 1)), Refused)
        assert not part.is_ahead(26)
        part.close_file()


def test_an_epoch_that_never_reached_the_log_gives_up_nothing(tmp_path: Path) -> None:
    expected = recovered(tmp_path)
    part = started(tmp_path, 1)
    assert (part.required_entry, part.gap_term) == ((20, 1), 0)
    part.accept_data_loss(opening_term(3))
    assert part.run(NEXT, at(25, opening_term(3) + 1)) == expected
