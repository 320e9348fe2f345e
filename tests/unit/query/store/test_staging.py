"""A transaction that is too large for one entry is seen when its commit is applied, whole, or never."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from query.catalog.definitions import Key
from query.errors import SqlError
from query.execution.commit import chunks as pieces
from query.execution.commit.chunks import ChangedRows, in_pieces
from query.store import staging
from query.store.staging import KEPT_MS
from query.types import INT4
from tests.unit.query.store.script import Script, table_of

NUMBERS = table_of(20000, "numbers", ("n", INT4), keys=(Key(20001, "numbers_pkey", (1,), primary=True),))
ONE, OTHER = b"1" * 16, b"2" * 16


@pytest.fixture
def script(tmp_path: Path) -> Iterator[Script]:
    script = Script(tmp_path)
    script.put(NUMBERS)
    yield script
    script.reader.close()
    script.store.close()


def left(script: Script) -> tuple[int, int]:
    """How many pieces there are, and how many bytes they are said to have."""
    ((pieces, said, real),) = script.reader.execute(
        "SELECT count(*), (SELECT size FROM staged_bytes), coalesce(sum(length(piece)), 0) FROM staged"
    )
    assert said == real
    return pieces, said


def test_pieces_are_seen_with_their_commit(script: Script) -> None:
    script.stage(ONE, 0, script.insert(NUMBERS, (1,), (2,)))
    script.stage(OTHER, 0, script.insert(NUMBERS, (9,)))
    script.stage(ONE, 1, script.insert(NUMBERS, (3,)))
    assert script.rows(NUMBERS) == []
    script.commit(script.insert(NUMBERS, (4,)), staged=ONE)
    assert script.rows(NUMBERS) == [(1,), (2,), (3,), (4,)]
    assert left(script)[0] == 1


def test_a_piece_that_breaks_a_rule_undoes_all(script: Script) -> None:
    script.commit(script.insert(NUMBERS, (3,)))
    script.stage(ONE, 0, script.insert(NUMBERS, (1,), (2,)))
    script.stage(ONE, 1, script.insert(NUMBERS, (3,)))
    with pytest.raises(SqlError, match="numbers_pkey"):
        script.commit(staged=ONE)
    assert script.rows(NUMBERS) == [(3,)]
    assert left(script) == (0, 0), "it will be computed anew"


def test_pieces_that_nobody_commits_are_thrown_away(script: Script) -> None:
    script.stage(ONE, 0, script.insert(NUMBERS, (1,)), time_ms=0)
    script.stage(OTHER, 0, script.insert(NUMBERS, (2,)), time_ms=KEPT_MS)
    script.stage(OTHER, 1, script.insert(NUMBERS, (3,)), time_ms=KEPT_MS + 1)
    assert left(script)[0] == 2
    for late in (lambda: script.commit(staged=ONE), lambda: script.stage(ONE, 1, script.insert(NUMBERS, (4,)))):
        with pytest.raises(SqlError) as error:
            late()
        assert error.value.sqlstate == "40001"
    script.commit(staged=OTHER)
    assert script.rows(NUMBERS) == [(2,), (3,)]
    assert left(script) == (0, 0)


def test_what_is_under_way_has_an_end(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(staging, "STAGED_BYTES_MAX", 200)
    script.stage(ONE, 0, script.insert(NUMBERS, (1,)))
    with pytest.raises(SqlError) as error:
        for number in range(1, 10):
            script.stage(ONE, number, script.insert(NUMBERS, (number,)))
    assert error.value.sqlstate == "53400"
    assert "limit.sql-staged" in error.value.hint


def test_rows_pass_their_keys_on_whichever_piece_they_are_in(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    """Some go as well, and others come with the keys of those."""
    script.commit(script.insert(NUMBERS, *((number,) for number in range(1000))))
    changed = ChangedRows(
        NUMBERS.oid,
        script.entry_of(NUMBERS.oid),
        (1,),
        inserted=[(number,) for number in range(900, 1100)],
        updated=[(number + 1, 3, (number + 1) % 900) for number in range(900)],
        deleted=[(number, 3) for number in range(901, 1001)],
    )
    monkeypatch.setattr(pieces, "PIECE_BYTES", 1000)
    *staged, last = in_pieces([changed])
    assert len(staged) > 5
    for number, piece in enumerate(staged):
        script.stage(ONE, number, *piece)
    assert script.rows(NUMBERS) == [(number,) for number in range(1000)]
    script.commit(*last, staged=ONE)
    assert script.rows(NUMBERS) == [((number + 1) % 900,) for number in range(900)] + [(n,) for n in range(900, 1100)]
    assert left(script) == (0, 0)
