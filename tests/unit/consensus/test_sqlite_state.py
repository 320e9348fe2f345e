"""A state on the disk: what a crash, a torn file or a flipped bit leaves of it is true, or is known to be damaged."""

from __future__ import annotations

import gc
import os
import random
import shutil
import threading
from contextlib import closing, nullcontext, suppress
from pathlib import Path

import apsw
import pytest

from consensus.fsm import checkpoint, sqlite_state
from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_head import Head, Tables
from consensus.log.disk import NoSpace, RealDisk
from mesh.errors import DamagedError, UpgradeNeeded

KEY = bytes(range(32))
TABLES = Tables(1, ("CREATE TABLE things (name INTEGER PRIMARY KEY, value BLOB NOT NULL) STRICT",))
NAMES = 1000

Things = dict[object, object]


def opened(folder: Path, key: bytes = KEY, tables: Tables = TABLES) -> SqliteState:
    return SqliteState(folder, key, tables)


def things(state: SqliteState) -> Things:
    return dict(state.rows("SELECT name, value FROM things"))  # type: ignore[arg-type]  # two columns


def put(state: SqliteState, name: int, value: bytes) -> None:
    state.run("INSERT OR REPLACE INTO things VALUES (?, ?)", (name, value))


class Writer:
    """Applies entries, and remembers what the state was after each batch."""

    def __init__(self, state: SqliteState, seed: int = 0) -> None:
        self.state = state
        self.rng = random.Random(seed)
        self.history: dict[int, Things] = {0: {}}

    def fill(self) -> None:
        """Have so many pages that most are not written again soon: only then can old ones and new ones be mixed."""
        with self.state.batch():
            for name in range(NAMES):
                put(self.state, name, bytes(300))
            self.state.advance(1, 1)
        self.history[1] = {name: bytes(300) for name in range(NAMES)}

    def write(self, batches: int) -> None:
        for _ in range(batches):
            now = dict(self.history[self.state.applied])
            with self.state.batch():
                for _ in range(self.rng.randrange(1, 4)):
                    name, value = self.rng.randrange(NAMES), self.rng.randbytes(300)
                    put(self.state, name, value)
                    self.state.advance(self.state.applied + 1, 1)
                    now[name] = value
            self.history[self.state.applied] = now


def is_true(writer: Writer, folder: Path) -> bool:
    """Whether what lies there is a state that was, and not too old; False: it is known to be damaged."""
    try:
        state = opened(folder)
        found = things(state)
    except DamagedError:
        return False
    assert found == writer.history[state.applied]
    assert state.applied >= writer.state.durable
    state.close_file()
    return True


def killed(writer: Writer, folder: Path) -> Path:
    """What a kill of the process leaves: all that it has given to the system."""
    shutil.rmtree(folder, ignore_errors=True)
    return Path(shutil.copytree(writer.state.folder, folder))


def test_a_kill_loses_nothing_that_was_committed(tmp_path: Path) -> None:
    writer = Writer(opened(tmp_path / "state"))
    for _ in range(10):
        writer.write(3)
        again = opened(killed(writer, tmp_path / "copy"))
        assert (again.applied, again.term, things(again)) == (writer.state.applied, 1, writer.history[again.applied])
        writer.state.checkpoint()
        assert writer.state.durable == writer.state.applied


def test_a_log_that_was_cut_short_leaves_an_earlier_state_that_says_which(tmp_path: Path) -> None:
    writer = Writer(opened(tmp_path / "state"))
    writer.write(20)
    writer.state.checkpoint()
    writer.write(20)
    (log,) = writer.state.folder.glob("*-wal")
    found = []
    for _ in range(50):
        copy = killed(writer, tmp_path / "copy")
        os.truncate(copy / log.name, writer.rng.randrange(log.stat().st_size))
        assert is_true(writer, copy)
        found.append(opened(copy).applied)
    assert min(found) >= writer.state.durable > 0
    assert len(set(found)) > 5


@pytest.mark.parametrize("moment", ["settled", "half settled", "written"])
def test_no_flipped_bit_is_ever_believed(tmp_path: Path, moment: str) -> None:
    writer = Writer(opened(tmp_path / "state"))
    writer.fill()
    writer.state.checkpoint()
    writer.write(20)
    if moment == "settled":
        writer.state.checkpoint()
    if moment == "half settled":
        with writer.state.view():  # what comes after it cannot be copied before it ends
            writer.write(20)
            writer.state.checkpoint()
    assert (writer.state.durable == writer.state.applied) == (moment != "written")
    files = sorted(path.name for path in writer.state.folder.iterdir() if not path.name.endswith("-shm"))
    assert len(files) == 3
    known = 0
    for _ in range(300):
        copy = killed(writer, tmp_path / "copy")
        path = copy / writer.rng.choice(files)
        content = bytearray(path.read_bytes())
        content[writer.rng.randrange(len(content))] ^= 1 << writer.rng.randrange(8)
        path.write_bytes(content)
        known += not is_true(writer, copy)
    assert known > 20


