"""Replays a base backup and archived WAL in a scratch server, which neither archives nor replicates.

The sandbox cannot reach the bucket. Its restore command writes the name that it needs to WORK/wanted, and waits until
the daemon has put that file into a directory that it can only read. An empty file means that the archive has none.
"""

from __future__ import annotations

import os
import re
import secrets
import shutil
import stat
import tarfile
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from pathlib import Path, PurePosixPath

import trio

from daemon.postgres.archive_store import PIECE_BYTES, ArchiveStore, BlockingReader
from daemon.postgres.context import PostgresContext
from daemon.postgres.postmaster import Postmaster, start_postmaster
from daemon.postgres.programs import Command
from daemon.postgres.sessions import local_session
from mesh.errors import DamagedError, DeadlineError, ExhaustedError, FailedError, FreecloudError
from scheduler.agent.closed_folders import remove_tree
from scheduler.postgres import archive
from scheduler.postgres.archive import REPLAY_MS_MAX, SEGMENT, SEGMENT_BYTES, Replay
from scheduler.postgres.settings import FIXED, HBA
from scheduler.runtimes.shim_log import RotatedLog
from scheduler.volumes.links import give_volume
from scheduler.volumes.tools.workers import disk_errors

Show = Callable[[str], None]

AHEAD = 4
"""The segments that are fetched before the server asks for them."""

POLL_S, LOGIN_EVERY_S = 0.02, 0.1
SPARE_BYTES = 256 << 20
REPLAYED_BYTES_MAX = 2 << 30
"""An estimate of the WAL that a server keeps while it replays: that of two checkpoints."""

LOG_BYTES, LOG_LINE_BYTES = 1 << 20, 4096
WANTED = re.compile(rb"([0-9A-F]{24}|[0-9A-F]{8}\.history)\n")
NOT_REACHED = "recovery ended before configured recovery target was reached"

# An exit status above 125 stops the recovery; any other failure would pass for the end of the archive.
FETCH = """\
echo "$1" > "$HOME/wanted" || exit 255
file="$FEED/$1"
until [ -e "$file" ] && command exec 3< "$file"; do sleep 0.02 || exit 255; done
cat <&3 > "$2" || exit 255
[ -s "$2" ]
"""

SETTINGS = {
    **FIXED,
    "shared_preload_libraries": "",
    "min_dynamic_shared_memory": "0",
    "hot_standby": "off",  # so no setting has to match the primary's
    "archive_mode": "off",
    "max_wal_senders": "0",
    "max_logical_replication_workers": "0",
    "autovacuum": "off",
    "fsync": "off",
    "shared_buffers": "32MB",
    "max_wal_size": "128MB",
    "max_connections": "20",
    "superuser_reserved_connections": "3",
    "max_locks_per_transaction": "1024",  # pg_dump locks every table
    "recovery_target_action": "promote",  # a paused server keeps the locks of unfinished transactions
}


class TargetNotReached(FailedError):
    """The archive has no commit after the target time."""


