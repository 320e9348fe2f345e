"""A program stops where its mesh goes beyond its feature level, not only at an entry that it cannot read."""

from __future__ import annotations

import pytest

from consensus.ledger.ledger_entries import ChangeMember, RaiseFeatureLevel, Refused
from consensus.ledger.ledger_state import LedgerState, is_done
from daemon.cluster import level_check
from daemon.monitoring.events.ledger_events import LedgerEvents
from daemon.version import FEATURE_LEVEL
from mesh.errors import UpgradeNeeded
from mesh.levels import MINIMUM_LEVEL
from tests.unit.consensus.test_ledger_state import Script, member

NEWER = FEATURE_LEVEL + 1


def of_a_daemon() -> LedgerState:
    return LedgerEvents(lambda kind, text: None).new_state([])


def once_upgraded(state: LedgerState) -> Script:
    """A mesh whose only member has run a newer program."""
    script = Script(state, level=MINIMUM_LEVEL)
    assert is_done(script.say(ChangeMember(member(1).node_id, None, None, None, None, None, None, None, NEWER)))
    return script


def test_it_stops_at_the_entry_that_raises_the_level_above_its_own() -> None:
    script = once_upgraded(of_a_daemon())
    assert is_done(script.say(RaiseFeatureLevel(FEATURE_LEVEL)))
    before = script.state.snapshot()
    with pytest.raises(UpgradeNeeded, match=f"feature level {NEWER}"):
        script.say(RaiseFeatureLevel(NEWER))
    assert script.state.snapshot() == before


def test_a_level_that_is_refused_stops_nobody() -> None:
    assert isinstance(Script(of_a_daemon(), level=MINIMUM_LEVEL).say(RaiseFeatureLevel(NEWER)), Refused)


def test_it_stops_at_the_beginning_of_a_mesh_that_a_newer_program_made(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(level_check, "FEATURE_LEVEL", 0)
    state = of_a_daemon()
    with pytest.raises(UpgradeNeeded):
        Script(state, level=MINIMUM_LEVEL)
    assert (state.mesh, dict(state.members)) == (None, {})


def test_a_mesh_of_a_development_build_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(level_check, "FIRST_RELEASED_LEVEL", NEWER)
    state = of_a_daemon()
    with pytest.raises(UpgradeNeeded, match="development build"):
        Script(state, level=MINIMUM_LEVEL)
    assert state.mesh is None


def test_it_takes_no_snapshot_of_a_higher_level() -> None:
    script, state = once_upgraded(LedgerState()), of_a_daemon()
    script.say(RaiseFeatureLevel(FEATURE_LEVEL))
    state.restore(known := script.state.snapshot())
    script.say(RaiseFeatureLevel(NEWER))
    for take in (state.check, state.restore):
        with pytest.raises(UpgradeNeeded, match=f"feature level {NEWER}"):
            take(script.state.snapshot())
    assert state.snapshot() == known
