"""Package locks in the ledger: the feature level, races, limits and snapshots."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features import packages as ledger_packages
from consensus.ledger.features.packages import (
    LOCKS_LEVEL,
    DependencyLock,
    LockedFile,
    PackageLock,
    PutDependencies,
    PutLock,
    for_packages,
    listing_of,
)
from consensus.ledger.ledger_entries import Done, RaiseFeatureLevel
from consensus.ledger.ledger_state import LedgerState
from tests.unit.consensus.test_ledger_state import Script, code, member

FILE = LockedFile("linux-64/x264-1!164.3095-h166bdaf_2.tar.bz2", bytes(32), 900)
FIRST = PackageLock("a" * 32 + " linux-64 python", (FILE,))
SECOND = replace(FIRST, key="b" * 32 + " linux-aarch64")


@pytest.fixture
def script():
    script = Script(founder=replace(member(1), feature_level=LOCKS_LEVEL))
    script.say(RaiseFeatureLevel(LOCKS_LEVEL))
    return script


def put(script, lock, *unused):
    return script.say(for_packages(PutLock(lock, unused)))


def test_a_mesh_below_the_level_refuses():
    assert code(put(Script(), FIRST)) == "upgrade-needed"


def test_the_first_lock_of_a_key_wins_and_survives_a_snapshot(script):
    assert put(script, FIRST) == put(script, replace(FIRST, files=(replace(FILE, size_bytes=1),))) == Done("")
    restored = LedgerState()
    restored.restore(script.state.snapshot())
    assert restored.packages.locks[FIRST.key].files == (FILE,)
    assert FILE.parts == ("x264", "1!164.3095", "h166bdaf_2")


@pytest.mark.parametrize(
    "change", [{"path": "../a-1-0.conda"}, {"path": "noarch/a.conda"}, {"sha256": b""}, {"site_packages": "../.."}]
)
def test_a_malformed_file_is_refused(script, change):
    assert code(put(script, replace(FIRST, files=(replace(FILE, **change),)))) == "usage"


def test_unused_locks_make_room_below_the_limit(script, monkeypatch):
    monkeypatch.setattr(ledger_packages, "ALL_FILES_MAX", 1)
    put(script, FIRST)
    assert code(put(script, SECOND)) == "limit.packages"
    assert put(script, SECOND, FIRST.key) == Done("")
    assert list(script.state.packages.locks) == [SECOND.key]


def propose(script, key, versions, *unused):
    lock = DependencyLock(key, "web", "", ("source",), "requirements.txt", listing_of(versions))
    return script.say(for_packages(PutDependencies(lock, unused)))


def test_recorded_versions_never_change_and_gain_only_packages_that_fit_them(script):
    propose(script, "k", {"a": "1"})
    propose(script, "k", {"a": "2", "needed-by-2": "1"})
    propose(script, "k", {"a": "1", "only-on-arm": "1"})
    restored = LedgerState()
    restored.restore(script.state.snapshot())
    assert restored.packages.dependencies["k"].versions == {"a": "1", "only-on-arm": "1"}
    assert code(propose(script, "other", {"a": "1 --index-url=x"})) == "usage"


def test_dependency_locks_are_bounded_and_only_old_unused_ones_make_room(script, monkeypatch):
    monkeypatch.setattr(ledger_packages, "ALL_DEPENDENCY_BYTES_MAX", 6)
    propose(script, "old", {"a": "1"})
    assert code(propose(script, "new", {"b": "1"}, "old")) == "limit.packages"
    monkeypatch.setattr(ledger_packages, "UNUSED_MS", 10)
    script.time_ms += 11
    assert propose(script, "new", {"b": "1"}, "old") == Done("")
    assert list(script.state.packages.dependencies) == ["new"]
