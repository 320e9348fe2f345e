"""What somebody has taken of a sequence is his alone, and its end is told as PostgreSQL tells it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from query.catalog.definitions import Sequence
from query.errors import SqlError
from query.store.entries import SQL, Commit, Reserve, ReservingCommit, SetSequence, TableChanges
from query.types import INT8
from tests.unit.query.store.script import Script, words

UP = Sequence(20000, 2200, "up", 10, INT8, 1, 1, 1, 5)
DOWN = Sequence(20001, 2200, "down", 10, INT8, -1, -2, -6, -1, cycles=True)
LAST = Sequence(20002, 2200, "last", 10, INT8, 2**63 - 2, 1, 1, 2**63 - 1)


@pytest.fixture
def script(tmp_path: Path) -> Iterator[Script]:
    script = Script(tmp_path)
    script.put(UP, DOWN, LAST)
    yield script
    script.reader.close()
    script.store.close()


def take(script: Script, sequence: int, count: int) -> str:
    return script.store.apply(SQL.encode(Reserve(sequence, count)))


def test_nobody_is_given_what_another_has(script: Script) -> None:
    assert [take(script, UP.oid, count) for count in (1, 2, 9)] == ["1 1", "2 3", "4 5"]
    assert [take(script, 0, count) for count in (3, 1)] == ["16384 16386", "16387 16387"]
    assert take(script, LAST.oid, 5) == f"{2**63 - 2} {2**63 - 1}"


def test_a_sequence_ends_unless_it_cycles(script: Script) -> None:
    take(script, UP.oid, 5)
    with pytest.raises(SqlError) as error:
        take(script, UP.oid, 1)
    assert words(error.value) == ("2200H", 'nextval: reached maximum value of sequence "up" (5)', "")
    assert [take(script, DOWN.oid, 2) for _ in range(3)] == ["-1 -3", "-5 -5", "-1 -3"]


def test_setval_says_whether_its_value_was_taken(script: Script) -> None:
    script.store.apply(SQL.encode(SetSequence(UP.oid, 3, is_called=True)))
    assert take(script, UP.oid, 1) == "4 4"
    script.store.apply(SQL.encode(SetSequence(UP.oid, 3, is_called=False)))
    assert take(script, UP.oid, 1) == "3 3"
    with pytest.raises(SqlError) as error:
        script.store.apply(SQL.encode(SetSequence(UP.oid, 6, is_called=True)))
    assert words(error.value) == ("22003", 'setval: value 6 is out of bounds for sequence "up" (1..5)', "")


def test_what_was_taken_is_gone_whatever_becomes_of_the_definition(script: Script) -> None:
    take(script, UP.oid, 2)
    script.put(Sequence(20000, 2200, "up", 10, INT8, 1, 10, 1, 50))
    assert take(script, UP.oid, 2) == "12 22"


@pytest.mark.parametrize(("sequence", "count"), [(20000, 0), (20000, -1), (20000, 1 << 40), (20009, 1)])
def test_nobody_takes_what_there_is_not(script: Script, sequence: int, count: int) -> None:
    with pytest.raises(SqlError):
        take(script, sequence, count)
    assert take(script, UP.oid, 1) == "1 1"


@pytest.mark.parametrize("rows", [b"", b"\x01", b"\x91\x90", b"\x91\x91\xc0", b"\x91\x80"])
def test_rows_that_cannot_be_corrected_are_refused(script: Script, rows: bytes) -> None:
    script.store.part._tables._on_malformed = lambda error: None
    commit = SQL.encode(Commit((), (TableChanges(30000, 1, (1,), inserted=rows),)))
    with pytest.raises(SqlError, match="invalid change"):
        script.store.apply(SQL.encode(ReservingCommit(UP.oid, 1, 0, 4, commit, column=1, highest=9)))
