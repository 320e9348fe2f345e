"""Whose messages a replica hears: of which store, and of which start of it."""

from __future__ import annotations

from dataclasses import replace

from consensus.raft.messages import (
    RAFT,
    Appended,
    EntryKind,
    Heartbeat,
    LogEntry,
    VoteReply,
    VoteRequest,
    configuration_of,
)
from consensus.raft.outputs import MessageFenced
from tests.unit.consensus.raft.dialogue import Dialogue, mark, name, names


def test_a_store_that_the_ledger_does_not_know_is_not_counted() -> None:
    talk = Dialogue()
    talk.become_leader()
    talk.raft.set_known_marks({name(2): mark(2, boot=0)})
    talk.hear(2, Appended(1), sender=mark(2, store=9))
    assert talk.status.commit == 0
    talk.hear(2, Appended(1))
    assert talk.status.commit == 1


def test_a_store_that_was_readmitted_after_the_ledgers_word_is_counted() -> None:
    """All restart from an old ledger snapshot; the entry that made n2 a voter again is not known to be committed."""
    out = configuration_of(names(1, 3), names(2))
    again = configuration_of(names(1, 2, 3))
    entries = [
        LogEntry(1, 1, EntryKind.CONFIG, RAFT.encode(out)),
        LogEntry(2, 1, EntryKind.CONFIG, RAFT.encode(again)),
    ]
    talk = Dialogue(entries=entries, term=1)
    talk.raft.set_known_marks({name(2): mark(2, store=8, boot=0)})
    talk.become_leader()
    talk.hear(2, Appended(3))
    assert talk.status.commit == 3


def test_an_older_start_and_a_twin_are_not_heard() -> None:
    talk = Dialogue()
    talk.hear(2, Heartbeat(0, 0), term=1, sender=mark(2, boot=5))
    for other in (mark(2, boot=4), mark(2, boot=5, nonce=9)):
        talk.hear(2, VoteRequest(9, 9, transfer=True), term=8, sender=other)
    talk.wrote()
    talk.says_nothing_of(VoteReply)
    assert talk.status.term == 1
    assert len([event for event in talk.events if isinstance(event, MessageFenced)]) == 2
    talk.hear(2, VoteRequest(9, 9, transfer=True), term=8, sender=mark(2, boot=6))
    assert talk.status.term == 8


def test_of_two_copies_the_one_that_the_ledger_registered_is_heard_whoever_spoke_first() -> None:
    """Both count the same start; which of them a replica heard first is chance."""
    talk = Dialogue()
    talk.hear(2, Heartbeat(0, 0), term=1, sender=mark(2, boot=5, nonce=9))
    talk.raft.set_known_marks({name(2): mark(2, boot=5)})
    for other in (mark(2, boot=5, nonce=9), mark(2, boot=4)):
        talk.hear(2, VoteRequest(9, 9, transfer=True), term=8, sender=other)
    talk.wrote()
    talk.says_nothing_of(VoteReply)
    assert talk.status.term == 1
    talk.hear(2, VoteRequest(9, 9, transfer=True), term=8, sender=mark(2, boot=5))
    assert talk.status.term == 8


def test_a_twin_is_not_heard_though_the_registered_start_is_all_the_time() -> None:
    talk = Dialogue(term=1)
    talk.raft.set_known_marks({name(2): mark(2)})
    for _ in range(2):
        talk.hear(2, Heartbeat(0, 0))
    assert not talk.has(MessageFenced)
    talk.hear(2, Heartbeat(0, 0), sender=mark(2, nonce=2))
    assert talk.has(MessageFenced)


def test_the_registered_start_is_not_heard_any_more_when_a_later_one_has_spoken() -> None:
    talk = Dialogue(term=1)
    talk.raft.set_known_marks({name(2): mark(2)})
    talk.hear(2, Heartbeat(0, 0))
    talk.hear(2, Heartbeat(0, 0), sender=mark(2, boot=2))
    assert not talk.has(MessageFenced)
    talk.hear(2, Heartbeat(0, 0))
    assert talk.has(MessageFenced)


def test_a_start_that_does_not_go_on_from_the_registered_one_is_not_heard_however_high_it_counts() -> None:
    """A snapshot of a home from before start 5 was started three times while nobody led."""
    talk = Dialogue()
    talk.raft.set_known_marks({name(2): mark(2, boot=5)})
    old = replace(mark(2, boot=7, nonce=9), follows=((4, bytes([1])), (5, bytes([9])), (6, bytes([9]))))
    talk.hear(2, VoteRequest(9, 9, transfer=True), term=8, sender=old)
    talk.wrote()
    talk.says_nothing_of(VoteReply)
    assert talk.status.term == 0
    restarted = replace(mark(2, boot=7), follows=((5, bytes([1])), (6, bytes([1]))))
    talk.hear(2, VoteRequest(9, 9, transfer=True), term=8, sender=restarted)
    assert talk.status.term == 8


def test_a_start_is_heard_whose_thread_begins_behind_what_a_ledger_that_lags_names() -> None:
    talk = Dialogue()
    talk.raft.set_known_marks({name(2): mark(2, boot=2)})
    talk.hear(2, VoteRequest(9, 9, transfer=True), term=8, sender=replace(mark(2, boot=7), follows=((6, bytes([1])),)))
    assert talk.status.term == 8
