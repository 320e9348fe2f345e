"""The switch to a data directory and its stamps under crashes, and the choice of a directory."""

import itertools
import os
import shutil
import subprocess
from pathlib import Path, PurePath

import pytest

from cli.service import unit
from daemon.cluster.set_aside import keep_content
from daemon.config.data_record import (
    INCOMING,
    MOVED,
    Directory,
    Marker,
    Phase,
    Record,
    read_record,
    write_marker,
    write_record,
)
from daemon.config.home import DATA_FOLDERS, Home
from daemon.disk.directory import data_in_use
from daemon.disk.target import check_place, check_source, prepare_directory
from mesh.errors import RefusedError
from scheduler.builds.programs import can_share
from scheduler.runtimes.sandbox import SandboxLevel


class Crash(BaseException):
    pass


def fill(root, text):
    for name in DATA_FOLDERS:
        (root / name).mkdir(parents=True, exist_ok=True)
        (root / name / "file").write_text(text)


def switching(folder, *, is_back):
    """Return a state directory whose move has just been committed."""
    home, disk = Home(folder / "home"), folder / "disk"
    home.identity.mkdir(parents=True)
    fill(disk, "old" if is_back else "new")
    write_marker(disk, Marker("id", ""))
    if is_back:
        fill(home.root / INCOMING, "new")
        for name in DATA_FOLDERS:
            (home.root / name).symlink_to(disk / name)
        write_record(home, Record(None, Phase.SWITCHING, old=Directory(str(disk), "id")))
    else:
        fill(home.root, "old")
        write_record(home, Record(Directory(str(disk), "id"), Phase.SWITCHING, old=Directory(MOVED)))
    return home


@pytest.mark.parametrize("is_back", [False, True])
def test_a_crash_at_any_rename_of_a_switch_or_a_stamp_leaves_the_new_copy_usable(tmp_path, monkeypatch, is_back):
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    rename, left = os.rename, 0

    def rename_or_crash(*paths):
        nonlocal left
        if (left := left - 1) == 0:
            raise Crash
        rename(*paths)

    monkeypatch.setattr(os, "rename", rename_or_crash)
    for step in itertools.count(1):
        left, home = 0, switching(tmp_path / str(step), is_back=is_back)
        left = step
        try:
            with data_in_use(home):
                pass
            break
        except Crash:
            with data_in_use(home):
                assert {(home.root / name / "file").read_text() for name in DATA_FOLDERS} == {"new"}
                assert read_record(home).phase is Phase.DELETING
    assert step > len(DATA_FOLDERS)


@pytest.fixture
def moved(tmp_path):
    with data_in_use(home := switching(tmp_path, is_back=False)):
        return home


def test_a_data_directory_that_lacks_a_folder_is_refused(moved):
    shutil.rmtree(moved.volumes.resolve())
    with pytest.raises(RefusedError, match="volumes is missing"), data_in_use(moved):
        pass


def test_a_folder_in_place_of_a_link_is_refused_and_a_missing_link_is_created(moved):
    moved.volumes.unlink()
    moved.volumes.mkdir()
    with pytest.raises(RefusedError, match="must be a link"), data_in_use(moved):
        pass
    moved.volumes.rmdir()
    with data_in_use(moved):
        assert (moved.volumes / "file").read_text() == "new"


def test_no_build_gets_a_path_in_or_above_the_data_directory(moved):
    for path in (moved.data_directory(), moved.volumes.resolve()):
        assert not can_share(path, SandboxLevel.LANDLOCK, moved.root)


def test_a_path_that_sandboxes_show_is_refused(moved):
    with pytest.raises(RefusedError, match="apps can read"):
        check_place(moved, Path("/usr/local/data"))


def test_the_owners_own_link_is_not_moved(tmp_path):
    (tmp_path / "volumes").symlink_to("elsewhere")
    with pytest.raises(RefusedError, match="is a symbolic link"):
        check_source(Home(tmp_path), tmp_path / "disk")


def test_a_file_system_without_permissions_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(Path, "chmod", lambda path, mode: None)  # a double of FAT, which ignores the call
    with pytest.raises(RefusedError, match="does not support file permissions"):
        prepare_directory(tmp_path / "data")
    assert not (tmp_path / "data").exists()


@pytest.mark.integration
@pytest.mark.skipif(shutil.which("systemd-escape") is None, reason="needs systemd-escape")
def test_a_system_unit_is_ordered_after_every_mount_that_could_hold_the_data():
    paths = ["/.mnt", "/.mnt/my-disk 2", "/.mnt/my-disk 2/100%é"]
    names = subprocess.check_output(["systemd-escape", "--path", "--suffix=mount", *paths], text=True).split()
    settings = unit.Settings({"home": "/var/lib/freecloud"})
    text = unit.render(settings, python="/p", user=False, environment_file="/e", data_directory=PurePath(paths[-1]))
    assert f"After={' '.join(names)}\n" in text
    assert unit.parse(text) == settings


def test_chunks_that_are_set_aside_stay_on_the_data_disk_outside_its_lost_and_found(moved, monkeypatch):
    monkeypatch.setattr(os, "sync", lambda: None)
    moved.bundles.mkdir()
    keep_content(moved, "1.set-aside")
    assert (moved.lost_and_found / "1.set-aside/chunks/file").samefile(moved.chunks / "file")
    assert not (moved.data_directory() / "lost+found").exists()
