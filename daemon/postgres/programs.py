"""Installs PostgreSQL from conda-forge, and runs its programs in the sandbox as a user of their own.

HOME/postgres/
  MEMBER/work/data/   a member's data directory
  MEMBER/conf/        its configuration, which it can only read
  jobs/ID/            the working directory of a tool
  runs/ID/            the record and control socket of one running program
  server.log          the log of this node's members
"""

from __future__ import annotations

import os
import random
import re
import secrets
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import field
from pathlib import Path

import trio

from consensus.ledger.features.packages import LockedFile, PackageLock
from daemon.apps.packages.channel import Channel, own_platform
from daemon.apps.packages.environments import install_environment
from daemon.base.clock import deadline_in
from mesh.dataclass import dataclass
from mesh.errors import FailedError, FreecloudError
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.runner import Runner
from scheduler.builds.store import digest
from scheduler.builds.toolchain import PROGRAM, SCRATCH, is_installed
from scheduler.manifest.manifest import Packages, Stop
from scheduler.ports import free_port
from scheduler.runtimes.capacity import node_capacity
from scheduler.runtimes.procfs import boottime, read_file
from scheduler.runtimes.refusing import RefusingRuntime
from scheduler.runtimes.runtime import RENEW_EVERY_S, RENEWAL_LIMIT_S, Launch, ResourceLimits, Run, Stdio
from scheduler.runtimes.streams import CommandStreams
from scheduler.volumes.tools.workers import background, disk_errors, make_passage

MAJOR = "18"
"""The major version of a new server."""

USER = "freecloud.postgres"
"""The name from which the sandbox derives a uid. No app can have it."""

START_S = 60.0
MEMORY_BYTES_MIN = 384 << 20
FILE_BYTES_MAX = 1 << 62
PROCESSES_MAX, DESCRIPTORS_MAX = 1024, 2048
CHUNK_BYTES = 64 * 1024
ERROR_BYTES_MAX = 8 * 1024

ENVIRONMENT = f"{PROGRAM}postgresql-"


@dataclass(frozen=True, slots=True)
class Command:
    """A program of a PostgreSQL installation, and what its sandbox must allow."""

    prefix: Path
    arguments: Sequence[str]  # the first is the program's name
    work: Path  # from `Programs.give` or `Programs.job`; the only place where it can write
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    readable: Sequence[Path] = ()
    port: int = 0  # on which it may listen
    local_ports: Sequence[int] = ()  # to which it may connect
    lock: Path | None = None


class Tool:
    """A running program with pipes as its standard streams."""

    def __init__(self, name: str, run: Run, streams: CommandStreams) -> None:
        self._name, self.run, self._streams = name, run, streams
        self.errors = b""
        """The end of its standard error."""
        self._has_ended = trio.Event()

    async def write(self, content: bytes) -> bool:
        """Write to its standard input. Return False if it has stopped reading; `finish` then says why."""
        return await self._streams.write(content)

    async def end_input(self) -> None:
        await self._streams.end_input()

    async def read(self) -> bytes:
        """Read from its standard output. Return b"" at the end."""
        return await self._streams.read(self._streams.outputs[0], CHUNK_BYTES)

    async def finish(self) -> None:
        """Discard the rest of its output, and wait until it exits. Raise FailedError unless it succeeded."""
        while await self.read():
            continue
        await self._has_ended.wait()
        ended = await self.run.wait_exit()
        if ended.status:
            lines = self.errors.decode(errors="replace").strip().splitlines()[-4:]
            why = ended.explanation or "; ".join(" ".join(line.split()) for line in lines)[-500:] or str(ended)
            raise FailedError(f"{self._name} failed", why=why)

    async def collect_errors(self) -> None:
        while chunk := await self._streams.read(self._streams.outputs[1], CHUNK_BYTES):
            self.errors = (self.errors + chunk)[-ERROR_BYTES_MAX:]
        self._has_ended.set()


