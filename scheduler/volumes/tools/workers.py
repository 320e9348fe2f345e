"""Starts the worker in the sandbox as an app's user, and exchanges messages with it.

JOB/scratch/          the worker's current directory, with restic's cache and temporary files
JOB/run-ID/           one worker's record, control socket and log
JOB/run-ID.program/   a copy of the worker's code, because the app's user may have no access to the original
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import stat
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, contextmanager
from pathlib import Path
from typing import Any

import trio

from mesh.dataclass import dataclass
from mesh.errors import DeadlineError, DiskError, FailedError, FreecloudError, UsageError
from scheduler.agent.closed_folders import remove_tree
from scheduler.containers.model import ToolRun
from scheduler.runtimes.capacity import node_capacity
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import (
    DESCRIPTORS_MAX,
    PIDS_MAX,
    RENEW_EVERY_S,
    RENEWAL_LIMIT_S,
    Launch,
    NodeAppLimits,
    ResourceLimits,
    Run,
    Runtime,
)
from scheduler.runtimes.sandbox import Sandbox, SandboxLevel, closed_ancestor
from scheduler.runtimes.streams import CommandStreams
from scheduler.volumes.repository import Repository
from scheduler.volumes.tools.model import Job, Program
from scheduler.volumes.tools.worker import protocol

START_S = 60.0
EXIT_S = 5.0
RUN_S_MAX = 24 * 3600.0
"""restic gives up a request that keeps failing after 15 minutes, so this limit only ends a worker that hangs."""

LINE_BYTES_MAX = 256 * 1024
CHUNK_BYTES = 256 * 1024
MEMORY_BYTES_MIN = 384 << 20
FILE_BYTES_MAX = 1 << 62

PACKAGE = protocol.__name__.rpartition(".")[0]
MAIN = f"from {PACKAGE}.main import main\n\nmain()\n"

ERRORS: dict[str, type[FreecloudError]] = {protocol.USAGE: UsageError, protocol.DISK: DiskError}


@dataclass(frozen=True, slots=True)
class Task:
    """One request for a worker, and what its sandbox must allow."""

    what: str  # begins its errors, such as "cannot restore the snapshot"
    request: Mapping[str, Any]
    readable: Sequence[Path] = ()
    writable: Sequence[Path] = ()
    repository: Repository | None = None
    restic: Program | None = None
    image_id: str = ""  # an image whose files the worker reads
    layer: Path | None = None  # a stopped container's changes to that image


class Worker:
    """The daemon's side of a running worker."""

    def __init__(self, what: str, run: Run, streams: CommandStreams) -> None:
        self._what, self._run, self._streams = what, run, streams
        self._received = b""

    async def send(self, message: object) -> None:
        """Send a message. If the worker has ended, the next `expect` reports why."""
        await self.write(json.dumps(message).encode() + b"\n")

    async def write(self, content: bytes) -> bool:
        """Write to the worker's standard input; return False if the worker has ended."""
        return await self._streams.write(content)

    async def end_input(self) -> None:
        await self._streams.end_input()

    async def output(self) -> AsyncGenerator[bytes]:
        """Yield the worker's standard output, and then raise its error if it failed."""
        while chunk := await self._streams.read(self._streams.outputs[0], CHUNK_BYTES):
            yield chunk
        await self.expect("result")

    async def expect(self, key: str) -> Any:
        """Wait for the message with this key, and return its value.

        Raises:
            FreecloudError: The worker failed or ended.
        """
        last = ""
        while line := await self._line():
            try:
                message = dict(json.loads(line))
            except ValueError, TypeError:  # a traceback, or an error of the sandbox
                last = line.decode(errors="replace").strip()[:500] or last
                continue
            if key in message:
                return message[key]
            if "volume" in message:
                self._what = f"cannot take a snapshot of volume {message['volume']}"
            if error := message.get("error"):
                raise ERRORS.get(error["kind"], FailedError)(self._what, why=error["why"], hint=error["hint"])
        with trio.move_on_after(EXIT_S):
            ended = await self._run.wait_exit()
            last = ended.explanation or last or f"the worker process ended: {ended}"
        raise FailedError(self._what, why=last or "the worker process sent an invalid message")

    async def _line(self) -> bytes:
        while b"\n" not in self._received and len(self._received) <= LINE_BYTES_MAX:
            if not (chunk := await self._streams.read(self._streams.outputs[1], LINE_BYTES_MAX)):
                break
            self._received += chunk
        line, end, self._received = self._received.partition(b"\n")
        return line + end