def test_a_lost_write_ahead_log_is_noticed_where_it_was_needed(tmp_path: Path) -> None:
    writer = Writer(opened(tmp_path / "state"))
    writer.write(60)
    with writer.state.view():
        writer.write(60)
        writer.state.checkpoint()
    copy = killed(writer, tmp_path / "copy")
    for path in copy.glob("*-wal"):
        path.unlink()
    with pytest.raises(DamagedError):
        opened(copy)


def test_what_is_raised_within_a_batch_undoes_all_of_it(tmp_path: Path) -> None:
    writer = Writer(opened(tmp_path / "state"))
    writer.write(5)
    state, before = writer.state, (writer.state.applied, writer.state.generation)
    with pytest.raises(KeyError), state.batch():
        put(state, 1, b"half")
        with state.batch():
            state.advance(1000, 2)
        raise KeyError
    assert (state.applied, state.term) == (before[0], 1)
    assert state.generation != before[1]
    assert things(state) == writer.history[state.applied]
    writer.write(1)


def test_a_full_disk_changes_nothing_and_the_same_is_applied_later(tmp_path: Path) -> None:
    writer = Writer(opened(tmp_path / "state"))
    writer.write(5)
    state, before = writer.state, writer.state.applied
    pages = state.connection.pragma("page_count")
    state.connection.pragma("max_page_count", pages)
    with pytest.raises(NoSpace), state.batch():
        put(state, NAMES, bytes(100_000))
        state.advance(before + 1, 1)
    assert state.applied == before
    state.connection.pragma("max_page_count", 10 * pages + 100)
    with state.batch():
        put(state, NAMES, bytes(100_000))
        state.advance(before + 1, 1)
    assert things(state) == {**writer.history[before], NAMES: bytes(100_000)}


def test_equal_rows_have_one_digest_wherever_they_lie(tmp_path: Path) -> None:
    one, other = Writer(opened(tmp_path / "one")), Writer(opened(tmp_path / "other", bytes(32)))
    one.write(50)
    with other.state.batch():  # the same in another order, and with holes
        for name in range(NAMES):
            put(other.state, name, bytes(1000))
        other.state.run("DELETE FROM things")
        for name, value in reversed(one.history[one.state.applied].items()):
            put(other.state, name, value)  # type: ignore[arg-type]  # as they were put
        other.state.advance(one.state.applied, 1)
    with one.state.view() as mine, other.state.view() as its:
        one.write(3)  # does not change what is seen
        digest = its.digest()
        assert mine.digest() == digest
    with other.state.batch():
        other.state.run("UPDATE things SET value = x'00' WHERE name = (SELECT max(name) FROM things)")
    with other.state.view() as its:
        assert its.digest().applied == digest.applied
        assert its.digest().digest != digest.digest


def test_a_copy_in_pieces_becomes_the_state_elsewhere(tmp_path: Path) -> None:
    writer = Writer(opened(tmp_path / "one"))
    with writer.state.batch():
        writer.state.metadata = b"who votes"
    writer.write(50)
    other = Writer(opened(tmp_path / "other", bytes(32)), seed=1)
    other.write(5)
    with closing(writer.state.view().copy()) as copy, closing(other.state.receive()) as received:
        there = writer.state.applied
        writer.write(5)  # goes on meanwhile
        while piece := copy.read(received.size_bytes, 1 + writer.rng.randrange(5000)):
            received.write(piece)
        assert received.size_bytes == copy.size_bytes
        assert other.state.prepare(received) == copy.head
        assert things(other.state) == other.history[other.state.applied]
        other.state.install_prepared()
    assert copy.head.applied == other.state.applied == other.state.durable == there
    assert things(other.state) == writer.history[there]
    other.state.close_file()
    again = opened(other.state.folder, bytes(32))
    assert (again.applied, again.metadata, things(again)) == (there, b"who votes", writer.history[there])
    assert not [path for state in (writer.state, again) for path in state.folder.glob("*.copy")]


def test_an_altered_copy_is_refused_and_changes_nothing(tmp_path: Path) -> None:
    writer, other = Writer(opened(tmp_path / "one")), Writer(opened(tmp_path / "other"), seed=1)
    writer.write(50)
    other.write(5)
    before = sorted(path.name for path in other.state.folder.iterdir())
    with closing(writer.state.view().copy()) as copy:
        stream = copy.read(0, copy.size_bytes)
    for _ in range(30):
        altered = bytearray(stream)
        place = writer.rng.randrange(len(altered))
        altered[place] ^= 1
        with closing(other.state.receive()) as received, pytest.raises((DamagedError, UpgradeNeeded)):
            received.write(altered if place % 2 else stream[:place])
            other.state.prepare(received)
        assert sorted(path.name for path in other.state.folder.iterdir()) == before
    assert things(other.state) == other.history[other.state.applied]


