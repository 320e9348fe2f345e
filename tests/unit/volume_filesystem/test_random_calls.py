"""Random system calls give the same results in the mount as in a plain folder, and the store keeps them."""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import random
import stat
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from tests.tiers import sized
from tests.unit.volume_filesystem.mounts import NEEDS_ROOT, Mounted

pytestmark = [pytest.mark.integration, NEEDS_ROOT]

NAMES = ("a", "b", "c", "d", "é" * 127)
XATTRS = ("user.a", "user.b", "trusted.c")
MODES = (0o644, 0o755, 0o2775, 0o6755, 0o4644, 0o1777)
OPEN_FILES_MAX = 6
AT_EMPTY_PATH = 0x1000

libc = ctypes.CDLL(None, use_errno=True)


def checked(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), "")


def attributes(status: os.stat_result) -> tuple[int, ...]:
    common = (status.st_mode, status.st_uid, status.st_gid, status.st_rdev)
    return common if stat.S_ISDIR(status.st_mode) else (*common, status.st_nlink, status.st_size)


def tree(folder: Path) -> dict[str, object]:
    """Describe all files below a folder, and check each directory's link count, types and inode numbers."""
    found: dict[str, object] = {}
    for entry in list(os.scandir(folder)):
        path, status = Path(entry.path), entry.stat(follow_symlinks=False)
        assert entry.inode() == status.st_ino
        assert entry.is_dir(follow_symlinks=False) == stat.S_ISDIR(status.st_mode)
        content: object = None
        if stat.S_ISDIR(status.st_mode):
            content = tree(path)
            assert status.st_nlink in (1, 2 + sum(child.is_dir(follow_symlinks=False) for child in path.iterdir()))
        elif stat.S_ISREG(status.st_mode):
            content = path.read_bytes()
        elif stat.S_ISLNK(status.st_mode):
            content = path.readlink()
        names = [name for name in os.listxattr(path, follow_symlinks=False) if name in XATTRS]
        xattrs = {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
        found[entry.name] = (attributes(status), content, xattrs)
    return found


class Caller:
    """Makes calls in one folder. Two callers with one seed make the same calls while their results agree."""

    def __init__(self, root: Path, seed: int) -> None:
        self.before_rename: Callable[[], object] = lambda: None
        self.root = root
        self.random = random.Random(seed)
        self.open_files: list[int] = []
        self.calls: list[Callable[[], object]] = [getattr(self, name) for name in dir(self) if name.startswith("call_")]

    def step(self) -> tuple[str, object]:
        call = self.random.choice(self.calls)
        try:
            return call.__name__, call()
        except OSError as error:
            return call.__name__, errno.errorcode[error.errno]

    def close_all(self) -> None:
        while self.open_files:
            os.close(self.open_files.pop())

    def path(self) -> Path:
        return self.root.joinpath(*self.random.choices(NAMES, k=self.random.choice((1, 1, 1, 2, 2, 3))))

    def file(self) -> int:
        if not self.open_files:
            raise OSError(errno.EBADF, "")
        return self.random.choice(self.open_files)

    def size(self) -> int:
        return self.random.randrange(self.random.choice((10, 5000, 200_000)))

    def keep(self, descriptor: int) -> None:
        self.open_files.append(descriptor)
        if len(self.open_files) > OPEN_FILES_MAX:
            os.close(self.open_files.pop(self.random.randrange(OPEN_FILES_MAX)))

    def call_open(self) -> None:
        flags = self.random.choice((0, os.O_CREAT, os.O_CREAT | os.O_EXCL, os.O_TRUNC, os.O_CREAT | os.O_APPEND))
        descriptor = os.open(self.path(), flags | os.O_RDWR | os.O_NOFOLLOW, self.random.choice(MODES))
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            self.keep(descriptor)
        else:
            os.close(descriptor)

    def call_open_unnamed(self) -> None:
        if self.random.random() < 0.3:
            self.keep(os.open(self.path().parent, os.O_TMPFILE | os.O_RDWR, 0o640))

    def call_link_open_file(self) -> None:
        checked(libc.linkat(self.file(), b"", -1, bytes(self.path()), AT_EMPTY_PATH))

    def call_write(self) -> int:
        return os.pwrite(self.file(), self.random.randbytes(self.size()), self.size())

    def call_write_mapped(self) -> None:
        descriptor = self.file()
        if size := os.fstat(descriptor).st_size:
            with mmap.mmap(descriptor, size) as mapped:
                offset = self.random.randrange(size)
                mapped[offset : offset + 50] = self.random.randbytes(min(50, size - offset))

    def call_read(self) -> bytes:
        descriptor = self.file()
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        return os.pread(descriptor, self.size(), self.size())

    def call_truncate(self) -> None:
        os.ftruncate(self.file(), self.size())

    def call_allocate(self) -> None:
        os.posix_fallocate(self.file(), self.size(), self.size() + 1)

    def call_fstat(self) -> tuple[int, ...]:
        return attributes(os.fstat(self.file()))

    def call_lstat(self) -> tuple[int, ...]:
        return attributes(self.path().lstat())

    def call_list(self) -> list[str]:
        return sorted(path.name for path in self.path().parent.iterdir())

    def call_mkdir(self) -> None:
        self.path().mkdir(self.random.choice(MODES))

    def call_rmdir(self) -> None:
        self.path().rmdir()

    def call_unlink(self) -> None:
        self.path().unlink()

    def call_special(self) -> None:
        kind = self.random.choice((stat.S_IFLNK, stat.S_IFIFO, stat.S_IFSOCK))
        if kind == stat.S_IFLNK:
            self.path().symlink_to(self.random.choice(NAMES))
        else:
            os.mknod(self.path(), kind | 0o644)

    def call_link(self) -> None:
        os.link(self.path(), self.path(), follow_symlinks=False)

    def call_rename(self) -> None:
        self.before_rename()
        checked(libc.renameat2(-1, bytes(self.path()), -1, bytes(self.path()), self.random.choice((0, 0, 1, 2))))

    def call_chmod(self) -> None:
        self.path().chmod(self.random.choice(MODES))

    def call_chown(self) -> None:
        os.lchown(self.path(), self.random.choice((-1, 0, 7)), self.random.choice((-1, 0, 65535)))

    def call_set_times(self) -> tuple[int, int]:
        path, times = self.path(), (self.random.randrange(-(10**18), 10**18), self.random.randrange(10**18))
        os.utime(path, ns=times, follow_symlinks=False)
        return path.lstat().st_atime_ns, path.lstat().st_mtime_ns

    def call_set_xattr(self) -> None:
        name, value = self.random.choice(XATTRS), self.random.randbytes(self.random.randrange(40))
        os.setxattr(self.path(), name, value, self.random.choice((0, os.XATTR_CREATE, os.XATTR_REPLACE)))

    def call_get_xattr(self) -> bytes:
        return os.getxattr(self.path(), self.random.choice(XATTRS))

    def call_remove_xattr(self) -> None:
        os.removexattr(self.path(), self.random.choice(XATTRS))


def compare(folder: Path, seed: int, rounds: int, calls_per_round: int) -> None:
    (folder / "plain").mkdir()
    plain, tested = Caller(folder / "plain", seed), Caller(folder, seed)
    with Mounted(folder) as mounted:
        for _ in range(rounds):
            tested.root = mounted.path
            for index in range(calls_per_round):
                if index % 50 == 0:
                    mounted.send("hold" if index % 200 else "release")
                assert tested.step() == plain.step()
            plain.close_all()
            tested.close_all()
            expected = tree(plain.root)
            assert tree(mounted.path) == expected
            mounted.send("release")
            mounted.crash_and_restart()
            tested.before_rename = partial(mounted.send, "release")  # renaming an older file waits for a commit
            assert tree(mounted.path) == expected
        inodes = {path.lstat().st_ino for path in plain.root.rglob("*")}
        mounted.wait_for(inodes=1 + len(inodes))


def test_random_calls_match_a_plain_folder(tmp_path: Path) -> None:
    compare(tmp_path, seed=0, rounds=1, calls_per_round=2000)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(1, sized(5, full=41)))
def test_many_random_calls_match_a_plain_folder(tmp_path: Path, seed: int) -> None:
    compare(tmp_path, seed, rounds=4, calls_per_round=3000)
