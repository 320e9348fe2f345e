"""The real volume tools, sandbox, restic and REST server, on a store that is a dictionary."""

from __future__ import annotations

import hashlib
import os
import stat
from contextlib import asynccontextmanager, suppress

from daemon.apps.volumes.rest_server import serve_repository
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.runtime import NodeAppLimits
from scheduler.volumes.tools.tools import Job, Source, VolumeTools
from scheduler.volumes.tools.worker import attributes
from scheduler.volumes.tools.worker.tree import remove, scan
from tests.tools.restic import programs, require_restic
from tests.unit.scheduler_runtime.rungs import GROUPS


class StoreDouble:
    def __init__(self):
        self.files = {}

    async def size(self, path):
        return len(self.files[path]) if path in self.files else None

    async def read(self, path, first, end, emit):
        await emit(self.files[path][first:end])

    async def write(self, path, chunks, size_bytes):
        self.files[path] = b"".join([bytes(chunk) async for chunk in chunks])

    async def delete(self, path):
        self.files.pop(path, None)

    async def pages(self, folder):
        yield [(path[-64:], len(content)) for path, content in self.files.items() if path.startswith(f"{folder}/")]


def contents(folder, *, exact_times=True):
    """Describe everything about a directory that a snapshot must keep."""
    described, first_names = {}, {}
    for path, entry in sorted(scan(str(folder)).items()):
        content = None
        if entry.is_file:
            with (folder / path).open("rb") as file:
                content = hashlib.file_digest(file, "sha256").hexdigest(), first_names.setdefault(entry.identity, path)
        elif stat.S_ISLNK(entry.mode):
            content = os.readlink(folder / path)  # noqa: PTH115
        mtime = entry.mtime_ns if exact_times else round(entry.mtime_ns / 1e9, 3)
        described[path] = (oct(entry.mode), mtime, content, attributes.read(str(folder / path)))
    return described


def overwrite(path, content, offset=0):
    """Change a file's content, and keep its mtime."""
    before = path.stat()
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(content)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def change_at_random(folder, rng):
    def pick():
        return folder.joinpath(*rng.choices("abc", k=rng.choice((1, 1, 2, 2, 3))))

    def is_plain(path):
        return not any(each.is_symlink() for each in (path, *path.parents)) and not path.is_fifo()

    path, other, action = pick(), pick(), rng.randrange(14)
    if not is_plain(path.parent) or not is_plain(other) or (action < 5 and not is_plain(path)):
        return
    with suppress(OSError):  # many changes do not fit the tree
        [
            lambda: path.write_bytes(rng.randbytes(rng.choice((0, 5, 5, 40_000)))),
            lambda: path.write_bytes(rng.randbytes(5)),
            lambda: overwrite(path, rng.randbytes(2)),
            lambda: os.truncate(path, rng.randrange(60_000)),
            lambda: path.chmod(rng.choice((0o500, 0o755, 0o700))),
            lambda: path.mkdir(parents=True),
            lambda: path.rename(other),
            lambda: path.hardlink_to(other),
            lambda: path.hardlink_to(other),
            lambda: path.symlink_to(rng.choice(("a", "../b", "missing"))),
            lambda: os.mkfifo(path) if rng.random() < 0.2 else None,
            lambda: remove(str(path)),
            lambda: os.setxattr(path, f"user.{rng.choice('xy')}", rng.randbytes(3), follow_symlinks=False),
            lambda: os.removexattr(path, "user.x", follow_symlinks=False),
        ][action]()


async def allow():
    pass


async def stream(content, size=50_000):
    for offset in range(0, len(content), size):
        yield content[offset : offset + size]


class Rig:
    """One app's volumes, in a directory that other users can pass through."""

    def __init__(self, home, sandbox, store=None, user="web.volumes"):
        require_restic()
        self.home, self.store, self.job = home, store or StoreDouble(), Job(user, home / f"job-{user}")
        self.tools = VolumeTools(ProcessRuntime(sandbox, groups=GROUPS), sandbox, NodeAppLimits(), programs())
        self.owner = sandbox.owner_of(user)
        self.latest, self.pauses = {}, 0

    def volume(self, name):
        (self.home / name).mkdir(mode=0o700, exist_ok=True)
        return self.home / name

    def give(self, folder):
        """Give the app's user the files that the test wrote."""
        for path in (folder, *(folder / name for name in scan(str(folder)))) if self.owner else ():
            if path.lstat().st_uid != self.owner:
                os.chown(path, self.owner, self.owner, follow_symlinks=False)

    def source(self, name, pause=True):
        return Source(name, self.home / name, self.home / f"{name}.state", pause, self.latest.get(name, ""))

    def repository(self):
        return serve_repository(self.store, check_write=allow)

    @asynccontextmanager
    async def count_pause(self):
        self.pauses += 1
        yield

    async def save(self, *names, live=(), paused=None):
        sources = [self.source(name, name not in live) for name in (*names, *live)]
        for source in sources:
            self.give(source.folder)
        async with self.repository() as repository:
            saved = await self.tools.save(self.job, sources, repository, paused or self.count_pause)
        self.latest |= {name: each.snapshot for name, each in saved.items()}
        return saved

    async def restore(self, snapshot, name="restored", base=""):
        async with self.repository() as repository:
            await self.tools.restore(self.job, repository, snapshot, self.home / name, base)
        return self.home / name

    async def dump(self, snapshot):
        async with self.repository() as repository, self.tools.dump(repository, snapshot) as chunks:
            return b"".join([chunk async for chunk in chunks])
