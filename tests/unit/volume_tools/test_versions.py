"""The copies of a mounted file in its volume, on real files without a namespace."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from scheduler.volumes.tools.worker import versions
from scheduler.volumes.tools.worker.protocol import WorkerError


def start(home: Path, shipped: str, *, is_mounted: bool = False) -> tuple[Path, str]:
    """Return the file that a run gets, and the content of the changed copy that it replaces."""
    (home / "shipped").write_text(shipped)
    (folder := home / "volume").mkdir(exist_ok=True)
    request = {"folder": str(folder), "shipped": str(home / "shipped"), "image": str(home), "path": "/etc/app.json"}
    name, replaced = versions.choose(request | {"user": f"{os.getuid()}:{os.getgid()}", "is_mounted": is_mounted})
    return folder / name, replaced and (folder / replaced).read_text()


def test_the_name_of_a_copy_never_changes_because_volumes_depend_on_it(tmp_path):
    assert start(tmp_path, "one")[0].name == "app.json.aead77afce82ada0"


def test_an_edit_replaces_a_copy_and_only_a_changed_one_stays(tmp_path):
    first, _ = start(tmp_path, "one")
    second, replaced = start(tmp_path, "two")
    assert (first.exists(), second.read_text(), replaced) == (False, "two", "")
    second.write_text("changed")
    assert start(tmp_path, "two") == (second, "")
    third, replaced = start(tmp_path, "three")
    assert (third.read_text(), replaced) == ("three", "changed")
    assert start(tmp_path, "three") == (third, "")
    assert start(tmp_path, "two")[0].read_text() == "changed"  # as in a rollback


def test_an_edit_that_takes_over_the_change_replaces_nothing(tmp_path):
    start(tmp_path, "one")[0].write_text("changed")
    assert start(tmp_path, "changed")[1] == ""


def test_a_release_command_leaves_the_copy_of_the_running_replica_alone(tmp_path):
    running, _ = start(tmp_path, "one")
    assert start(tmp_path, "two", is_mounted=True)[0].read_text() == "two"
    with running.open("r+") as file:
        file.write("late")
    assert start(tmp_path, "two")[1] == "late"


def test_an_imported_link_is_not_mounted(tmp_path):
    copy, _ = start(tmp_path, "one")
    copy.unlink()
    copy.symlink_to(tmp_path / "shipped")
    with pytest.raises(WorkerError, match="not a regular file"):
        start(tmp_path, "one")
