"""Root does not start a node in another user's state directory."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from daemon.config import ownership
from daemon.config.ownership import check_owner
from mesh.errors import RefusedError
from tests.e2e.cluster import freecloud

pytestmark = [pytest.mark.integration, pytest.mark.skipif(os.geteuid() != 0, reason="chown needs root")]

USER = 54321


@pytest.fixture(autouse=True)
def _without_sudo(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SUDO_UID", raising=False)
    monkeypatch.setattr(ownership, "is_main_process", lambda: False)


def users(folder: Path, *inside: str) -> Path:
    for path in (folder, *(folder / name for name in inside)):
        path.mkdir()
        os.chown(path, USER, USER)
    return folder


@pytest.mark.parametrize("words", [("up",), ("up", "--detach"), ("join", "fc1_token", "--detach")], ids=" ".join)
def test_a_start_is_refused_before_any_file_changes(tmp_path: Path, words: tuple[str, ...]) -> None:
    home = users(tmp_path / "home", "identity")
    before = home.stat()
    done = freecloud(*words, home=home, extra={"SUDO_UID": str(USER)})
    assert done.status == 4 and "without sudo" in done.err and str(USER) in done.err, done
    assert list(home.rglob("*")) == [home / "identity"] and home.stat().st_ctime_ns == before.st_ctime_ns


def test_a_new_directory_is_refused_only_below_the_users_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(users(tmp_path / "pi")))
    with pytest.raises(RefusedError, match=f"sudo -u '#{USER}' freecloud up"):
        check_owner(tmp_path / "pi/.local/share/freecloud")
    check_owner(users(tmp_path / "srv") / "freecloud")
    check_owner(tmp_path / "new/freecloud")


def test_a_link_to_the_users_directory_is_refused(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(users(tmp_path / "home"))
    with pytest.raises(RefusedError):
        check_owner(tmp_path / "link")


def test_root_keeps_a_directory_that_it_has_been_running_in(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SUDO_UID", str(USER))
    home = users(tmp_path / "home", "identity")
    with pytest.raises(RefusedError):
        check_owner(home)
    (home / "boot").touch()
    check_owner(home)


@pytest.mark.parametrize("sign", ["is_main_process", "_is_mount_point"])
def test_a_containers_volume_may_belong_to_anybody(tmp_path: Path, sign: str, monkeypatch: pytest.MonkeyPatch) -> None:
    volume = users(tmp_path / "volume", "identity")
    monkeypatch.setattr(ownership, sign, lambda *path: True)
    check_owner(volume)
    monkeypatch.setenv("SUDO_UID", str(USER))
    with pytest.raises(RefusedError):
        check_owner(volume)


def test_mount_points_are_found_in_the_mount_table(tmp_path: Path) -> None:
    assert ownership._is_mount_point(Path("/proc")) and not ownership._is_mount_point(tmp_path)