class Programs:
    """The PostgreSQL installations of one node, and their processes.

    Args:
        report: Adds an event, given its kind and text.
    """

    def __init__(self, root: Path, runner: Runner, channel: Channel, report: Callable[[str, str], None]) -> None:
        self.root = root
        self._runner, self._channel, self._report = runner, channel, report
        self._runtime, self._sandbox = runner.context.runtime, runner.context.sandbox
        self._installing, self._preparing = trio.Lock(), trio.Lock()
        self._is_prepared = False
        self._prefixes: list[Path] = []  # of the running programs

    @property
    def owner(self) -> int | None:
        """The uid and gid of the programs; None if they are the daemon's."""
        return self._sandbox.owner_of(USER)

    @property
    def memory_bytes(self) -> int:
        """The limit for one program with its children."""
        return max(MEMORY_BYTES_MIN, node_capacity().memory_bytes * 3 // 4 >> 20 << 20)

    def unfit(self, platform: str = "", files: tuple[LockedFile, ...] = ()) -> str:
        """Say why this node cannot run these packages, or any if none are given. Return "" if it can."""
        try:
            if platform not in ("", own_platform()):
                return f"its architecture is {own_platform()}, and the server's is {platform}"
            if not files or not is_installed(self._prefix(files)):
                self._channel.check_enabled()
        except FreecloudError as error:
            return error.why
        if isinstance(self._runtime, RefusingRuntime):
            return "it has no sandbox"
        return "it has no user but root to run PostgreSQL as" if self.owner is None and os.geteuid() == 0 else ""

    def free_port(self) -> int:
        return free_port(random.SystemRandom(), self._runner.ports_in_use())

    # --- packages -----------------------------------------------------------------------------------------------

    async def resolve(
        self, platform: str, major: str = MAJOR, ranges: Mapping[str, str] | None = None
    ) -> tuple[LockedFile, ...]:
        """Choose the newest packages of a major version. `ranges` adds packages, or limits their versions."""
        listed = {"pgvector": "*", "postgresql": f">={major},<{int(major) + 1}", **(ranges or {})}
        packages = Packages(listed=tuple(listed.items()))
        return (await self._channel.resolve("postgresql", packages, platform, ())).files

    async def install(self, files: tuple[LockedFile, ...]) -> Path:
        """Return the directory of these packages, after installing them if necessary."""
        prefix = self._prefix(files)
        if not await trio.to_thread.run_sync(is_installed, prefix):
            async with self._installing:
                if not await trio.to_thread.run_sync(is_installed, prefix):
                    self._channel.check_enabled()
                    with disk_errors("cannot install PostgreSQL"):
                        await install_environment(self._channel, PackageLock("", files), prefix, lambda text: None)
                    version = dict(file.parts[:2] for file in files)["postgresql"]
                    self._report("postgres.installed", f"installed PostgreSQL {version} from conda-forge")
        return prefix

    @asynccontextmanager
    async def nss_wrapper(self) -> AsyncIterator[Path | None]:
        """Provide an installation of nss_wrapper if the programs' user has no entry in their /etc/passwd.

        initdb looks its user up, and the sandbox can add an entry only in a mount namespace.
        """
        entries = await trio.to_thread.run_sync(read_file, "/etc/passwd")
        if self._sandbox.has_own_hosts or re.search(rb"(?m)^[^:]*:[^:]*:%d:" % (self.owner or os.geteuid()), entries):
            yield None
            return
        lock = await self._channel.resolve("nss_wrapper", Packages(listed=(("nss_wrapper", "*"),)), own_platform(), ())
        prefix = self._prefix(lock.files)
        self._prefixes.append(prefix)
        try:
            with disk_errors("cannot install nss_wrapper"):
                await install_environment(self._channel, lock, prefix, lambda text: None)
            yield prefix
        finally:
            self._prefixes.remove(prefix)

    async def delete_unused(self, files: tuple[LockedFile, ...]) -> None:
        """Delete the installations other than that of these packages, unless a program still runs from one."""
        async with self._installing:
            for path in await trio.to_thread.run_sync(lambda: list(self._channel.folder.glob(ENVIRONMENT + "*"))):
                if SCRATCH not in path.name and path not in (self._prefix(files), *self._prefixes):
                    doomed = path.with_name(path.name + SCRATCH + secrets.token_hex(8))
                    await trio.to_thread.run_sync(path.rename, doomed)  # so that it is complete or absent
                    await trio.to_thread.run_sync(remove_tree, doomed)

    def _prefix(self, files: tuple[LockedFile, ...]) -> Path:
        folder = self._channel.folder
        return folder / (ENVIRONMENT + digest(str(folder), [file.sha256.hex() for file in files]))

    # --- directories --------------------------------------------------------------------------------------------

    async def prepare(self) -> None:
        """Kill the programs that an earlier daemon left, and delete their temporary files."""
        async with self._preparing:
            if self._is_prepared:
                return
            for folder in await trio.to_thread.run_sync(lambda: list((self.root / "runs").glob("*"))):
                await self._runtime.abandon(folder)
            await trio.to_thread.run_sync(self._reset_folders)
            self._is_prepared = True

    def _reset_folders(self) -> None:
        make_passage(self.root)
        for name in ("runs", "jobs"):
            remove_tree(self.root / name)
            make_passage(self.root / name)

    def give(self, folder: Path) -> None:
        """Create a private directory for the programs' user. Blocks."""
        folder.mkdir(mode=0o700, exist_ok=True)
        if self.owner is not None:
            os.chown(folder, self.owner, self.owner, follow_symlinks=False)

    @asynccontextmanager
    async def job(self) -> AsyncIterator[Path]:
        """Provide an empty working directory for the block."""
        folder = self.root / "jobs" / secrets.token_hex(8)
        try:
            with disk_errors("cannot create a directory for PostgreSQL"):
                await self.prepare()
                await trio.to_thread.run_sync(self.give, folder)
            yield folder
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(remove_tree, folder)

    # --- processes ----------------------------------------------------------------------------------------------

    async def run(self, command: Command) -> None:
        """Run a program without input to its end. Raise FailedError unless it succeeded."""
        async with self.pipe(command) as tool:
            await tool.end_input()
            await tool.finish()

    @asynccontextmanager
    async def pipe(self, command: Command) -> AsyncIterator[Tool]:
        """Start a program with pipes. Leaving the block kills it."""
        with disk_errors(f"cannot start {command.arguments[0]}"):
            streams = CommandStreams("")
        with closing(streams):
            async with self.start(command, streams.stdio) as run:
                streams.release_child_ends()
                tool = Tool(command.arguments[0], run, streams)
                async with background(tool.collect_errors):
                    yield tool

    @asynccontextmanager
    async def start(self, command: Command, stdio: Stdio) -> AsyncIterator[Run]:
        """Start a program with these standard streams. Leaving the block kills it, and waits until it is gone."""

        async def renew() -> None:
            while True:
                await trio.sleep(RENEW_EVERY_S)
                await run.renew(boottime())

        folder = self.root / "runs" / secrets.token_hex(8)
        self._prefixes.append(command.prefix)
        try:
            with disk_errors(f"cannot start {command.arguments[0]}"):
                await self.prepare()
                await trio.to_thread.run_sync(folder.mkdir, 0o700)
            run = await self._runtime.start(self._launch(command, folder, stdio), deadline=deadline_in(START_S))
            try:
                async with background(renew):
                    yield run
            finally:
                with trio.CancelScope(shield=True):
                    await run.stop(1.0)
        finally:
            self._prefixes.remove(command.prefix)
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(remove_tree, folder)

    def _launch(self, command: Command, folder: Path, stdio: Stdio) -> Launch:
        programs, work = command.prefix / "bin", str(command.work)
        environment = {"PATH": f"{programs}:{os.defpath}", "LC_ALL": "C", "HOME": work, "TMPDIR": work}
        return Launch(
            replica_id=USER,
            run_id=folder.name,
            group=f"postgres-{folder.name}",
            command=(str(programs / command.arguments[0]), *command.arguments[1:]),
            environment={**environment, "PORT": str(command.port), **command.environment},
            work=command.work,
            run_folder=folder,
            log=folder / "output.log",
            readable=(command.prefix, *command.readable),
            writable=(),
            secrets_folder=None,
            limits=ResourceLimits(
                node_capacity().cpus, self.memory_bytes, FILE_BYTES_MAX, PROCESSES_MAX, DESCRIPTORS_MAX
            ),
            exclusive=False,
            renewal_limit_s=RENEWAL_LIMIT_S,
            entitled=boottime(),
            local_ports=tuple(command.local_ports),
            memory_advice="lower work_mem or shared_buffers with `freecloud db postgres set`",
            is_essential=True,
            stdio=stdio,
            stop=Stop("SIGQUIT", 1.0),  # the only signal that all of a server's processes may get together
            lock=command.lock,
            needs_sysv_shm=True,
        )
