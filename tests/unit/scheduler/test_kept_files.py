"""Which files of a container are worth keeping, and for how long a node keeps the files of ended replicas."""

from __future__ import annotations

import os
from unittest.mock import MagicMock, Mock

import pytest

from scheduler.agent.kept import layers
from scheduler.agent.kept.model import (
    KEEP_S,
    LARGE_BYTES,
    PER_APP_MAX,
    PER_NODE_MAX,
    SetAside,
    due_to_go,
    expects_successor,
)

SCRATCH = ("tmp/upload", "run/nginx.pid", "var/cache/apt/list", "var/log/app/out", "etc/hosts", "app/server.log")


def make_layer(folder, *paths):
    for path in paths:
        (folder / "upper" / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / "upper" / path).write_text(path)
    return folder / "upper"


def files_in(folder):
    return sorted(str(path.relative_to(folder)) for path in folder.rglob("*") if not path.is_dir())


def test_caches_logs_and_mount_points_are_no_data(tmp_path):
    upper = make_layer(tmp_path, *SCRATCH)
    (upper / "app/settings").touch()
    assert not layers.holds_data(upper, ["/app/settings"])
    layers.extract(upper, ["/app/settings"], tmp_path / "changes")
    assert not (tmp_path / "changes").exists()
    assert layers.holds_data(upper, [])


def test_data_is_extracted_with_its_journals_and_without_the_rest(tmp_path):
    data = ["app/notes.db", "store/000003.log", "store/CURRENT", "tmp/kept.sqlite"]
    upper = make_layer(tmp_path, *SCRATCH[1:], *data)
    os.mkfifo(upper / "app/pipe")
    (upper / "outside").symlink_to(tmp_path)
    layers.extract(upper, [], tmp_path / "changes")
    assert files_in(tmp_path / "changes") == data
    assert sorted(path.name for path in (tmp_path / "changes").iterdir()) == ["app", "outside", "store", "tmp"]


def test_cleaning_a_layer_leaves_its_data_and_its_folders(tmp_path):
    upper = make_layer(tmp_path, *SCRATCH, "app/notes.db")
    layers.clean(upper, [])
    assert files_in(upper) == ["app/notes.db"]
    assert (upper / "var/log/app").is_dir()


def aside(number, app="web", size_bytes=1):
    return SetAside(str(number), app, KEEP_S + number, size_bytes)


def test_files_go_when_their_time_is_over():
    assert due_to_go([aside(1), aside(2)], KEEP_S + 1, is_disk_low=False) == {"1": "7 days have passed"}


@pytest.mark.parametrize(("count", "apps"), [(PER_APP_MAX + 1, 1), (PER_NODE_MAX + 1, PER_NODE_MAX)])
def test_the_oldest_files_go_when_there_are_too_many(count, apps):
    kept = [aside(number, f"app{number % apps}") for number in range(count)]
    assert list(due_to_go(kept, 0, is_disk_low=False)) == ["0"]


def test_a_disk_that_is_nearly_full_loses_the_largest_files_and_no_small_ones():
    kept = [aside(1), aside(2, size_bytes=9 * LARGE_BYTES), aside(3, size_bytes=LARGE_BYTES)]
    assert due_to_go(kept, 0, is_disk_low=False) == {}
    assert list(due_to_go(kept, 0, is_disk_low=True)) == ["2"]
    assert due_to_go(kept[:1], 0, is_disk_low=True) == {}


@pytest.mark.parametrize(("home", "expected"), [("n1", True), ("n2", False)])
def test_the_folder_of_a_stopped_app_waits_only_on_the_node_of_its_volumes(monkeypatch, home, expected):
    monkeypatch.setattr("scheduler.agent.kept.model.current_manifest", Mock())
    plan = Mock(app="web", volume_app="web", replica_id="web-1", release=1, bundle="b", volumes=[Mock()])
    state = MagicMock(apps={"web": Mock(next_replica=3, current=1)}, releases={("web", 1): Mock(bundle="b")})
    state.volumes.apps = {"web": Mock(node=home)}
    state.runs.is_stopped.return_value = True
    assert expects_successor(state, "n1", plan) is expected
