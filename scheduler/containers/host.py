"""A node's means of running containers: its range of user ids, its unpacked images, and the tools that work on them.

All containers and tools of a node run in user namespaces with the same 65,536 ids. For a root daemon these are a range
of the node's own. For another user, root in the namespace is that user, and the rest are the user's subordinate ids.

    files that the daemon wrote     pass them to `give`, or write them into a `scratch` folder and give that
    files that a tool's root wrote  the daemon can read them
    files that a container wrote    only tools may open them: an ordinary daemon lacks the right, and a root daemon
                                    would follow their links. Use `measure` and `remove_tree`.
"""

from __future__ import annotations

import fcntl
import os
import secrets
import sys
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from mesh.errors import DiskError, FailedError, FreecloudError, RefusedError
from scheduler.containers import requirements, tool_settings
from scheduler.containers.model import ToolRun
from scheduler.containers.requirements import FOLDERS, ID_COUNT, find_program
from scheduler.containers.tools import run_tool, tool_launch, tool_limits
from scheduler.containers.wrapping import as_root_of_containers
from scheduler.runtimes.abandoning import run_abandoning
from scheduler.runtimes.private_mount import PrivateMount
from scheduler.runtimes.runtime import ResourceLimits, RunExit, Runtime
from scheduler.runtimes.sandbox import Sandbox
from scheduler.runtimes.user_ids import derived_id

PROBE_S_MAX = 120.0
TOOL_S_MAX = 3600.0
WALK_S_MAX = 900.0
WALK_ENVIRONMENT = {"LC_ALL": "C", "PATH": ":".join(FOLDERS)}
UNAVAILABLE = "this node cannot run containers"
DOCTOR = "run `freecloud doctor` on it"