def test_a_log_that_is_long_is_begun_anew_when_nobody_writes_for_a_moment(tmp_path: Path) -> None:
    writer = Writer(opened(tmp_path / "state"))
    state = writer.state
    while not state.is_checkpoint_overdue:
        with state.batch():
            put(state, 0, bytes(4_000_000))
    assert state.needs_checkpoint
    with state.view():
        writer.write(1)
        state.checkpoint()
        assert state.needs_checkpoint, "an older state is still being read"
        assert not state.is_checkpoint_overdue, "nobody waits for that"
    state.checkpoint()
    assert not state.needs_checkpoint
    (log,) = state.folder.glob("*-wal")
    before = log.stat().st_size
    writer.write(1)
    assert not state.needs_checkpoint
    assert log.stat().st_size < before / 2, "it goes on where it was"


def test_a_long_log_is_cut_by_who_settles_and_not_by_the_next_writer(tmp_path: Path) -> None:
    state = opened(tmp_path / "state")
    with state.batch():
        put(state, 0, bytes(8_000_000))
    overdue = []
    for _ in range(3):
        state.schedule_wal_truncation()
        overdue.append(state.is_checkpoint_overdue)
        state.checkpoint()
    assert overdue == [False, True, False], "writers wait for the cut alone"
    (log,) = state.folder.glob("*-wal")
    assert log.stat().st_size == 0


def test_a_long_log_that_a_reader_has_kept_is_not_cut_by_the_next_writer_either(tmp_path: Path) -> None:
    state = opened(tmp_path / "state")
    with state.batch():
        put(state, 0, bytes(8_000_000))
    with state.view():
        for _ in range(2):
            state.checkpoint()
            state.schedule_wal_truncation()
    with state.batch():
        put(state, 1, b"")
    (log,) = state.folder.glob("*-wal")
    assert log.stat().st_size > 8_000_000
    for _ in range(2):
        state.checkpoint()
        state.schedule_wal_truncation()
    assert log.stat().st_size == 0


def test_a_log_that_is_begun_anew_is_not_written_over(tmp_path: Path) -> None:
    """What the system has forgotten of it would have to be read first, by the loop."""
    state = opened(tmp_path / "state")
    with state.batch():
        put(state, 0, bytes(1_000_000))
    state.checkpoint()
    Writer(state).write(1)
    (log,) = state.folder.glob("*-wal")
    assert log.stat().st_size < 500_000


@pytest.mark.parametrize("is_read", [False, True])
def test_a_writer_whom_nobody_helps_settles_now_and_then(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_read: bool
) -> None:
    """Once a log has grown too long, he would wait for the disk with each batch."""
    state = opened(tmp_path / "state")
    monkeypatch.setattr(sqlite_state, "WAL_PAGES_MAX", 200)
    settled = 0

    def settle() -> None:
        nonlocal settled
        settled += 1
        SqliteState.checkpoint(state)

    monkeypatch.setattr(state, "checkpoint", settle)
    state._wal_pages_max = 200
    writer = Writer(state)
    writer.write(1)
    with state.view() if is_read else nullcontext():
        writer.write(1000)
    assert 0 < settled < 50


def test_a_small_disk_gets_a_short_log_whose_checkpoint_fits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RealDisk, "free_bytes", lambda _: 32 << 20)
    state = opened(tmp_path / "state")
    rows = 0
    while not state.is_checkpoint_overdue:
        rows += 1
        with state.batch():
            put(state, rows, bytes(1 << 20))
    assert rows == 8
    growth_bytes, size_bytes = state.growth_bytes, Path(state.path).stat().st_size
    state.checkpoint()
    assert (state.growth_bytes, Path(state.path).stat().st_size) == (0, size_bytes + growth_bytes)


def test_the_log_of_a_transaction_that_did_not_fit_is_truncated(tmp_path: Path) -> None:
    state = opened(tmp_path / "state")
    with pytest.raises(NoSpace), state.batch():
        for name in range(30):
            put(state, name, bytes(1 << 20))
        raise NoSpace("the disk is full")
    (log,) = state.folder.glob("*-wal")
    assert state.needs_checkpoint and log.stat().st_size > 20 << 20
    state.checkpoint()
    state.schedule_wal_truncation()
    state.checkpoint()
    assert (log.stat().st_size, state.needs_checkpoint) == (0, False)


def test_a_state_at_rest_has_no_open_file(tmp_path: Path) -> None:
    def files() -> list[str]:
        links = (path.readlink() for path in Path("/proc/self/fd").iterdir() if path.is_symlink())
        return [str(link) for link in links if link.is_relative_to(tmp_path)]

    writer = Writer(opened(tmp_path / "state"))
    writer.write(5)
    assert files()
    writer.state.close_file()
    writer.state.checkpoint()
    assert not files()
    assert things(writer.state) == writer.history[writer.state.applied]
    assert files()