class Scratch:
    """One replay into the directory `data`, whose parent is the server's working directory."""

    def __init__(self, context: PostgresContext, replay: Replay, data: Path, show: Show) -> None:
        self._context, self._replay, self._data, self._show = context, replay, data, show
        self._store = ArchiveStore(context.files, context.require_server().id)
        self._feed = context.programs.root / "jobs" / secrets.token_hex(8)

    @asynccontextmanager
    async def server(self, target: Mapping[str, str] | None = None) -> AsyncIterator[Postmaster]:
        """Provide a writable server with the commits up to a target, or with all. The caller deletes `data`.

        Args:
            target: Settings such as `recovery_target_time`.

        Raises:
            TargetNotReached: The archive ends before the first commit after the target.
        """
        context = self._context
        check_space(context, self._replay)
        prefix = await context.programs.install(context.require_server().files)
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._remove_feed)
            began = trio.current_time()
            with disk_errors("cannot unpack the base backup"), trio.move_on_after(REPLAY_MS_MAX / 1000) as unpacking:
                await self._unpack()
                await trio.to_thread.run_sync(self._prepare, target or {})
            if unpacking.cancelled_caught:
                raise _too_slow()
            port, files = context.programs.free_port(), self._feed
            options = (f"--config-file={files / 'postgresql.conf'}", f"--hba-file={files / 'pg_hba.conf'}")
            arguments = ("postgres", "-D", str(self._data), "-p", str(port), *options)
            command = Command(prefix, arguments, self._data.parent, {"FEED": str(files)}, (files,), port)
            log = RotatedLog(str(files / "log"), file_bytes_max=LOG_BYTES, files=1, line_bytes_max=LOG_LINE_BYTES)
            stack.callback(log.close)
            postmaster = await stack.enter_async_context(start_postmaster(context.programs, command, log, _ignore))
            await self._recover(postmaster, began + REPLAY_MS_MAX / 1000)
            yield postmaster

    async def _remove_feed(self) -> None:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(remove_tree, self._feed)

    async def _unpack(self) -> None:
        base = self._replay.base

        async def counted() -> AsyncIterator[bytes]:
            done_bytes = 0
            async for piece in pieces:
                done_bytes += len(piece)
                self._show(f"unpacking the base backup: {min(99, 100 * done_bytes // max(1, base.data_bytes))}%")
                yield piece

        await self._context.programs.prepare()
        await trio.Path(self._feed).mkdir()
        async with aclosing(self._store.read_base(base)) as pieces:
            await trio.to_thread.run_sync(unpack, BlockingReader(counted()), self._feed / "data")

    def _prepare(self, target: Mapping[str, str]) -> None:
        """Hand the unpacked directory over to PostgreSQL's user, and write the configuration."""
        unpacked = self._feed / "data"
        (unpacked / "standby.signal").unlink(missing_ok=True)
        (unpacked / "recovery.signal").touch(0o600)
        give_volume(unpacked, self._context.programs.owner)
        remove_tree(self._data)
        unpacked.rename(self._data)
        (self._data.parent / "wanted").unlink(missing_ok=True)
        self._feed.chmod(0o755)
        settings = SETTINGS | {
            "restore_command": '/bin/sh "$FEED/fetch" %f %p',
            "recovery_target_timeline": str(self._replay.history.timeline),
            **target,
        }
        configuration = "".join(f"{name} = '{value}'\n" for name, value in settings.items())
        for name, text in (("postgresql.conf", configuration), ("pg_hba.conf", HBA), ("fetch", FETCH)):
            (self._feed / name).write_text(text)
            (self._feed / name).chmod(0o644)

    async def _recover(self, postmaster: Postmaster, deadline: float) -> None:
        """Feed the server until it admits sessions."""
        failure: FreecloudError | None = _too_slow()

        async def watch_exit() -> None:
            nonlocal failure
            why = (await postmaster.wait_exit()).why
            failure = (TargetNotReached if NOT_REACHED in why else FailedError)("cannot replay the archive", why=why)
            nursery.cancel_scope.cancel()

        async def feed() -> None:
            nonlocal failure
            try:
                with disk_errors("cannot fetch archived WAL"):
                    await self._keep_feeding()
            except FreecloudError as error:
                failure = error
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.deadline = deadline
            nursery.start_soon(watch_exit)
            nursery.start_soon(feed)
            while failure is not None:
                await trio.sleep(LOGIN_EVERY_S)
                with suppress(FreecloudError, trio.BrokenResourceError):  # it refuses sessions until it has recovered
                    async with local_session(postmaster.port, self._context.password()):
                        failure = None
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _keep_feeding(self) -> None:
        replay, present = self._replay, set[str]()
        first, count = replay.base.first, replay.last - replay.base.first + 1
        while True:
            wanted = await trio.to_thread.run_sync(_read_wanted, self._data.parent / "wanted")
            needed = [wanted] if wanted else []
            if SEGMENT.fullmatch(wanted):
                number = archive.segment_number(wanted)
                needed += [replay.history.name_of(number + 1 + each) for each in range(AHEAD)]
                self._show(f"replaying WAL: segment {min(count, max(1, number - first + 1))} of at most {count}")
                for name in present - set(needed):
                    await trio.Path(self._feed / name).unlink()
                present &= set(needed)
            if name := next((name for name in needed if name not in present), ""):
                await self._fetch(name)
                present.add(name)
            else:
                await trio.sleep(POLL_S)

    async def _fetch(self, name: str) -> None:
        replay, new = self._replay, trio.Path(self._feed / "new")
        if self._context.core.headroom.data_use().free_bytes < SPARE_BYTES:
            raise _no_space(f"less than {SPARE_BYTES >> 20} MiB are left")
        content = self._store.read_file(replay.base.generation, name)
        if replay.tail and name == replay.tail[0].segment:
            exists, content = True, self._store.read_tail(replay.base.generation, replay.tail)
        elif SEGMENT.fullmatch(name):
            number = archive.segment_number(name)
            exists = replay.base.first <= number <= replay.last and name == replay.history.name_of(number)
        else:
            exists = await self._store.has_file(replay.base.generation, name)
        async with await new.open("wb") as file, aclosing(content) as pieces:
            while exists and (piece := await anext(pieces, b"")):
                await file.write(piece)
        await new.chmod(0o644)
        await new.rename(self._feed / name)


