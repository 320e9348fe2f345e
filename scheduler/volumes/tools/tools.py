"""Saves, restores, imports and exports the volumes of one node.

An app has one restic repository, in which each snapshot holds the contents of one volume. All file access happens in
a worker, which runs in the sandbox as the app's user, or as root of the containers' user namespace. Every method raises
a FreecloudError with the cause of a failure, and kills its processes when it is cancelled.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import trio

from consensus.ledger.features.volume_records import Ownership
from mesh.errors import DeadlineError, MissingError, UsageError
from scheduler.containers.model import IMAGE_FOLDER
from scheduler.runtimes.procfs import boot_id
from scheduler.runtimes.runtime import NodeAppLimits, Runtime
from scheduler.runtimes.sandbox import Sandbox
from scheduler.volumes.calls import call
from scheduler.volumes.repository import Repository
from scheduler.volumes.tools import changes, dumping
from scheduler.volumes.tools.model import FirstMount, SeenFolder
from scheduler.volumes.tools.model import Job as Job
from scheduler.volumes.tools.model import Program as Program
from scheduler.volumes.tools.model import Saved as Saved
from scheduler.volumes.tools.model import Source as Source
from scheduler.volumes.tools.worker.restic import EMPTY
from scheduler.volumes.tools.worker.tree import ownership_of
from scheduler.volumes.tools.workers import Task, Workers, disk_errors, make_passage

UPLOAD_IDLE_S = 600.0


class VolumeTools:
    """The operations on the files of volumes.

    Args:
        programs: Finds or installs a program by its name.
    """

    def __init__(
        self,
        runtime: Runtime,
        sandbox: Sandbox,
        allowance: NodeAppLimits,
        programs: Callable[[str], Awaitable[Program]],
    ) -> None:
        self._workers = Workers(runtime, sandbox, allowance)
        self._programs = programs

    async def save(
        self,
        job: Job,
        sources: Sequence[Source],
        repository: Repository,
        paused: Callable[[], AbstractAsyncContextManager[None]],
        *,
        must_pause: bool = False,
    ) -> dict[str, Saved]:
        """Take a snapshot of each source. Those with `pause` are saved as they were at one instant.

        Args:
            paused: Pauses the app during its block, and raises if the pause ended early. It is used at most once.
            must_pause: Pause even if nothing has changed so far, because the instant of the pause matters.
        """
        what = "cannot take a snapshot"
        _check_ids(*(source.parent for source in sources if source.parent))
        if not repository.exists:
            sources = [source if source.parent == EMPTY else replace(source, parent="") for source in sources]
        saved = {}
        if not must_pause:
            saved = _unchanged(sources, await call(job.joins, changes.unchanged_records, sources))
        changed = [source for source in sources if source.name not in saved]
        if not changed:
            return saved
        restic = await self._programs("restic")
        with disk_errors(what):
            await self._workers.abandon(job)
            volumes = [await trio.to_thread.run_sync(self._prepare, job, source) for source in changed]
            outside = [await call(each.mount, ownership_of, str(each.folder)) if job.host else None for each in changed]
        request = {"task": "save", "volumes": volumes, "exists": repository.exists, "boot_id": boot_id()}
        folders, states = [source.folder for source in changed], [Path(volume["state"]) for volume in volumes]
        async with self._workers.start(job, Task(what, request, folders, states, repository, restic)) as worker:
            if any(source.pause for source in changed):
                await worker.expect("ready")
                async with paused():
                    await worker.send("paused")
                    await worker.expect("copied")
                await worker.send("resumed")
            results = await worker.expect("result")
        for source, seen in zip(changed, outside, strict=True):
            record = replace(changes.Record(*results[source.name]), outside=seen)
            _check_ids(record.snapshot)
            with disk_errors(what):
                await trio.to_thread.run_sync(changes.write_record, source, record)
            saved[source.name] = _saved(record)
        return saved

    async def restore(
        self,
        job: Job,
        repository: Repository,
        snapshot: str,
        into: Path,
        base: str = "",
        ownership: Ownership | None = None,
    ) -> None:
        """Make `into` equal to the snapshot, whatever it held, and flush it.

        Args:
            base: A snapshot that `into` was restored from and still equals. Only the difference is then verified.
            ownership: That of a container's folder, which the caller creates.
        """
        what = "cannot restore the snapshot"
        _check_ids(snapshot, base or EMPTY)
        restic = await _restic_for(self._programs, what, repository, snapshot)
        with disk_errors(what):
            await self._workers.abandon(job)
            was_kept = _is_created_by_caller(job) or await trio.to_thread.run_sync(self._workers.give, job, into)
        request = {"task": "restore", "snapshot": snapshot, "into": str(into), "base": base if was_kept else ""}
        task = Task(what, {**request, "ownership": _ids(ownership)}, (), (into,), repository, restic)
        async with self._workers.start(job, task) as worker:
            await worker.expect("result")

    async def unpack(
        self, job: Job, archive: AsyncIterable[bytes], into: Path, bytes_max: int, ownership: Ownership | None = None
    ) -> tuple[bool, bool]:
        """Unpack a tar archive, which may be compressed, into a new or empty directory, and flush it.

        Args:
            ownership: That of a container's folder, which the caller creates, unless the archive gives it.

        Returns:
            Whether the archive has files, and whether it is an export whose owners must stay as they are.

        Raises:
            UsageError: The archive is invalid, unsafe or too large. The caller removes what was unpacked.
        """
        what = "cannot import the archive"
        if not _is_created_by_caller(job):
            with disk_errors(what):
                await trio.to_thread.run_sync(self._workers.give, job, into)
        request = {"task": "unpack", "into": str(into), "bytes_max": bytes_max, "ownership": _ids(ownership)}
        async with self._workers.start(job, Task(what, request, writable=(into,))) as worker:
            with trio.move_on_after(UPLOAD_IDLE_S) as idle:
                async for chunk in archive:
                    if chunk and not await worker.write(chunk):
                        break
                    idle.deadline = trio.current_time() + UPLOAD_IDLE_S
            if idle.cancelled_caught:
                raise DeadlineError(what, why=f"no progress for {UPLOAD_IDLE_S:g} s")
            await worker.end_input()
            has_files, is_exact = await worker.expect("result")
        return has_files, is_exact

    async def prepare(self, job: Job, name: str, folder: Path, staging: Path, mount: FirstMount) -> bool:
        """Give an empty volume the image's files, or foreign files to the container's user. Return whether it has any.

        Args:
            staging: A path beside `folder` for the copy, which a repeated call completes.
        """
        request = {"task": "prepare", "folder": str(folder), "staging": str(staging), "image": str(IMAGE_FOLDER)}
        task = Task(
            f"cannot attach volume {name}", request | asdict(mount), (), (folder.parent,), image_id=mount.image_id
        )
        async with self._workers.start(job, task) as worker:
            return bool(await worker.expect("result"))

    async def carry(self, job: Job, name: str, folder: Path, staging: Path, seen: SeenFolder) -> None:
        """Fill an empty volume with a folder of a stopped container, and compare the copy with that."""
        what = f"cannot copy the container's files into volume {name}"
        request = {"task": "carry", "folder": str(folder), "staging": str(staging), "path": seen.path}
        if seen.image_id:
            request["root"] = str(IMAGE_FOLDER)
            task = Task(what, request, (), (folder.parent,), image_id=seen.image_id, layer=seen.root)
        else:
            task = Task(what, request | {"root": str(seen.root)}, (seen.root,), (folder.parent,))
        async with self._workers.start(job, task) as worker:
            await worker.expect("result")

    async def choose_copy(self, job: Job, folder: Path, shipped: Path, mount: FirstMount) -> tuple[str, str]:
        """Return the name of a volume's copy of a shipped file, and that of a changed copy that it replaces, or ""."""
        what = f"cannot keep the file {mount.path} in its volume"
        request = {"task": "choose", "folder": str(folder), "shipped": str(shipped), "image": str(IMAGE_FOLDER)}
        task = Task(what, request | asdict(mount), (shipped,), (folder,), image_id=mount.image_id)
        async with self._workers.start(job, task) as worker:
            name, replaced = await worker.expect("result")
        return name, replaced

    async def flatten(self, job: Job, folder: Path) -> None:
        """Give all files of a container's volume to its root, and flush them."""
        task = Task("cannot convert the container's volume", {"task": "flatten", "folder": str(folder)}, (), (folder,))
        async with self._workers.start(job, task) as worker:
            await worker.expect("result")

    @asynccontextmanager
    async def pack(self, job: Job, folder: Path, *, is_foreign: bool = False) -> AsyncIterator[AsyncIterator[bytes]]:
        """Stream a directory as a tar archive. After a failure, the stream raises in place of its end."""
        request = {"task": "pack", "folder": str(folder), "is_foreign": is_foreign}
        task = Task("cannot export the volume", request, readable=(folder,))
        async with self._workers.start(job, task) as worker, aclosing(worker.output()) as stream:
            yield stream

    def dump(
        self, repository: Repository, snapshot: str, ownership: Ownership | None = None
    ) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Stream a snapshot as a tar archive. See `dump_snapshot`."""
        return dump_snapshot(self._programs, repository, snapshot, ownership)

    async def prune(self, job: Job, repository: Repository, keep: Collection[str]) -> None:
        """Delete all other snapshots and their data. No other job may use the repository meanwhile."""
        _check_ids(*keep)
        if not repository.exists:
            return
        request, restic = {"task": "prune", "keep": list(keep)}, await self._programs("restic")
        task = Task("cannot delete old snapshots", request, repository=repository, restic=restic)
        async with self._workers.start(job, task) as worker:
            await worker.expect("result")

    async def repair(self, job: Job, repository: Repository) -> None:
        """Make the index agree with the pack files, so that no later snapshot refers to data that is gone."""
        if not repository.exists:
            return
        restic = await self._programs("restic")
        task = Task("cannot repair the snapshots' index", {"task": "repair"}, repository=repository, restic=restic)
        async with self._workers.start(job, task) as worker:
            await worker.expect("result")

    async def check(self, job: Job, repository: Repository) -> None:
        """Read the whole repository, and raise unless every snapshot in it can be restored."""
        if not repository.exists:
            return
        restic = await self._programs("restic")
        task = Task("cannot read the snapshots back", {"task": "check"}, repository=repository, restic=restic)
        async with self._workers.start(job, task) as worker:
            await worker.expect("result")

    def _prepare(self, job: Job, source: Source) -> dict[str, Any]:
        """Ready a source's state for the worker, and describe the source to it. Blocks."""
        if source.mount is None:
            source.folder.lstat()
        make_passage(source.state)
        is_known = changes.read_record(source) is not None
        changes.remove_record(source.state)  # the mirror is about to differ from the recorded snapshot
        self._workers.give(job, source.state / "work")
        paths = {"folder": str(source.folder), "state": str(source.state / "work"), "mount": changes.mount_key(source)}
        return {"name": source.name, "pause": source.pause, "parent": source.parent, "known": is_known, **paths}


