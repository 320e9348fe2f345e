"""A stored part and the ledger's log: whatever a crash leaves of either, answers and state are the same."""

from __future__ import annotations

import random
import shutil
from pathlib import Path

import pytest

from consensus.fsm import sqlite_part
from consensus.fsm.parts import StoredPart
from consensus.fsm.sqlite_part import RESULT_TABLES, SqlitePart
from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_head import Tables
from consensus.ledger.ledger_entries import Done, Result
from consensus.ledger.ledger_facts import Context
from consensus.replica.group_effects import Unfinished
from mesh.errors import DamagedError
from mesh.names import NodeId

TABLES = Tables(
    1, (*RESULT_TABLES, "CREATE TABLE counts (name TEXT PRIMARY KEY, number INTEGER NOT NULL) STRICT, WITHOUT ROWID")
)


class Counts:
    """Counts how often each name was said, and answers that."""

    def __init__(self, state: SqliteState) -> None:
        self._state = state

    def run(self, payload: bytes, context: Context) -> Result:
        name = payload.decode()
        self._state.run("INSERT INTO counts VALUES (?, 1) ON CONFLICT DO UPDATE SET number = number + 1", (name,))
        return Done(str(self.number(name)))

    def number(self, name: str) -> int:
        row = self._state.row("SELECT number FROM counts WHERE name = ?", (name,))
        return 0 if row is None else int(str(row[0]))


def open_part(folder: Path) -> SqlitePart[Counts]:
    part = SqlitePart("counts", folder, lambda path: SqliteState(path, bytes(32), TABLES), Counts)
    assert isinstance(part, StoredPart)
    return part


def at(index: int, term: int = 1) -> Context:
    return Context(index, term, 1000, NodeId("nobody"))


def said(part: SqlitePart[Counts], index: int, term: int = 1) -> Result:
    return part.run(b"heron", at(index, term))


def number(part: SqlitePart[Counts]) -> int:
    with part.reading() as counts:
        return counts.number("heron")


def fetch(part: SqlitePart[Counts], giver: SqlitePart[Counts]) -> None:
    copy, received = giver.copier()(), part.receive()
    received.write(copy.read(0, copy.size_bytes))
    take = part.prepare(received)
    take()
    copy.close()
    received.close()


def test_entries_that_come_again_are_answered_as_they_were(tmp_path: Path) -> None:
    """The ledger begins with a snapshot of entry 2, and the file has had entry 5."""
    part = open_part(tmp_path)
    answers = [said(part, index) for index in (1, 2, 4, 5)]
    mark = part.snapshot(3)
    part.close_file()

    part = open_part(tmp_path)
    part.restore(mark)
    assert part.required_entry is None
    assert part.is_ahead(2)
    assert [said(part, index) for index in (4, 5)] == answers[2:] == [Done("3"), Done("4")]
    assert not part.is_ahead(5)
    assert number(part) == 4, "they had their effect once"
    assert said(part, 7) == Done("5")


def test_a_mark_tells_what_was_so_then(tmp_path: Path) -> None:
    part = open_part(tmp_path)
    assert part.snapshot(9) == b""
    marks = {}
    for index in (3, 5, 8):
        said(part, index)
        marks[index] = part.snapshot(index)
    assert len(set(marks.values())) == 3
    assert [part.snapshot(index) for index in (2, 3, 4, 5, 7, 8, 99)] == [
        b"",
        marks[3],
        marks[3],
        marks[5],
        marks[5],
        marks[8],
        marks[8],
    ]


def test_a_file_that_is_behind_wants_a_copy_and_goes_on_with_it(tmp_path: Path) -> None:
    behind, ahead = open_part(tmp_path / "behind"), open_part(tmp_path / "ahead")
    said(behind, 1)
    for index in range(1, 6):
        said(ahead, index)
    mark = ahead.snapshot(3)
    behind.restore(mark)
    assert behind.required_entry == (3, 1)
    assert behind.snapshot(3) == mark, "what it should have had, it tells others as well"
    assert ahead.has(3, 1)
    assert not behind.has(3, 1)
    fetch(behind, ahead)
    assert behind.required_entry is None
    assert behind.is_ahead(3)
    assert said(behind, 4) == Done("4")
    assert said(behind, 5) == Done("5")
    assert said(behind, 6) == Done("6")


@pytest.mark.parametrize("later", [[(4, 2)], [(5, 1)], [(6, 1)]], ids=["another term", "one left out", "all left out"])
def test_a_file_of_a_given_up_history_is_thrown_away(tmp_path: Path, later: list[tuple[int, int]]) -> None:
    """It has had entries 4 and 5 of term 1, and the ledger comes by others."""
    part = open_part(tmp_path)
    for index in (1, 4, 5):
        said(part, index)
    mark = part.snapshot(1)
    part.restore(mark)
    with pytest.raises(DamagedError) as caught:
        for index, term in later:
            part.is_ahead(index - 1)
            said(part, index, term)
    assert caught.value.stable_code == "damaged.state"
    part = open_part(tmp_path)
    part.restore(mark)
    assert part.required_entry == (1, 1)


