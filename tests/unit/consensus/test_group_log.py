"""When a group notes on its disk how far its log is committed."""

from __future__ import annotations

from consensus.log.log_records import GroupWrite, recovered_from
from consensus.replica.group_log import NOTED_AFTER, GroupLog
from tests.unit.consensus.raft.dialogue import entry

NOTE_S = 0.5


def notes_with(count: int, *, every_s: float) -> tuple[GroupLog, list[int]]:
    """So many entries are written and committed one after the other; what was noted with them."""
    log, notes = GroupLog(1, recovered_from(GroupWrite(1)), None, commit_note_s=NOTE_S), []
    for index in range(1, count + 1):
        log.queue(GroupWrite(1, entries=(entry(index, 1),)))
        write = log.take_write()
        assert write is not None
        notes += [write.commit] if write.commit else []
        log.written()
        log.note_commit(index, index * every_s)
    return log, notes


def test_each_of_a_few_writes_takes_the_note_along() -> None:
    assert notes_with(4, every_s=0.1)[1] == [1, 2, 3]


def test_in_a_stream_some_do_and_the_last_note_is_written_alone_in_time() -> None:
    log, notes = notes_with(1000, every_s=0.001)
    assert 0.9 <= len(notes) * NOTED_AFTER * NOTE_S <= 1.1
    log.tick((notes[-1] + 2) * 0.001 + NOTE_S)
    assert log.take_write() == GroupWrite(1, commit=1000)


def test_a_note_that_is_due_while_entries_are_written_goes_with_the_next_ones() -> None:
    log, _ = notes_with(3, every_s=0.001)
    log.queue(GroupWrite(1, entries=(entry(4, 1),)))
    log.take_write()
    log.tick(log.note_at)
    log.written()
    log.queue(GroupWrite(1, entries=(entry(5, 1),)))
    assert log.take_write() == GroupWrite(1, entries=(entry(5, 1),), commit=3)