@asynccontextmanager
async def dump_snapshot(
    programs: Callable[[str], Awaitable[Program]],
    repository: Repository,
    snapshot: str,
    ownership: Ownership | None = None,
) -> AsyncIterator[AsyncIterator[bytes]]:
    """Stream a snapshot as a tar archive with relative names, also on a node without a sandbox.

    Hard links become separate files. After a failure, the stream raises in place of its end.

    Args:
        ownership: That of a container's folder. The archive then begins with that folder and with the FIFOs.
    """
    _check_ids(snapshot)
    restic = await _restic_for(programs, dumping.WHAT, repository, snapshot)
    head = b"" if ownership is None else await dumping.container_head(restic, repository, snapshot, ownership)
    async with (
        dumping.dump(restic, repository, snapshot) if restic else aclosing(dumping.empty_archive()) as stream,
        aclosing(dumping.prefixed(head, stream)) as whole,
    ):
        yield whole


async def _restic_for(
    programs: Callable[[str], Awaitable[Program]], what: str, repository: Repository, snapshot: str
) -> Program | None:
    """Return the program that reads this snapshot, or None for the empty snapshot."""
    if snapshot == EMPTY:
        return None
    if not repository.exists:
        raise MissingError(what, why="the app's snapshot repository does not exist")
    return await programs("restic")


def _unchanged(sources: Sequence[Source], records: Mapping[str, changes.Record | None]) -> dict[str, Saved]:
    """Return the sources that need no snapshot. If one needs a pause, the others could change before it."""
    needs_pause = any(source.pause and records[source.name] is None for source in sources)
    return {
        source.name: _saved(record)
        for source in sources
        if (record := records[source.name]) and not (source.pause and needs_pause)
    }


def _is_created_by_caller(job: Job) -> bool:
    """Return whether the folder to fill exists already, as one for containers or in a store does."""
    return job.host is not None or job.joins is not None


def _saved(record: changes.Record) -> Saved:
    if record.ownership is None:
        return Saved(record.snapshot, record.size_bytes)
    uid, gid, mode = record.ownership
    return Saved(record.snapshot, record.size_bytes, (uid, gid, mode))


def _ids(ownership: Ownership | None) -> tuple[int, int, int] | None:
    return None if ownership is None else (ownership.uid, ownership.gid, ownership.mode)


def _check_ids(*snapshots: str) -> None:
    for snapshot in snapshots:
        if not re.fullmatch("[0-9a-f]{64}", snapshot):
            raise UsageError(f"invalid snapshot id {snapshot[:80]!r}", why="expected 64 hexadecimal digits")
