"""A group's state machine: each request once, whose memory counts, and which keys are too old."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from consensus.groups.directory import GroupRecord
from consensus.groups.state import SESSIONS_PER_NODE_MAX, Enrol, GroupState, KeyFloor, enrolled, for_group, genesis
from consensus.ledger.ledger_entries import LEDGER, Done, Entry, ForPart, OpenSession, Proposal, RemoveApp, Result
from mesh.errors import DamagedError, UpgradeNeeded
from mesh.levels import GATE, MINIMUM_LEVEL
from mesh.names import NodeId
from storage.index.index_entries import FILES, ChangeBucket, MakeBucket
from storage.index.index_rules import part_of
from storage.index.index_tables import open_index

A, B = NodeId("a"), NodeId("b")
RECORD = GroupRecord(1, 1, ((A, b"first"),), A, 1)
PART = part_of(1)


def bucket(name: str, key_generation: int = 0) -> ForPart:
    return ForPart(PART, FILES.encode(MakeBucket(name, name)), key_generation)


class Script:
    """A group as it is founded, and what is said to it."""

    def __init__(self, folder: Path) -> None:
        self.part = open_index(folder, bytes(32), name=PART)
        self.state = GroupState(self.part)
        self.state.restore(genesis(RECORD)[1])

    def apply(self, entry: Entry, session: bytes = b"", sequence: int = 0, by: NodeId = A) -> Result:
        payload = LEDGER.encode(Proposal(by, session, sequence, 0, entry))
        with self.state.batch():
            return LEDGER.decode(self.state.apply(self.state.applied + 1, 1, payload))

    def say(self, entry: Entry, session: bytes = b"", sequence: int = 0, by: NodeId = A) -> str:
        """The code of its refusal; "" if it was done."""
        result = self.apply(entry, session, sequence, by)
        return "" if isinstance(result, Done) else result.code

    def session(self, by: NodeId = A) -> bytes:
        opened = self.apply(OpenSession(), by=by)
        assert isinstance(opened, Done)
        return bytes.fromhex(opened.detail)


@pytest.fixture
def script(tmp_path: Path) -> Iterator[Script]:
    made = Script(tmp_path / "one")
    yield made
    made.part.close_file()


def test_a_request_runs_once_and_only_in_its_own_session(script: Script) -> None:
    session = script.session()
    assert script.say(bucket("photos"), session, 1) == script.say(bucket("photos"), session, 1) == ""
    assert script.say(bucket("photos"), session, 2) == "conflict"
    assert script.say(bucket("other"), session, 1) == script.say(bucket("other"), session, 4) == "session.sequence"
    assert script.say(bucket("other"), session, 3, by=B) == script.say(bucket("other")) == "session.unknown"


def test_who_opens_too_many_sessions_loses_its_own_oldest(script: Script) -> None:
    others = script.session(B)
    first, second, *_ = [script.session() for _ in range(SESSIONS_PER_NODE_MAX + 1)]
    assert script.say(bucket("one"), first, 1) == "session.unknown"
    assert script.say(bucket("one"), second, 1) == script.say(bucket("two"), others, 1, by=B) == ""


def test_the_memory_that_was_enrolled_last_is_the_one_that_counts(script: Script) -> None:
    fact_of = enrolled(script.state)
    assert fact_of(B) is None
    assert script.say(for_group(Enrol(A, b"second"))) == script.say(for_group(Enrol(B, b"other"))) == ""
    assert script.state.stores == {A: b"second", B: b"other"}
    assert script.state.members_at == script.state.applied
    assert fact_of(B) is not None


def test_old_keys_stay_refused_until_a_later_epoch_of_the_ledger_says_otherwise(script: Script) -> None:
    def takes(generation: int) -> bool:
        code = script.say(bucket(f"bucket{script.state.applied}", generation), script.session(), 1)
        assert code in ("", "key.old")
        return not code

    for said, oldest in ((KeyFloor(1, 3), 3), (KeyFloor(1, 2), 3), (KeyFloor(2, 2), 2), (KeyFloor(1, 4), 2)):
        assert script.say(for_group(said)) == ""
        assert [generation for generation in range(5) if takes(generation)] == [0, *range(oldest, 5)]


def test_what_is_not_for_it_is_refused_or_stops_the_node(script: Script) -> None:
    assert script.say(RemoveApp("web")) == script.say(ForPart("group", b"no entry")) == "unreadable"
    with pytest.raises(UpgradeNeeded):
        script.say(ForPart("newer", b""), script.session(), 1)


def test_a_snapshot_has_all_but_the_file(script: Script, tmp_path: Path) -> None:
    session, copy = script.session(), Script(tmp_path / "copy")
    script.say(for_group(Enrol(B, b"other")))
    script.say(for_group(KeyFloor(1, 3)))
    assert script.say(RemoveApp("web"), session, 1) == "unreadable"
    copy.state.restore(script.state.snapshot())
    assert copy.state.snapshot() == script.state.snapshot()
    assert (copy.state.stores, copy.state.key_floor, copy.state.is_in_sync) == (script.state.stores, (1, 3), True)
    assert copy.say(bucket("photos", 2), session, 1) == "key.old", "it knows the session, too"
    script.say(bucket("photos"), session, 1)
    copy.state.restore(script.state.snapshot())
    assert not copy.state.is_complete
    assert not copy.state.is_in_sync
    with pytest.raises(DamagedError):
        copy.state.check(script.state.snapshot()[:-1])
    copy.part.close_file()


def test_an_entry_of_the_next_level_is_applied_while_the_cluster_state_lags(script: Script, monkeypatch) -> None:
    session = script.session()
    assert script.say(bucket("photos"), session, 1) == ""
    change = ForPart(PART, FILES.encode(ChangeBucket("photos", min_copies=1)))
    monkeypatch.setattr(GATE, "_read_level", lambda: MINIMUM_LEVEL)
    assert script.say(change, session, 2) == ""