class Workers:
    """Starts the workers of one node. Those of one job may run at the same time."""

    def __init__(self, runtime: Runtime, sandbox: Sandbox, allowance: NodeAppLimits) -> None:
        self._runtime, self._sandbox, self._allowance = runtime, sandbox, allowance
        self._running: set[Path] = set()
        self._preparing = threading.Lock()

    @asynccontextmanager
    async def start(self, job: Job, task: Task) -> AsyncIterator[Worker]:
        """Start a worker and send it the request. Leaving the block kills the worker, and waits until it is gone."""
        folder = job.folder / f"run-{secrets.token_hex(8)}"
        self._running.add(folder)
        try:
            with disk_errors(task.what):
                await self.abandon(job)
                restic = await trio.to_thread.run_sync(self._prepare, job, folder, task.restic)
                streams = CommandStreams("")
            with closing(streams):
                launch = self._launch(job, folder, task, streams)
                run = await self._runtime.start(launch, deadline=trio.current_time() + START_S)
                streams.release_child_ends()
                async with _supervised(run, task.what):
                    worker = Worker(task.what, run, streams)
                    await worker.send({**task.request, "restic": restic, "keeps_owners": job.host is not None})
                    yield worker
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(_remove_run, folder)
            self._running.discard(folder)

    async def abandon(self, job: Job) -> None:
        """Kill the workers that an earlier daemon left in the job's directory."""
        found = await trio.to_thread.run_sync(lambda: list(job.folder.glob("run-" + "?" * 16)))
        for folder in found:
            if folder not in self._running:
                await self._runtime.abandon(folder)
                await trio.to_thread.run_sync(_remove_run, folder)

    def give(self, job: Job, folder: Path) -> bool:
        """Provide a private directory for the job's user, and return whether the user had it already. Blocks.

        One that belongs to another user is replaced.
        """
        owner, was_kept = self._sandbox.owner_of(job.user), False
        if job.host is not None:
            owner = job.host.root_id if job.host.root_id != os.geteuid() else None
        if os.path.lexists(folder):
            status = folder.lstat()
            if not stat.S_ISDIR(status.st_mode):
                folder.unlink()
            elif status.st_uid != (os.geteuid() if owner is None else owner):
                remove_tree(folder)
            else:
                was_kept = True
        folder.mkdir(mode=0o700, exist_ok=True)
        folder.chmod(0o700)
        if owner is not None:
            os.chown(folder, owner, owner, follow_symlinks=False)
        return was_kept

    def _prepare(self, job: Job, folder: Path, restic: Program | None) -> str:
        """Create the directories of a run, and return the path at which the worker finds restic."""
        with self._preparing:
            make_passage(job.folder)
            self.give(job, job.folder / "scratch")
        folder.mkdir(mode=0o700)
        program = folder.with_suffix(".program")
        package = program.joinpath(*PACKAGE.split("."))
        package.mkdir(parents=True)
        (program / "__main__.py").write_text(MAIN)
        for module in Path(protocol.__file__).parent.glob("*.py"):
            shutil.copyfile(module, package / module.name)
        path = restic.path if restic else None
        if path and self._sandbox.rung is SandboxLevel.UID and not self._sandbox.own_mounts and closed_ancestor(path):
            path = Path(shutil.copyfile(path, program / "restic"))
        for each in (program, *program.rglob("*")):
            each.chmod(0o755)
        return str(path or "")

    def _launch(self, job: Job, folder: Path, task: Task, streams: CommandStreams) -> Launch:
        scratch, program, capacity = job.folder / "scratch", folder.with_suffix(".program"), node_capacity()
        # A cgroup also counts the page cache, which the pass during the pause should find filled.
        memory = max(MEMORY_BYTES_MIN, capacity.memory_bytes // 2 >> 20 << 20)
        environment = {"PATH": os.defpath, "LC_ALL": "C.UTF-8", "HOME": str(scratch), "TMPDIR": str(scratch)}
        if task.repository is not None:
            environment |= {"RESTIC_REPOSITORY": task.repository.url, "RESTIC_CACHE_DIR": str(scratch / "cache")}
            environment |= {"GOMEMLIMIT": str(memory // 2), "GOMAXPROCS": str(min(8, max(2, round(capacity.cpus))))}
        readable = (program, *(task.restic.readable if task.restic else ()), *task.readable)
        return Launch(
            replica_id=job.user,
            run_id=folder.name.removeprefix("run-"),
            group=f"volume-{folder.name}",
            command=(str(self._sandbox.interpreter.path), "-I", "-S", "-B", "-X", "utf8", str(program)),
            environment=environment,
            work=scratch,
            run_folder=folder,
            log=folder / "output.log",
            readable=readable if job.host is None else (*readable, self._sandbox.interpreter.prefix),
            writable=tuple(task.writable),
            secrets_folder=None,
            limits=ResourceLimits(
                cpu=capacity.cpus,
                memory_bytes=memory,
                disk_bytes=FILE_BYTES_MAX,
                # The limit of processes may count those of the app, which has the same user.
                pids=self._allowance.pids + PIDS_MAX,
                descriptors=max(self._allowance.descriptors, DESCRIPTORS_MAX),
            ),
            exclusive=False,
            renewal_limit_s=RENEWAL_LIMIT_S,
            entitled=boottime(),
            local_ports=(task.repository.port,) if task.repository else (),
            memory_advice="the volume needs a node with more memory",
            stdio=streams.stdio,
            reads_own_files=True,
            joins=job.joins,
            container=None if job.host is None else ToolRun(job.host, image_id=task.image_id, layer=task.layer),
        )


@asynccontextmanager
async def _supervised(run: Run, what: str) -> AsyncIterator[None]:
    """Renew the run's lease during the block, and kill the run after it."""

    async def renew() -> None:
        while True:
            await trio.sleep(RENEW_EVERY_S)
            await run.renew(boottime())

    try:
        with trio.move_on_after(RUN_S_MAX) as limit:
            async with background(renew):
                yield
    finally:
        with trio.CancelScope(shield=True):
            await run.stop(0.0)
    if limit.cancelled_caught:
        raise DeadlineError(what, why=f"timed out after {RUN_S_MAX / 3600:g} hours")


@asynccontextmanager
async def background(task: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
    """Run a task during the block. An exception of the block is raised as it is, and not in a group."""
    failure = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(task)
        try:
            yield
        except (Exception, GeneratorExit) as error:
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


@contextmanager
def disk_errors(what: str) -> Iterator[None]:
    """Turn an OSError into a DiskError."""
    try:
        yield
    except OSError as error:
        raise DiskError(what, why=str(error)) from error


def make_passage(folder: Path) -> None:
    """Create a directory of the daemon's that other users can pass through. Blocks."""
    folder.mkdir(exist_ok=True)
    folder.chmod(0o711)


def _remove_run(folder: Path) -> None:
    remove_tree(folder.with_suffix(".program"))
    remove_tree(folder)
