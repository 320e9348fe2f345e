"""Owners, mount modes, and the behaviour that random calls do not reach."""

from __future__ import annotations

import os
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from scheduler.volumes.filesystem.files import FILE_BYTES_MAX
from tests.unit.volume_filesystem.mounts import NEEDS_ROOT, ROOT, Mounted

pytestmark = [pytest.mark.integration, NEEDS_ROOT]

FIRST_ID = 700_000


@pytest.fixture(scope="module")
def mounted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mounted]:
    with Mounted(tmp_path_factory.mktemp("semantics"), first_id=FIRST_ID) as mount:
        yield mount


@pytest.fixture
def folder(mounted: Mounted, request: pytest.FixtureRequest) -> Path:
    path = mounted.path / request.node.name
    path.mkdir()
    path.chmod(0o777)
    return path


def shell(folder: Path, uid: int, gid: int, script: str) -> subprocess.CompletedProcess[str]:
    command = ["sh", "-ec", script]
    return subprocess.run(command, cwd=folder, user=uid, group=gid, extra_groups=[], capture_output=True, text=True)


def ids(path: Path) -> tuple[int, int]:
    return path.stat().st_uid, path.stat().st_gid


def test_owners_follow_the_range_of_each_node(tmp_path: Path) -> None:
    with Mounted(tmp_path, first_id=FIRST_ID) as mounted:
        mounted.path.chmod(0o777)
        assert shell(mounted.path, FIRST_ID + 7, FIRST_ID + 8, "touch user").returncode == 0
        (mounted.path / "daemon").touch()
        assert ids(mounted.path / "daemon") == (FIRST_ID, FIRST_ID)
        mounted.send()
    with Mounted(tmp_path, first_id=900_000) as mounted:
        assert ids(mounted.path / "user") == (900_007, 900_008)
    with Mounted(tmp_path, first_id=5000, count=1) as mounted:
        assert ids(mounted.path / "user") == (5000, 5000)


def test_an_ordinary_user_mounts_for_itself_only(tmp_path: Path) -> None:
    with Mounted(tmp_path, user=4000) as mounted:
        script = f"cd {mounted.path}; echo text > file; sync file; stat -c %u:%g file; cat file"
        assert shell(Path("/"), 4000, 4001, script).stdout == "4000:4001\ntext\n"
        with pytest.raises(PermissionError):
            (mounted.path / "file").read_bytes()


def test_the_containers_of_an_ordinary_user_have_their_own_owners(tmp_path: Path) -> None:
    with Mounted(tmp_path, user=4000, first_id=FIRST_ID) as mounted:
        script = "cd /mnt/mount; touch file; chown 7:8 file; setpriv --reuid 7 tee file; stat -c %u:%g file"
        command = ["nsenter", "--user", "--mount", f"--target={mounted.process.pid}", "sh", "-ec", script]
        assert subprocess.check_output(command, input=b"text ") == b"text 7:8\n"
        mounted.send()
    with Mounted(tmp_path, first_id=900_000) as mounted:
        assert ids(mounted.path / "file") == (900_007, 900_008)


@pytest.mark.parametrize(("mode", "expected"), [(0o666, ""), (0o600, "this user cannot open /dev/fuse")])
def test_the_probe_names_a_closed_device(tmp_path: Path, mode: int, expected: str) -> None:
    program = (
        "import pathlib, sys; from scheduler.volumes.filesystem import probe;"
        "from tests.unit.volume_filesystem.driver import become, use_own_device;"
        f"use_own_device(pathlib.Path(sys.argv[1]), {mode}); become(4000); print(probe.why_no_mount())"
    )
    assert subprocess.check_output([sys.executable, "-c", program, tmp_path], cwd=ROOT, text=True).strip() == expected


def test_the_mount_is_private_and_gives_no_privileges(mounted: Mounted) -> None:
    flags = os.ST_NOSUID | os.ST_NODEV
    assert os.statvfs(mounted.path).f_flag & flags == flags
    assert not (mounted.folder / "mount").is_mount()


def test_permissions_are_checked(folder: Path) -> None:
    (folder / "private").touch(0o600)
    assert "Permission denied" in shell(folder, FIRST_ID + 1, FIRST_ID + 1, "cat private").stderr


@pytest.mark.parametrize("script", ["echo >> file", "truncate -s 1 file", ": > file", "fallocate -l 9 file"])
def test_a_modification_clears_the_privileges_of_a_file(folder: Path, script: str) -> None:
    (folder / "file").write_bytes(b"text")
    (folder / "file").chmod(0o6777)
    assert shell(folder, FIRST_ID + 1, FIRST_ID + 1, script).returncode == 0
    assert stat.S_IMODE((folder / "file").stat().st_mode) == 0o777


def test_a_listing_has_each_lasting_name_once_and_ends_while_names_change(folder: Path) -> None:
    names = {f"{index:0>100}" for index in range(600)}
    for name in names:
        (folder / name).touch()
    seen = []
    with os.scandir(folder) as entries:
        for entry in entries:
            seen.append(entry.name)
            assert len(seen) <= len(names)
            (folder / entry.name).rename(folder / f"{entry.name}.old")
    assert set(seen) == names


def test_times_follow_each_change(folder: Path) -> None:
    path = folder / "file"
    path.touch()
    for change, changes_content, changes_folder in (
        (lambda: path.write_bytes(b"x"), True, False),
        (lambda: os.truncate(path, 5), True, False),
        (lambda: path.chmod(0o600), False, False),
        (lambda: os.setxattr(path, "user.a", b""), False, False),
        (lambda: os.link(path, folder / "link"), False, True),
        (lambda: (folder / "link").rename(folder / "other"), False, True),
        (lambda: (folder / "other").unlink(), False, True),
    ):
        before, folder_before = path.stat(), folder.stat()
        change()
        assert path.stat().st_ctime_ns > before.st_ctime_ns
        assert (path.stat().st_mtime_ns > before.st_mtime_ns) == changes_content
        assert (folder.stat().st_mtime_ns > folder_before.st_mtime_ns) == changes_folder


def test_a_large_hole_does_not_count_as_disk_use(folder: Path) -> None:
    with (folder / "sparse").open("wb") as file:
        os.pwrite(file.fileno(), b"x", 1 << 40)
        os.fsync(file.fileno())
    assert 0 < (folder / "sparse").stat().st_blocks * 512 < 32 << 20


def test_values_that_a_store_cannot_hold_are_refused_or_clamped(folder: Path, mounted: Mounted) -> None:
    with (folder / "file").open("wb", buffering=0) as file:
        with pytest.raises(OSError, match="too large"):
            os.pwrite(file.fileno(), b"x", FILE_BYTES_MAX)
        with pytest.raises(OSError, match="too large"):
            file.truncate(FILE_BYTES_MAX + 1)
    with pytest.raises(OSError, match="too long"):
        (folder / ("x" * 256)).touch()
    acl = bytes.fromhex("02000000 01000600ffffffff 04000400ffffffff 20000400ffffffff")
    with pytest.raises(OSError, match="not supported"):
        os.setxattr(folder / "file", "system.posix_acl_access", acl)
    os.utime(folder / "file", (-(1 << 50), 1 << 50))
    mounted.send()
    assert (folder / "file").stat().st_mtime_ns == (1 << 63) - 1