def check_space(context: PostgresContext, replay: Replay) -> None:
    """Raise ExhaustedError unless this node's disk has room for a replay."""
    wal_bytes = min(REPLAYED_BYTES_MAX, (replay.last - replay.base.first + 1 + AHEAD) * SEGMENT_BYTES)
    needed, free = replay.base.data_bytes + wal_bytes + SPARE_BYTES, context.core.headroom.data_use().free_bytes
    if free < needed:
        raise _no_space(f"it needs about {needed >> 20} MiB, and {free >> 20} MiB are free")


def unpack(source: BlockingReader, target: Path) -> None:
    """Extract the files and directories of a tar stream into a new directory, which only the daemon can use. Blocks."""
    target.mkdir(0o700)
    try:
        with tarfile.open(fileobj=source, mode="r|", bufsize=PIECE_BYTES) as tar:  # type: ignore[call-overload]
            while (member := tar.next()) is not None:
                tar.members.clear()
                path = PurePosixPath(member.name)
                if path.is_absolute() or ".." in path.parts or not (member.isdir() or member.isreg()):
                    raise DamagedError(f"the base backup has the invalid entry {member.name[:200]!r}")
                if member.isdir():
                    (target / path).mkdir(0o700, exist_ok=True)
                else:
                    with os.fdopen(os.open(target / path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
                        shutil.copyfileobj(tar.extractfile(member), file, PIECE_BYTES)
    except tarfile.TarError as error:
        raise DamagedError("cannot unpack the base backup", why=str(error)) from error


def _read_wanted(path: Path) -> str:
    """Return the name that the restore command last asked for, or "" while there is none."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except FileNotFoundError:
        return ""
    try:
        match = WANTED.fullmatch(os.read(descriptor, 64)) if stat.S_ISREG(os.fstat(descriptor).st_mode) else None
    finally:
        os.close(descriptor)
    return match[1].decode() if match else ""


def _ignore(message: str) -> None:
    """Take a FATAL message; the one that stops the server becomes the error."""


def _too_slow() -> DeadlineError:
    return DeadlineError("cannot replay the archive", why=f"timed out after {REPLAY_MS_MAX // 3_600_000} hours")


def _no_space(why: str) -> ExhaustedError:
    what, hint = "this node's disk is too full to replay the archive", "free some space, or use another node"
    return ExhaustedError(what, why=why, hint=hint, code="limit.disk-mark")