def test_where_a_state_did_not_open_another_begins(tmp_path: Path) -> None:
    writer = Writer(opened(tmp_path / "state"))
    writer.write(5)
    writer.state.close_file()
    with pytest.raises(DamagedError):
        opened(writer.state.folder, bytes(32))  # another memory of this node has another key
    shutil.rmtree(writer.state.folder)  # as `sqlite_part` sets it aside
    again = opened(writer.state.folder, bytes(32))
    assert (again.applied, things(again)) == (0, {})


def test_older_tables_are_upgraded_and_newer_ones_refused(tmp_path: Path) -> None:
    writer = Writer(opened(tmp_path / "state"))
    writer.write(5)
    writer.state.close_file()
    newer = Tables(2, (), {1: ("ALTER TABLE things ADD COLUMN colour TEXT NOT NULL DEFAULT 'red'",)})
    again = opened(writer.state.folder, tables=newer)
    assert again.row("SELECT DISTINCT colour FROM things") == ("red",)
    assert things(again) == writer.history[again.applied]
    again.close_file()
    with pytest.raises(UpgradeNeeded):
        opened(writer.state.folder)


def test_files_of_the_first_format_still_open(tmp_path: Path) -> None:
    """Written when it was new: whatever changes since then, in SQLite and its cipher too, has to read them."""
    formats = Path(__file__).with_name("formats")
    folder = tmp_path / "state"
    folder.mkdir()
    for suffix in (".state", ".mark"):
        shutil.copy(formats / f"state-1{suffix}", folder / f"00000001{suffix}")
    state, other = opened(folder), opened(tmp_path / "other", bytes(32))
    with closing(other.receive()) as received:
        received.write((formats / "state-1.copy").read_bytes())
        other.prepare(received)
    other.install_prepared()
    for each in (state, other):
        assert (each.applied, each.term, each.metadata, things(each)) == (7, 3, b"note", {1: b"one", 2: b"two"})


def test_whoever_goes_on_after_a_failure_within_a_batch_commits_nothing(tmp_path: Path) -> None:
    """SQLite has undone all of it by then, and not only what failed."""
    writer = Writer(opened(tmp_path / "state"))
    writer.write(3)
    before = writer.state.applied
    with pytest.raises(NoSpace, match="no room"), writer.state.batch():
        with suppress(NoSpace), writer.state.batch():
            raise NoSpace("no room")
        writer.state.advance(before + 1, 1)
    assert writer.state.applied == before
    writer.write(3)


def test_what_was_read_half_way_is_let_go_of(tmp_path: Path) -> None:
    """One release of the library kept each cursor that was open beside another one, and the old pages that it read."""
    state = opened(tmp_path)
    Writer(state).fill()
    gc.collect()  # else those of other tests may go meanwhile
    before = cursors()
    for _ in range(10):
        with closing(state.rows("SELECT name FROM things")) as some, closing(state.rows("SELECT 0")) as others:
            assert next(some) == next(others)
    assert cursors() == before


def cursors() -> int:
    return sum(isinstance(each, apsw.Cursor) for each in gc.get_objects())


def test_who_settles_gives_way_to_one_who_is_just_writing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """SQLite has what it knows of the log twice in its index, and a reader may come between the two."""
    state = opened(tmp_path)
    with state.batch():
        put(state, 1, b"one")
        state.advance(1, 1)
    read_head, reads = checkpoint.read_head, 0

    def turn_over() -> None:
        with next(tmp_path.glob("*-shm")).open("r+b") as index:
            index.seek(48)
            known = index.read(48)
            index.seek(48)
            index.write(bytes(byte ^ 1 for byte in known))

    def read_and_come_between(connection: apsw.Connection) -> Head:
        nonlocal reads
        reads += 1
        if reads == 2:
            turn_over()
        head = read_head(connection)
        if reads == 1:
            turn_over()
        return head

    monkeypatch.setattr(checkpoint, "read_head", read_and_come_between)
    with state.batch():
        put(state, 2, b"two")
        state.advance(2, 1)
        state.checkpoint()
    assert state.durable == 1


def test_a_file_is_made_once_whoever_asks_for_it(tmp_path: Path) -> None:
    state = opened(tmp_path / "state")
    threads = [threading.Thread(target=state.create_file) for _ in range(4)]
    for thread in threads:
        thread.start()
    writer = Writer(state)
    writer.write(3)
    for thread in threads:
        thread.join()
    assert [path.name for path in state.folder.glob("*.state")] == ["00000001.state"]
    assert things(state) == writer.history[state.applied]
