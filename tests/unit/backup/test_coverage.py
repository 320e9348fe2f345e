"""A mesh says when no backup holds its data, and refuses a destination that would be lost with a node."""

from __future__ import annotations

import argparse
import io
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from cli.backup import folders
from cli.providers import prompts
from daemon.backup.coverage import MANUAL_LASTS_MS, Coverage, find_missing_backup
from daemon.backup.own_folders import node_folder_around
from daemon.backup.schedule.problems import Writer, find_problem
from daemon.backup.schedule.records import Record, Schedule
from daemon.base.clock import when
from mesh.errors import MissingError, RefusedError, UnavailableError

NOW_MS = 1_800_000_000_000
RECENT, OLD = when(NOW_MS - MANUAL_LASTS_MS + 1000), when(NOW_MS - MANUAL_LASTS_MS)


@pytest.mark.parametrize(
    ("facts", "summary"),
    [
        ({}, "this mesh has files, but no backup is scheduled"),
        ({"data": ["tables", "volumes", "postgres"]}, "has SQL tables, volumes and PostgreSQL databases, but"),
        ({"scheduled": True}, "but its first scheduled backup has not been made yet"),
        ({"last_manual_at": OLD}, "no backup is scheduled, and the last manual one is from 2027-01-08"),
        ({"last_manual_at": RECENT}, None),
        ({"scheduled": True, "last_success_at": OLD}, None),
        ({"data": []}, None),
    ],
)
def test_data_without_a_backup_is_named(facts, summary):
    coverage = {"data": ["objects"], "scheduled": False, "last_success_at": None, "last_manual_at": None}
    found = find_missing_backup(coverage | facts, NOW_MS)
    assert found is None if summary is None else summary in found["summary"]


class Index:
    def __init__(self) -> None:
        self.applied, self.reads, self.objects, self.is_available = 0, 0, {}, True

    @contextmanager
    def opened(self):
        if not self.is_available:
            raise UnavailableError("the index is being fetched")
        self.reads += 1
        yield self

    def buckets(self):
        return [SimpleNamespace(name=name, objects=count, old_versions=0) for name, count in self.objects.items()]


def test_an_index_is_read_only_after_it_has_changed():
    index, nothing = Index(), SimpleNamespace(apps={}, databases={})
    state = SimpleNamespace(secrets={}, volumes=nothing, postgres=nothing)
    coverage = Coverage(SimpleNamespace(ledger=SimpleNamespace(state=state), keys=None))
    files = SimpleNamespace(indexes=SimpleNamespace(parts=lambda: {index: index.opened}))

    def look():
        return coverage.describe(files, Index())["data"], index.reads

    assert look() == ([], 0)
    index.applied, index.objects = 1, {"photos": 0}
    assert look() == look() == ([], 1)
    index.applied, index.objects = 2, {"photos": 1}
    assert look() == look() == (["objects"], 2)
    index.applied, index.is_available = 3, False
    assert look() == (["objects"], 2)


@pytest.fixture
def home(tmp_path, monkeypatch):
    """Return a state directory with a data directory, beside another node's and some links."""
    monkeypatch.chdir(tmp_path)
    for name in ("home/identity/node.pem", "other/identity/node.pem", "data/freecloud-data.json", "usb/a", "moved/a"):
        Path(name).parent.mkdir(parents=True)
        Path(name).touch()
    for link, target in {"link": "home", "home/chunks": "../data/chunks", "home/volumes": "../moved"}.items():
        Path(link).symlink_to(target)
    Path("home/out").symlink_to("../usb")
    return tmp_path / "home"


@pytest.mark.parametrize(
    ("path", "around"),
    [
        ("home", "home"),
        ("home/new/deep", "home"),
        ("usb/../home/backups", "home"),
        ("link/backups", "home"),
        ("other/backups", "other"),
        ("data/backups", "data"),
        ("home/chunks/backups", "data"),
        ("moved/backups", "moved"),
        ("home-backups", ""),
        ("home/out", ""),
        (".", ""),
    ],
)
def test_a_node_s_folders_are_recognized_by_any_path(home, path, around):
    assert node_folder_around(Path(path), home).rpartition("/")[2] == around


def test_a_schedule_that_writes_into_the_state_directory_is_a_problem():
    record = Record(Schedule("/state/backups", 60, "", 7, "n1", 0), 0, node_folder="the state directory /state")
    found = find_problem(record, 0, Writer.RUNNING, str)
    assert found.summary.endswith("would be lost with n1: /state/backups is in the state directory /state")


def prepare(home, location, *, incremental=False):
    folders.prepare_for_create(argparse.Namespace(location=location, incremental=incremental), home)


def type_at_terminal(monkeypatch, typed):
    monkeypatch.setattr(prompts, "can_ask", lambda: True)
    monkeypatch.setattr("sys.stdin", io.StringIO(typed))


@pytest.mark.parametrize("location", ["link/new/", "home/mesh.fcbackup"])
def test_a_manual_backup_into_the_state_directory_is_refused_before_any_question(home, location, monkeypatch):
    type_at_terminal(monkeypatch, "y\n")
    with pytest.raises(RefusedError, match="would be lost with the node's data"):
        prepare(home, location)
    assert not (home / "new").exists()


@pytest.mark.parametrize(("location", "incremental"), [("usb/x/y/", False), ("usb/x/y/b", False), ("usb/x/y", True)])
def test_a_missing_folder_is_created_only_after_a_yes(home, location, incremental, monkeypatch, capsys):
    with pytest.raises(MissingError, match="mount its disk"):
        prepare(home, location, incremental=incremental)
    type_at_terminal(monkeypatch, "\ny\n")
    with pytest.raises(MissingError):
        prepare(home, location, incremental=incremental)
    assert "this node's own disk" in capsys.readouterr().err and not Path("usb/x").exists()
    prepare(home, location, incremental=incremental)
    assert list(Path("usb/x/y").iterdir()) == [] and Path("usb/x/y").stat().st_mode & 0o777 == 0o700


def test_no_folder_is_created_where_fstab_expects_a_disk(home, monkeypatch):
    type_at_terminal(monkeypatch, "y\n")
    monkeypatch.setattr("daemon.disk.target.disks_of", lambda path: (str(home.parent / "usb"),))
    with pytest.raises(MissingError, match="no disk is mounted at"):
        prepare(home, "usb/backups/")
    assert not Path("usb/backups").exists()
