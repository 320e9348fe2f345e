"""A state directory is recognised after changes to its files' metadata, and a copy or a restored backup is not."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from consensus.ledger.boot import boot_counter, next_start, note_registered
from consensus.log.disk import RealDisk
from daemon.cluster import origin
from daemon.cluster.origin import original_place, record_origin
from daemon.config.home import Home, place_of

STORE = b"s" * 16


def starts_as_a_copy(home: Home) -> bool:
    disk = RealDisk(home.root)
    place = original_place(home, boot_counter(disk))
    start = next_start(disk, STORE, os.urandom, place=place)
    record_origin(home, place, start.boot.counter)
    if not start.copied:
        note_registered(disk, start.boot, place=place)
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
    next_start(RealDisk(home.root), STORE, os.urandom, place=place_of(home))
    return home


@pytest.fixture
def home(old_home: Home) -> Home:
    shell(old_home, "cp -a home before-upgrade")
    assert not starts_as_a_copy(old_home)
    if not old_home.origin.exists():
        pytest.skip("this file system has no birth times, or cannot reserve blocks")
    return old_home


@pytest.mark.parametrize(
    "change",
    [
        "chmod -R go-rw home",
        "chmod -R a+rX home",
        "chown -R $(id -u):$(id -g) home",
        "find home -exec touch {} +",
        "find home -exec touch -d 2001-01-01 {} +",
        "cp -al home $(mktemp -u -p .)",
        "mv home elsewhere && mv elsewhere home",
    ],
)
def test_changed_metadata_does_not_make_a_copy(home: Home, change: str) -> None:
    for _ in range(2):
        shell(home, change)
        assert not starts_as_a_copy(home)


@pytest.mark.parametrize("before", ["true", "chmod -R go-rw home"])
@pytest.mark.parametrize(
    "restore",
    [
        "cp -a home backup && rm -r home && cp -a backup home",
        "cp -r home backup && rm -r home && mv backup home",
        "cp -al home backup && rm -r home && mv backup home",
        "cp -a home backup && cp -a backup/. home",
        "tar cf backup.tar home && tar xf backup.tar",
        "cp -a before-upgrade/. home",
    ],
)
def test_a_copy_or_a_restored_backup_is_detected_at_every_start(home: Home, before: str, restore: str) -> None:
    shell(home, before)
    shell(home, restore)
    assert starts_as_a_copy(home)
    shell(home, "chmod -R go-rw home")
    assert starts_as_a_copy(home)


def test_a_copy_made_before_the_upgrade_is_detected(old_home: Home) -> None:
    shell(old_home, "cp -a home backup && rm -r home && mv backup home")
    assert starts_as_a_copy(old_home)


def test_the_previous_version_still_recognises_the_directory(home: Home) -> None:
    assert not next_start(RealDisk(home.root), STORE, os.urandom, place=place_of(home)).copied


def test_a_damaged_origin_file_is_ignored(home: Home) -> None:
    with home.origin.open("r+b") as file:
        file.write(b"9")
    assert not starts_as_a_copy(home)


def test_without_birth_times_the_change_time_decides(old_home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(origin, "_birth_time_ns", lambda path: None)
    assert not starts_as_a_copy(old_home)
    assert sorted(path.name for path in old_home.root.iterdir()) == ["boot", "place"]
    shell(old_home, "chmod -R go-rw home")
    assert starts_as_a_copy(old_home)