def test_a_rotten_file_is_never_believed_and_wanted_anew(tmp_path: Path) -> None:
    """One flipped bit anywhere: it is noticed, or was in what nobody reads."""
    rng = random.Random(1)
    part = open_part(tmp_path / "good")
    for index in range(1, 40):
        said(part, index)
    part.checkpoint()
    mark = part.snapshot(39)
    part.close_file()
    (good,) = (tmp_path / "good").glob("*.state")
    wanted = 0
    for trial in range(60):
        folder = tmp_path / f"{trial}"
        folder.mkdir()
        for path in (tmp_path / "good").iterdir():
            content = bytearray(path.read_bytes())
            if path == good:
                content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
            (folder / path.name).write_bytes(content)
        rotten = open_part(folder)
        try:
            rotten.restore(mark)
            if rotten.required_entry is None:
                assert number(rotten) == 39
                continue
        except DamagedError:
            rotten = open_part(folder)
            rotten.restore(mark)
        assert rotten.required_entry == (39, 1)
        wanted += 1
    assert wanted


def test_damage_that_only_a_change_among_others_meets_is_not_met_again_by_the_next_start(tmp_path: Path) -> None:
    """Else each start would apply the same entries to the same page, and end."""
    part = open_part(tmp_path / "good")
    said(part, 1)
    part.checkpoint()
    mark = part.snapshot(1)
    part.close_file()
    (good,) = (tmp_path / "good").glob("*.state")
    met, settled = 0, shutil.ignore_patterns("*-wal", "*-shm")  # the file has all of it
    for place in range(2048, good.stat().st_size, 4096):  # in each page
        folder = Path(shutil.copytree(tmp_path / "good", tmp_path / str(place), ignore=settled))
        content = bytearray(good.read_bytes())
        content[place] ^= 1
        (folder / good.name).write_bytes(content)
        try:
            rotten = open_part(folder)
            rotten.restore(mark)
        except DamagedError:
            continue
        if rotten.required_entry is not None:
            continue
        beside = open_part(tmp_path / f"beside{place}")
        try:
            with rotten.batch(), beside.batch():
                said(rotten, 2)
        except DamagedError:
            met += 1
            beside.check_damage()
            rotten.close_file()
            rotten = open_part(folder)
            rotten.restore(mark)
            assert rotten.required_entry == (1, 1)
    assert met


def test_answers_are_forgotten_but_for_the_last(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite_part, "RESULTS_KEPT", 20)
    monkeypatch.setattr(sqlite_part, "PRUNE_EVERY", 10)
    part = open_part(tmp_path)
    for index in range(1, 101):
        said(part, 10 * index)
    known = [index for index in range(1, 101) if part.has(10 * index, 1)]
    assert known[-1] == 100
    assert 20 <= len(known) <= 30


def test_whoever_meets_the_damage_nobody_goes_on_with_such_a_file(tmp_path: Path) -> None:
    """It was seen while another node asked something; the next entry must not begin an empty file."""
    part = open_part(tmp_path / "part")
    told: list[DamagedError] = []
    part.on_damage = told.append
    for index in range(1, 4):
        said(part, index)
    mark = part.snapshot(3)
    part.discard(DamagedError("a page was not what it was", code="damaged.state"))
    for use in (lambda: said(part, 4), lambda: part.snapshot(4), lambda: part.has(3, 1), lambda: number(part)):
        with pytest.raises(DamagedError):
            use()
    assert len(told) == 1
    part.close_file()

    part, giver = open_part(tmp_path / "part"), open_part(tmp_path / "giver")
    part.restore(mark)
    assert part.required_entry == (3, 1)
    assert (tmp_path / "part.damaged").exists(), "it may be the last one there is"
    for index in range(1, 4):
        said(giver, index)
    fetch(part, giver)
    assert said(part, 4) == Done("4")
    assert not (tmp_path / "part.damaged").exists()


def test_the_only_node_keeps_a_damaged_file(tmp_path: Path) -> None:
    def alone() -> SqlitePart[Counts]:
        return SqlitePart(
            "counts", tmp_path, lambda path: SqliteState(path, bytes(32), TABLES), Counts, has_others=lambda: False
        )

    part = alone()
    said(part, 1)
    part.discard(DamagedError("a page was not what it was", code="damaged.state"))
    assert number(part) == 1
    part.close_file()
    assert number(alone()) == 1


def test_a_founder_gives_up_a_damaged_file_once_others_have_joined(tmp_path: Path) -> None:
    others: list[str] = []
    part = SqlitePart(
        "counts", tmp_path, lambda path: SqliteState(path, bytes(32), TABLES), Counts, has_others=lambda: bool(others)
    )
    said(part, 1)
    others.append("bravo")
    part.discard(DamagedError("most have other rows", code="damaged.state"))
    with pytest.raises(DamagedError):
        number(part)


def test_what_was_lost_for_good_is_nobody_elses(tmp_path: Path) -> None:
    """Two nodes were recovered from a third that never had the file; one of them comes back with it."""
    left, back = open_part(tmp_path / "left"), open_part(tmp_path / "back")
    for index in range(1, 6):
        said(back, index)
    said(left, 1)
    left.restore(back.snapshot(5))
    assert left.required_entry == (5, 1)
    left.accept_data_loss(99)
    assert number(left) == 1, "what is there is better than nothing"
    assert not back.has(5, 99)
    back.restore(left.snapshot(5))
    assert back.required_entry == (5, 99)


def test_an_entry_waits_until_a_log_that_is_too_long_was_settled_by_a_thread(tmp_path: Path) -> None:
    part = open_part(tmp_path)
    said(part, 1)
    part._state._wal_pages_max = 0
    assert part.is_checkpoint_overdue
    assert not part.has_room
    with pytest.raises(Unfinished):
        said(part, 2)
    part.checkpoint()
    assert said(part, 2) == Done("2")