class ContainerHost:
    """Runs tools as the root of this node's containers, and manages the files of that user. Create it with `open`."""

    def __init__(self, folder: Path, runtime: Runtime, sandbox: Sandbox) -> None:
        self.folder = folder
        self.storage = folder / "storage"
        """The unpacked images, in the format of buildah and podman."""
        self.settings = folder / "settings"
        """The /etc/containers of tools."""
        self.root_id = os.geteuid()
        """The uid that root in a container has on this node."""
        self.root_group = os.getegid()
        self._runtime = runtime
        self._sandbox = sandbox

    @classmethod
    async def open(cls, folder: Path, runtime: Runtime, sandbox: Sandbox) -> ContainerHost:
        """Prepare the folder, delete what an earlier daemon's tools left, and check that the tools work.

        Raises:
            RefusedError: The node cannot run containers.
            DiskError: The folder cannot be written.
        """
        found = await trio.to_thread.run_sync(requirements.problems)
        if why := sandbox.why_no_containers or "; ".join(problem.text for problem in found):
            raise RefusedError(UNAVAILABLE, why=why, hint=DOCTOR, code="sandbox.no-containers")
        host = cls(folder, runtime, sandbox)
        try:
            leftovers = await trio.to_thread.run_sync(host._prepare)
        except OSError as error:
            raise DiskError(f"cannot prepare {folder}", why=error.strerror or str(error)) from error
        for leftover in leftovers:
            await runtime.abandon(leftover)
        await host._probe()
        for leftover in leftovers:
            await host.remove_tree(leftover)
        return host

    def _prepare(self) -> list[Path]:
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in ("scratch", "in-use", "storage"):
            (self.folder / name).mkdir(mode=0o700, exist_ok=True)
        if os.geteuid() == 0:
            ranges = requirements.root_ranges()
            derived = ranges[derived_id(self._sandbox.seed, "containers") % len(ranges)]
            owner = self.storage.stat().st_uid  # the files keep their range if the node gets a new id
            self.root_id = self.root_group = owner if owner in ranges else derived
            os.chown(self.storage, self.root_id, self.root_group)
        tool_settings.write(self.settings)
        for lock in (self.folder / "in-use").iterdir():
            if not self.is_in_use(lock.name):
                lock.unlink()
        return list((self.folder / "scratch").iterdir())

    async def _probe(self) -> None:
        """Use every part once: the namespaces, slirp4netns under the socket broker, and the overlay driver."""
        lines: list[str] = []
        deadline = trio.current_time() + PROBE_S_MAX
        command = self.buildah("containers", "--quiet")
        try:
            ended = await self.run_tool(
                command, network=True, storage=True, builds=True, on_line=lines.append, deadline=deadline
            )
        except DiskError:
            raise
        except FreecloudError as error:
            raise RefusedError(UNAVAILABLE, why=str(error), hint=DOCTOR, code="sandbox.no-containers") from error
        if ended.status:
            why = "; ".join(line.removeprefix("freecloud: ") for line in lines[-3:]) or str(ended)
            raise RefusedError(UNAVAILABLE, why=why, hint=DOCTOR, code="sandbox.no-containers")

    def id_maps(self) -> dict[str, list[tuple[int, int]]]:
        """Return the node's ranges of user and group ids, as first id and count, in the order of the inner ids."""
        if os.geteuid() == 0:
            return {"uid": [(self.root_id, ID_COUNT)], "gid": [(self.root_group, ID_COUNT)]}
        return requirements.own_id_maps()

    def as_root(self, command: Sequence[str]) -> list[str]:
        """Return a command that runs this one in a new user namespace with the containers' ids. Blocks."""
        return as_root_of_containers(self, list(command))

    # --- tools ---------------------------------------------------------------------------------------------------

    def buildah(self, *words: str, program: str | Path = "", storage: Path | None = None) -> list[str]:
        """Return a buildah command for `run_tool`.

        Args:
            program: Another buildah than the machine's. Its prefix must be `readable`.
            storage: A `writable` folder to use in place of the node's storage, which needs `storage=True`.
        """
        place = ["--root", str(storage or self.storage), "--runroot", tool_settings.RUN_ROOT]
        # A file whose owner is beyond the containers' ids, as npm leaves them, then belongs to root.
        driver = ["--storage-driver", "overlay", "--storage-opt", "overlay.ignore_chown_errors=true"]
        return [str(program or find_program("buildah")), *place, *driver, *words]

    def skopeo(self, *words: str) -> list[str]:
        """Return a skopeo command for `run_tool`."""
        return [find_program("skopeo"), "--policy", tool_settings.POLICY, *words]

    async def run_tool(
        self,
        argv: Sequence[str],
        *,
        network: bool = False,
        storage: bool = False,
        mounts: bool = False,
        builds: bool = False,
        image_id: str = "",
        readable: Sequence[Path] = (),
        writable: Sequence[Path] = (),
        environment: Mapping[str, str] | None = None,
        local_ports: Sequence[int] = (),
        limits: ResourceLimits | None = None,
        on_line: Callable[[str], object] | None = None,
        on_output: Callable[[bytes], object] | None = None,
        deadline: float | None = None,
    ) -> RunExit:
        """Run a program as the root of containers, in a new scratch folder. Cancelling kills it.

        Args:
            network, storage, mounts, builds, image_id: See `ToolRun`.
            readable, writable: Paths that it sees besides the system's. Their owner and mode still apply; see `give`.
            environment: Added to PATH, HOME and TMPDIR. It reaches no disk.
            limits: `disk_bytes` limits a file's size, except in builds. By default, half of the node's memory.
            on_line: Receives each line of stdout and stderr. A line longer than 4 KiB arrives in pieces.
            on_output: Receives stdout in chunks, in place of `on_line`.
            deadline: In trio's time; by default an hour from now.

        Raises:
            FailedError: It could not be started.
            DeadlineError: It was killed at the deadline.
        """
        kind = ToolRun(self, network, storage, mounts, builds, image_id)
        async with self._folder() as folder:
            launch = tool_launch(
                kind, argv, folder, readable, writable, environment or {}, local_ports, limits or tool_limits()
            )
            deadline = trio.current_time() + TOOL_S_MAX if deadline is None else deadline
            return await run_tool(self._runtime, launch, on_line, on_output, deadline)

    # --- files ---------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def scratch(self) -> AsyncIterator[Path]:
        """Yield an empty folder on disk that belongs to the root of containers, and delete it afterwards."""
        async with self._folder() as folder:
            yield folder / "work"

    @asynccontextmanager
    async def _folder(self) -> AsyncIterator[Path]:
        """Yield a folder of the daemon's, with a folder `work` for tools in it."""
        folder = self.folder / "scratch" / secrets.token_hex(8)
        try:
            try:
                folder.mkdir(mode=0o700)
                (folder / "work").mkdir(mode=0o700)
                os.chown(folder / "work", self.root_id, self.root_group)
            except OSError as error:
                raise DiskError(f"cannot create {folder}", why=error.strerror or str(error)) from error
            yield folder
        finally:
            with trio.CancelScope(shield=True):
                await self.remove_tree(folder)

    async def give(self, path: Path) -> None:
        """Make the root of containers the owner of a file or tree that the daemon wrote. Links are not followed.

        Raises:
            DiskError: An owner could not be changed.
        """
        if self.root_id != os.geteuid():
            owner = f"+{self.root_id}:+{self.root_group}"
            await self._walk(f"cannot change the owner of {path}", ["chown", "-hRP", owner, "--", str(path)])

    async def remove_tree(self, path: Path) -> None:
        """Delete a file or tree, whichever of the containers' users own it. It need not exist.

        Raises:
            DiskError: Something is left.
        """
        if await _exists(path):
            await self._walk(f"cannot delete {path}", ["rm", "-rf", "--", str(path)])

    async def copy_tree(self, source: Path, target: Path) -> None:
        """Copy a tree with its owners and modes to a path that does not exist.

        Raises:
            DiskError: The copy is incomplete.
        """
        await self._walk(f"cannot copy {source}", ["cp", "-aT", "--", str(source), str(target)])

    async def measure(self, path: Path) -> int:
        """Return the bytes that a tree takes on disk, or 0 if it does not exist. It may change meanwhile.

        Raises:
            DiskError: It cannot be read.
        """
        return 1024 * (await self._totals([path], "-k"))[0]

    async def usage(self, *paths: Path) -> tuple[int, int]:
        """Return the bytes and the number of entries of several trees together. Otherwise like `measure`."""
        kibibytes, entries = await self._totals(paths, "-k", "--inodes")
        return 1024 * kibibytes, entries

    async def run_module(self, what: str, module: str, *arguments: str, joins: PrivateMount | None = None) -> bytes:
        """Run `main` of one of this program's modules with access to all containers' files, and return its output.

        It is not confined, so it must follow no link.

        Raises:
            DiskError: It failed.
        """
        script = f"import sys; sys.path.insert(0, sys.argv[1]); from {module} import main; main(*sys.argv[2:])"
        top = str(Path(__file__).parents[2])
        return await self._walk(what, [sys.executable, "-I", "-X", "utf8", "-c", script, top, *arguments], joins=joins)

    async def _totals(self, paths: Sequence[Path], *units: str) -> list[int]:
        """Run `du` once for each unit. It fails if a file vanishes under it, but still prints the total."""
        if not (present := [str(path) for path in paths if await _exists(path)]):
            return [0] * len(units)
        script = "; ".join(f'du -sxc {unit} -- "$@"' for unit in units)
        what = f"cannot measure {present[0]}"
        printed = await self._walk(what, ["/bin/sh", "-c", script, "sh", *present], is_output_enough=True)
        totals = [int(line.split()[0]) for line in printed.splitlines() if line.endswith(b"\ttotal")]
        if len(totals) != len(units):
            raise DiskError(what, why="du printed no total")
        return totals

    async def _walk(
        self, what: str, command: list[str], *, is_output_enough: bool = False, joins: PrivateMount | None = None
    ) -> bytes:
        """Run a program of coreutils on a tree. These never follow a link, even one that replaces a folder."""
        command = [find_program(command[0]) or command[0], *command[1:]]
        if joins is not None:  # the user namespace of an ordinary daemon's store has the containers' ids
            command = joins.joined(command)
        elif os.geteuid() != 0:
            command = await trio.to_thread.run_sync(as_root_of_containers, self, command)
        try:
            with trio.fail_after(WALK_S_MAX):
                done = await run_abandoning(command, WALK_ENVIRONMENT)
        except (OSError, trio.TooSlowError) as error:
            raise DiskError(what, why=str(error) or f"timed out after {WALK_S_MAX:g} s") from error
        if done.returncode and not (is_output_enough and done.stdout):
            raise DiskError(what, why=done.stderr[-300:].decode(errors="replace").strip())
        return done.stdout

    # --- images --------------------------------------------------------------------------------------------------

    def lock_of(self, image_id: str) -> Path:
        """Return the file on which every run that has mounted the image holds a shared lock."""
        if len(image_id) != 64 or not image_id.isalnum():
            raise FailedError(f"{image_id!r} is not the id of an image")
        return self.folder / "in-use" / image_id

    def is_in_use(self, image_id: str) -> bool:
        """Check whether a container or tool has the image mounted, including one that an earlier daemon started."""
        try:
            with self.lock_of(image_id).open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except FileNotFoundError:
            return False
        except BlockingIOError:
            return True
        return False


async def _exists(path: Path) -> bool:
    return await trio.to_thread.run_sync(os.path.lexists, path)
