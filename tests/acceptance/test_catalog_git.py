"""Git keeps a push through a power cut with the settings that the catalog's Gitea gives it."""

import configparser
import shutil
import subprocess

import pytest

from tests.e2e.mounts import PowerDisk
from tests.tools.docs import ROOT

pytestmark = [pytest.mark.nightly, pytest.mark.root]


def git(folder, *words):
    command = ["git", "-C", folder, "-c", "user.name=Ada", "-c", "user.email=ada@example.com", *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


def sync(*words):
    subprocess.run(["sync", *words], check=True, timeout=60)


def test_a_power_cut_after_a_push_leaves_the_repository_whole(tmp_path):
    if not PowerDisk.works() or not shutil.which("git"):
        pytest.skip("needs git, loop devices and mkfs.ext4")
    settings = configparser.ConfigParser()
    settings.read_string("[DEFAULTS]\n" + (ROOT / "daemon/apps/catalog/entries/gitea/app.ini").read_text())
    disk, clone = PowerDisk(tmp_path / "disk"), tmp_path / "clone"
    disk.make(64 << 20)
    try:
        git(tmp_path, "init", "--bare", "--initial-branch=main", repository := disk.folder / "repository")
        for key, value in settings["git.config"].items():
            git(repository, "config", key, value)
        sync("--file-system", repository)
        git(tmp_path, "init", "--initial-branch=main", clone)
        git(clone, "commit", "--allow-empty", "--message=pushed")
        git(clone, "push", repository, "main")
        (disk.folder / "other").write_text("another program's sync makes the names of Git's new files durable")
        sync(disk.folder / "other")

        disk.cut()
        disk.restore()
        git(repository, "fsck")
        assert git(repository, "log", "--format=%s") == "pushed\n"
    finally:
        disk.remove()
