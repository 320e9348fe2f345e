"""Scheduled runs into a folder: the check of the disk, and incomplete archives. One section stands in for the mesh."""

from __future__ import annotations

import json
import os
import shutil
from dataclasses import replace
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from daemon.backup.archiving import catalog, disk_marker, operations, sections
from daemon.backup.archiving.encryption import ArchiveKey
from daemon.backup.archiving.locations import Folder
from daemon.backup.schedule import child
from daemon.backup.schedule.child import Previous
from daemon.backup.schedule.problems import Writer, find_problem
from daemon.backup.schedule.records import Record, Schedule, Success
from daemon.backup.schedule.runner import verification_of
from daemon.backup.schedule.timing import NEVER_MS, finished, should_verify
from daemon.config.limits import NodeLimits
from daemon.monitoring.alerts import rules
from daemon.monitoring.alerts.findings import Observation
from daemon.version import FEATURE_LEVEL
from mesh.errors import ExhaustedError, FailedError

KEY = ArchiveKey(bytes(16), 65536, 3, bytes(32))


class Runs:
    def __init__(self, path: Path) -> None:
        path.mkdir()
        self.path, self.folder = path, Folder(path)
        self.record = Record(Schedule(str(path), NEVER_MS // 1000, "", 2, "n", 0), 0)

    def save(self, archive, context):
        self._during(context)
        return {}

    def run(self, during=lambda context: None, **options) -> str:
        self._during, last, marker = during, self.record.success, self.record.schedule.marker
        previous = Previous(last.name, last.last_complete) if last else Previous()
        made = child.back_up(
            self.folder, KEY, None, self.path.parent, keep=2, previous=previous, marker=marker, **options
        )
        success = Success("n", 0, 0, made["location"], 0, made["warnings"], made["last_complete"])
        self.record = finished(self.record, success, made["marker"], verification_of(made, success))
        return success.name

    def kept(self) -> list[str]:
        return [each.name for each in catalog.archives(self.folder.files())]

    def unmount(self) -> Path:
        away = self.path.rename(self.path.with_name("away"))
        self.path.mkdir()
        return away

    def alerts(self) -> list[tuple[str, str]]:
        seen = Observation()
        rules.check_backup(seen, find_problem(self.record, 0, Writer.RUNNING, str))
        return [(each.code, each.summary) for each in seen.found.values()]


@pytest.fixture
def runs(tmp_path, monkeypatch):
    made, clock = Runs(tmp_path / "disk"), count(1000)
    monkeypatch.setattr(sections, "SECTIONS", ("apps",))
    monkeypatch.setattr(sections, "load", lambda name: made)
    monkeypatch.setattr(operations, "mesh_id", lambda client: "aaaaaaaa1111")
    monkeypatch.setattr(operations, "archive_level", lambda client: FEATURE_LEVEL)
    monkeypatch.setattr(operations.postgres, "managed_databases", lambda client: {})
    monkeypatch.setattr(child, "time", SimpleNamespace(time=lambda: next(clock), monotonic=lambda: 0.0))
    return made


def omit(context):
    context.warn("something harmless")
    context.warn_of_omission("a source is missing")


def test_only_the_disk_that_was_set_is_written_to(runs):
    first = runs.run()
    assert disk_marker.mark(runs.folder) == runs.record.schedule.marker
    away = runs.unmount()
    for _ in ("a bare mount point", "the disk of another schedule"):
        with pytest.raises(FailedError, match="is not on the disk"):
            runs.run()
        assert runs.kept() == []
        disk_marker.mark(runs.folder)
    shutil.rmtree(runs.path)
    shutil.copytree(away, runs.path)  # as after replugging, only the content is the same
    assert [first, runs.run()] == runs.kept()


def test_a_disk_that_leaves_during_a_run_fails_it(runs):
    with pytest.raises(FailedError, match="is not on the disk"):
        runs.run(lambda context: runs.unmount())
    assert runs.folder.files() == {}


def test_a_schedule_without_a_marker_adopts_the_folder_with_its_archives(runs):
    unmarked = runs.record.schedule
    runs.run()
    runs.folder.delete(runs.record.schedule.marker)
    runs.record = Record(unmarked, 0, success=runs.record.success)
    away = runs.unmount()
    with pytest.raises(FailedError, match="none of the earlier archives"):
        runs.run()
    away.rename(runs.path)
    runs.run()
    assert runs.record.schedule.marker in runs.folder.files()


def test_incomplete_archives_open_the_alert_and_push_out_no_complete_one(runs):
    complete = [runs.run(lambda context: context.warn("something harmless")) for _ in range(3)]
    assert (runs.kept(), runs.alerts()) == (complete[1:], [])
    partial = [runs.run(omit) for _ in range(3)]
    assert runs.kept() == complete[1:] + partial[1:]
    assert runs.alerts() == [("backup-failed", "the scheduled backup is incomplete: a source is missing")]
    for name in partial:  # as an earlier release leaves them
        runs.folder.delete(catalog.flag_of(name))
    mended = runs.run()
    assert (runs.kept(), runs.alerts()) == ([complete[2], partial[2], mended], [])
    assert {mended, runs.run(), runs.record.schedule.marker} == set(runs.folder.files())


def test_a_verification_that_loads_no_database_has_not_passed_and_is_repeated(runs, monkeypatch):
    no_room = ExhaustedError("the disk is too full", code="limit.disk-mark")
    outcomes = iter([no_room, no_room, no_room, None])
    monkeypatch.setattr(operations, "verify", lambda location, key, progress, load: load("postgres", [None]))
    monkeypatch.setattr(child.postgres, "try_loading", lambda entry, context: next(outcomes))
    runs.record = Record(replace(runs.record.schedule, every_s=60), 0)
    made = [runs.run(verify_with=NodeLimits()) for _ in range(3)]
    assert runs.alerts() == [("backup-failed", "the scheduled backup is not verified: the disk is too full")]
    assert should_verify(runs.record, runs.record.due_ms)
    assert runs.kept() == made[1:]
    runs.run(verify_with=NodeLimits())
    assert not runs.alerts() and not should_verify(runs.record, runs.record.due_ms)


def listed(runs: Runs):
    mesh, marker = operations.mesh_id(None), runs.record.schedule.marker
    return child.listing(runs.folder, mesh, keep=2, marker=marker)


def test_the_listing_foretells_what_each_run_deletes(runs):
    for during in (None, None, omit, None, None):
        before = listed(runs)
        runs.run(during) if during else runs.run()
        gone = [each["name"] for each in before["archives"] if each["name"] not in runs.kept()]
        foretold = [each["name"] for each in before["archives"] if each["expires_next"]]
        assert len(foretold) == before["expiring"]
        assert set(gone) <= set(foretold) if during else gone == foretold
    assert gone


def test_the_listing_names_other_archives_and_is_bounded(runs):
    own = runs.run()
    other = child.scheduled_name("f" * 32, 0)
    for name in (other, os.fsdecode(b"caf\xe9.fcbackup"), "notes.txt"):
        (runs.path / name).write_bytes(b"123")
    found = [(each["name"], each["source"]) for each in listed(runs)["archives"]]
    assert found == [(own, "schedule"), (other, "other-mesh"), ("caf?.fcbackup", "manual")]
    for number in range(300):
        (runs.path / f"{number}{'é' * 100}.fcbackup").touch()
    listing = listed(runs)
    assert (listing["total"], listing["archives"][0]["name"]) == (303, own)
    assert len(json.dumps(listing)) < child.LISTING_BYTES_MAX + 1024
    runs.unmount()
    with pytest.raises(FailedError, match="is not on the disk"):
        listed(runs)
