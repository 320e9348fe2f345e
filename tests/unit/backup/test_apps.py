"""The `apps` section during deploys and outages, against a double of the daemon's client."""

from __future__ import annotations

import io
import json
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from consensus.ledger.ledger_state import LedgerState
from daemon.backup.archiving import apps, follow_ups
from daemon.backup.archiving.archive import Entry
from daemon.backup.archiving.sections import Context
from daemon.backup.left_behind import left_behind
from mesh.errors import FreecloudError, UnavailableError, UnreachableError
from tests.unit.consensus.test_ledger_state import member
from tests.unit.monitoring.alerts.test_rules import RECORD

STARTED_MS = 1000


class Double:
    """Serves one app with releases 1 to 3 as the client, and collects the entries as the archive."""

    def __init__(self, *, is_held: bool = False, released_ms: int = 0, failure: FreecloudError | None = None) -> None:
        releases = [{"number": n, "bundle": f"b{n}", "released_ms": released_ms * (n == 3)} for n in (1, 2, 3)]
        self._app = {"name": "web", "current": 3, "previous_stable": 1, "is_held": is_held, "releases": releases}
        self._failure = failure
        self.entries: list[tuple[str, dict[str, Any], bytes]] = []
        self.warnings: list[str] = []

    def lines(self, *_: object, **__: object) -> Iterator[dict[str, str]]:
        yield {"kind": "app", "fields": json.dumps(self._app)}

    def content(self, method: str, path: str, **_: object) -> Iterator[bytes]:
        if self._failure and path.endswith("b2"):
            raise self._failure
        yield from (b"source ", path[-2:].encode())

    def add(self, kind: str, header: dict[str, Any], body: Iterable[bytes] = ()) -> None:
        self.entries.append((kind, header, b"".join(body)))

    def save(self) -> list[tuple[int, int]]:
        """Return the number of each saved release, with the app's current one."""
        apps.save(self, Context(self, Path(), str, self.warnings.append, started_ms=STARTED_MS))
        headers = [header for kind, header, _ in self.entries if kind == "release"]
        return [(header["release"]["number"], header["app"]["current"]) for header in headers]


def test_sources_come_first_and_then_the_current_and_the_stable_release() -> None:
    double = Double(released_ms=STARTED_MS - 1)
    assert (double.save(), double.warnings) == ([(3, 3), (1, 3), (2, 3)], [])
    assert [body for _, _, body in double.entries[:3]] == [b"source b1", b"source b2", b"source b3"]


def test_a_release_that_waits_for_its_command_is_saved_but_not_as_the_current_one() -> None:
    double = Double(is_held=True)
    assert double.save() == [(1, 1), (3, 1), (2, 1)]
    assert double.warnings == ["the release command of web, release 3, had not succeeded; a restore starts release 1"]


def test_a_release_command_that_finished_during_the_backup_is_named() -> None:
    double = Double(released_ms=STARTED_MS + 1)
    double.save()
    assert ["web, release 3, finished during the backup" in each for each in double.warnings] == [True]


def test_a_source_that_no_node_has_is_named_but_a_lost_daemon_fails_the_backup() -> None:
    double = Double(failure=UnavailableError("no node has it"))
    assert len(double.save()) == 3
    assert double.warnings == ["the source of web, release 2, is not in the backup: no node has it"]
    with pytest.raises(UnreachableError):
        Double(failure=UnreachableError("cannot connect to the daemon")).save()


def test_a_restore_names_what_stays_stopped_paused_or_unset() -> None:
    def entry(kind: str, **header: object) -> Entry:
        return Entry("apps", kind, header, io.BytesIO())

    restorable = [
        *(entry("release", app={"name": "web"}), entry("release", app={"name": "old", "is_stopped": True})) * 2,
        *(entry("secret", name=name) for name in ("git:follow:web", "git:follow:removed", "KEY")),
    ]
    entries, warnings = [*restorable, entry("left_behind", labels="n1 disk={ssd}", zones="")], []
    assert [*follow_ups.with_warnings(iter(entries), Context(None, Path(), str, warnings.append))] == restorable
    labels, stopped, paused = warnings
    assert "(n1 disk={ssd})" in labels and "`freecloud apps start old`" in stopped
    assert "`freecloud git resume web`" in paused and "webhook" in paused


def test_each_kind_of_thing_that_no_archive_holds_has_its_advice() -> None:
    state = LedgerState()
    laptop = replace(member(1), may_vote=False, zone="home", labels=(("disk", "ssd"),))
    state._facts.members[laptop.node_id] = laptop
    found = left_behind(state, 0, [None, replace(RECORD, node_id=laptop.node_id, expose="all")], has_objects=False)
    assert found.keys() == follow_ups.ADVICE.keys()
    assert {kind: text for kind, text in found.items() if text} == {
        "labels": f"{laptop.name} disk=ssd",
        "zones": "home",
        "part_time": laptop.name,
        "expose_all": laptop.name,
    }
