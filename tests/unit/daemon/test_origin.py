"""A state directory is recognised after changes to its files' metadata, and a copy or a restored backup is not."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from consensus.ledger.boot import begin_boot, boot_counter, note_registered
from consensus.log.disk import RealDisk
from daemon.cluster import origin
from daemon.cluster.origin import original_fingerprint, record_origin, renew_origin
from daemon.config.home import Home, place_of
from tests.tiers import missing_in_kernel

STORE = b"s" * 16


def starts_as_a_copy(home: Home) -> bool:
    disk = RealDisk(home.root)
    origin.check_log_files(home)
    place = original_fingerprint(home, boot_counter(disk))
    start = begin_boot(disk, STORE, os.urandom, fingerprint=place)
    record_origin(home, place, start.boot.counter)
    if not start.copied:
        note_registered(disk, start.boot, fingerprint=place)
    return start.copied


def shell(home: Home, script: str) -> None:
    """Run a script beside the directory, once the file system's clock has moved on."""
    tick = home.root.with_name("tick")
    tick.touch()
    began = tick.stat().st_ctime_ns
    while tick.stat().st_ctime_ns == began:
        tick.touch()
    subprocess.run(script, shell=True, check=True, cwd=home.root.parent)


@pytest.fixture
def old_home(tmp_path: Path) -> Home:
    """A directory last used by a version that writes no `origin` file."""
    home = Home(tmp_path / "home")
    home.root.mkdir()
    begin_boot(RealDisk(home.root), STORE, os.urandom, fingerprint=place_of(home))
    return home


@pytest.fixture(params=["as it is", "no birth times", "no fallocate"])
def home(old_home: Home, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Home:
    """A started directory on this file system, or with a double of a system call that others lack."""
    if request.param == "no birth times":
        monkeypatch.setattr(origin, "_birth_time_ns", lambda path: None)
    if request.param == "no fallocate":
        monkeypatch.setattr(origin, "_reserve", lambda descriptor: False)
    shell(old_home, "cp -a home before-upgrade")
    assert not starts_as_a_copy(old_home)
    if origin.file_identity(old_home.place) is None:
        missing_in_kernel("this file system has neither birth times nor file handles")
    return old_home


@pytest.mark.parametrize(
    "change",
    [
        "chmod -R go-rw home",
        "chmod -R a+rX home",
        "chown -R $(id -u):$(id -g) home",
        "cp -al home $(mktemp -u -p .)",
        "mv home elsewhere && mv elsewhere home",
    ],
)
def test_changed_metadata_does_not_make_a_copy(home: Home, change: str) -> None:
    for _ in range(2):
        shell(home, change)
        assert not starts_as_a_copy(home)
        renew_origin(home)


@pytest.mark.parametrize("flags", ["", "-d 2001-01-01"])
def test_touch_makes_a_copy_only_without_reserved_blocks(home: Home, flags: str) -> None:
    shell(home, f"find home -exec touch {flags} {{}} +")
    assert starts_as_a_copy(home) == home.origin_link.is_symlink()


def test_a_backup_of_a_running_node_is_detected_when_it_is_restored_without_links(home: Home) -> None:
    shell(home, "cp -a home backup")
    renew_origin(home)
    shell(home, "cp -p backup/boot backup/place backup/origin home")
    assert starts_as_a_copy(home)


@pytest.mark.parametrize("before", ["true", "chmod -R go-rw home"])
@pytest.mark.parametrize(
    "restore",
    [
        "cp -a home backup && rm -r home && cp -a backup home",
        "cp -r home backup && rm -r home && mv backup home",
        "cp -al home backup && rm -r home && mv backup home",
        "cp -a home backup && cp -a backup/. home",
        "cp -r home backup && cp backup/boot backup/place backup/origin home",
        "tar cf backup.tar home && tar xf backup.tar",
        "tar cf backup.tar home && tar xf backup.tar --overwrite",
        "cp -a before-upgrade/. home",
    ],
)
def test_a_copy_or_a_restored_backup_is_detected_at_every_start(home: Home, before: str, restore: str) -> None:
    shell(home, before)
    shell(home, restore)
    assert starts_as_a_copy(home)
    renew_origin(home)
    shell(home, "chmod -R go-rw home")
    assert starts_as_a_copy(home)


def test_a_restore_that_replaces_only_the_changed_log_is_detected_at_every_start(old_home: Home) -> None:
    if origin._birth_time_ns(old_home.place) is None:
        missing_in_kernel("this file system has no birth times")
    shell(old_home, "mkdir home/log && echo old > home/log/1.log")
    shell(old_home, "chmod -R go-rw home/log && touch home/log/1.log")
    assert not starts_as_a_copy(old_home)
    shell(old_home, "cp -a home/log backup && echo new > home/log/1.log")
    shell(old_home, "cp -a backup/1.log home/log/.part && mv home/log/.part home/log/1.log")  # as `rsync -a` does
    assert starts_as_a_copy(old_home)
    shell(old_home, "echo written >> home/log/1.log")
    assert starts_as_a_copy(old_home)


def test_a_copy_made_before_the_upgrade_is_detected(old_home: Home) -> None:
    shell(old_home, "cp -a home backup && rm -r home && mv backup home")
    assert starts_as_a_copy(old_home)


def test_the_previous_version_still_recognises_the_directory(home: Home) -> None:
    assert not begin_boot(RealDisk(home.root), STORE, os.urandom, fingerprint=place_of(home)).copied


def test_a_damaged_origin_file_is_ignored(home: Home) -> None:
    with home.origin.open("r+b") as file:
        file.write(b"9")
    assert not starts_as_a_copy(home)


@pytest.mark.parametrize("handle", [None, b"reused"])
def test_without_birth_times_and_unique_handles_the_change_time_decides(
    old_home: Home, monkeypatch: pytest.MonkeyPatch, handle: bytes | None
) -> None:
    monkeypatch.setattr(origin, "_file_handle", lambda path: handle)
    monkeypatch.setattr(origin, "_birth_time_ns", lambda path: None)
    assert not starts_as_a_copy(old_home)
    assert sorted(path.name for path in old_home.root.iterdir()) == ["boot", "place"]
    shell(old_home, "chmod -R go-rw home")
    assert starts_as_a_copy(old_home)
