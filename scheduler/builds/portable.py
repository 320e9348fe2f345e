"""Saves a node's builds as archives and restores them, so that a node whose disk was wiped need not build again.

A build has several parts, each a directory with an archive of its own: the built source, and the Python environment,
package managers and conda-forge environment that it uses. A release with the same dependencies therefore adds only its
source. The built source is named without its package lock, which only a trusted node could provide, and its record
names the other parts. `scheduler.builds.portable_archive` packs and unpacks them.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import secrets
import shutil
import stat
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path
from typing import Protocol

import trio

from mesh.errors import DamagedError, DeadlineError, FailedError, FreecloudError, MissingError
from mesh.loop.linux_calls import sync_file_system
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import BUILD_RECORD, Built, RunnerFolders, read_built
from scheduler.builds import store
from scheduler.builds.programs import SYSTEM_PATH
from scheduler.builds.store import AppBuilds
from scheduler.builds.toolchain import is_installed
from scheduler.runtimes.messages import STEP_BEGIN, STEP_END
from scheduler.runtimes.runtime import NodeAppLimits

PROGRAM = (sys.executable, "-P", "-m", "scheduler.builds.portable_archive")
PASSED_ON = ("PYTHONPATH", "PYTHONHOME", "PYTHONUSERBASE", "PYTHONPYCACHEPREFIX", "LD_LIBRARY_PATH", "HOME")

FORMAT = 1
"""Part of every name. Raise it when older archives cannot be used any more."""

STEP_S_MAX = 1800.0
"""The time limit for fetching, packing or unpacking one archive."""

RECORD_BYTES_MAX = 1 << 20

INPUTS = "inputs"
"""A file beside a result's record, with the digest of the build's inputs apart from its package lock."""

SYSTEM_FILES = ("/etc/os-release", "/var/lib/dpkg/status", "/lib/apk/db/installed")
"""These identify the image, whose libraries a build may link to."""

_DIGEST = re.compile(r"[0-9a-f]{32}")


class SavedBuilds(Protocol):
    """A store of build archives that outlives the node's disk."""

    async def fetch(self, name: str, into: Path) -> bool:
        """Write the verified archive of this name to the new file `into`; return False if it is not available."""


class PortableBuilds:
    """Names, packs and restores the builds of one node. The caller keeps the app's directories from being pruned.

    Args:
        interpreter: The node's own Python for apps.
        name_key: A secret that survives a wipe. Without it, a name could confirm a guess at an app's secret.
    """

    def __init__(
        self, saved: SavedBuilds, folders: RunnerFolders, interpreter: Path, allowance: NodeAppLimits, name_key: bytes
    ) -> None:
        self._saved = saved
        self._folders = folders
        self._interpreter = interpreter
        self._allowance = allowance
        self._name_key = hashlib.blake2b(name_key).digest()
        self._system = ""
        self._used: dict[str, tuple[str, dict[str, Path]]] = {}  # by replica: its app, and its parts by name

    def names(self) -> dict[str, str]:
        """Return the app of each part that a replica uses, by the part's name."""
        return {name: app for app, parts in self._used.values() for name in parts}

    async def add_replica(self, replica_id: str, built: Built) -> None:
        """List the parts of a replica's build in `names`."""
        inputs = await trio.to_thread.run_sync(_read_inputs, AppBuilds(self._folders, built.app).results / built.key)
        parts = {await self._name(built.app, str(path)): path for path in self._shared_parts(built)}
        if inputs:  # a build that is older than portable builds has none
            parts[await self._name(built.app, inputs)] = AppBuilds(self._folders, built.app).results / built.key
        self._used[replica_id] = built.app, parts

    def remove_replica(self, replica_id: str) -> None:
        self._used.pop(replica_id, None)

    async def pack(self, name: str, into: Path) -> None:
        """Write the archive of a part that `names` lists. After a failure, `into` does not exist."""
        path = next((parts[name] for _, parts in self._used.values() if name in parts), None)
        if path is None:
            raise MissingError(f"no replica on this node uses the build {name}")
        try:
            await _run_child("pack", name, path, into)
        except BaseException:
            with trio.CancelScope(shield=True):
                await trio.Path(into).unlink(missing_ok=True)
            raise

    async def find(self, app: str, inputs: str) -> Built | None:
        """Return this node's usable result for these inputs, if it has one."""

        def look() -> Built | None:
            results = (path for path in AppBuilds(self._folders, app).results.glob("*") if _read_inputs(path) == inputs)
            return next(filter(None, map(self._usable, results)), None)

        return await trio.to_thread.run_sync(look)

    async def mark(self, built: Built, inputs: str) -> None:
        """Record the inputs of a finished result, by which `find` and `names` know it."""
        await trio.to_thread.run_sync(_write_inputs, AppBuilds(self._folders, built.app).results / built.key, inputs)

    async def restore_result(self, app: str, inputs: str, log: Path) -> Built | None:
        """Restore the saved result for these inputs, with all its parts. Call it while the app has no build running."""

        async def publish(tree: Path) -> None:
            built = await trio.to_thread.run_sync(_checked_record, tree, app)
            for path in self._shared_parts(built):
                if not await self.restore_part(app, log, path):
                    raise MissingError(f"its {self._title(path)} is not available")
            await trio.to_thread.run_sync(self._publish_result, tree, built, inputs)

        await self._restore(app, inputs, "build", log, publish)
        return await self.find(app, inputs)

    async def restore_part(self, app: str, log: Path, path: Path) -> bool:
        """Restore a shared directory unless it exists; return whether it is ready now."""

        async def publish(tree: Path) -> None:
            await trio.to_thread.run_sync(self._publish_part, path, tree)

        if not await trio.to_thread.run_sync(self._is_ready, path):
            await self._restore(app, str(path), self._title(path), log, publish)
        return await trio.to_thread.run_sync(self._is_ready, path)

    async def _restore(
        self, app: str, subject: str, title: str, log_path: Path, publish: Callable[[Path], Awaitable[None]]
    ) -> None:
        """Fetch and unpack an archive, and pass its tree to `publish`. A failure goes to the log."""
        from scheduler.builds.output import BuildLog

        def note(text: str) -> None:
            with closing(BuildLog(log_path, self._allowance)) as log:
                log.note(text)

        started = trio.current_time()
        try:
            name = await self._name(app, subject)
            async with self._scratch(app) as scratch:
                archive, tree = scratch / "archive", scratch / "tree"
                with _limited("the download"):
                    if not await self._saved.fetch(name, archive):
                        return
                await _run_child("unpack", name, tree, archive)
                await trio.Path(archive).unlink()
                await publish(tree)
        except (FreecloudError, OSError) as error:
            note(f"{STEP_BEGIN}Warning: cannot use the saved {title}: {error}")
        else:
            note(f"{STEP_BEGIN}Restoring the saved {title}")
            note(f"{STEP_END}{title} restored in {trio.current_time() - started:.1f} s")

    @asynccontextmanager
    async def _scratch(self, app: str) -> AsyncIterator[Path]:
        builds = AppBuilds(self._folders, app)
        path = builds.restoring / secrets.token_hex(8)

        def create() -> None:
            _make_passable(builds.folders.builds, builds.path)
            builds.restoring.mkdir(mode=0o700, exist_ok=True)
            path.mkdir(mode=0o700)

        await trio.to_thread.run_sync(create)
        try:
            yield path
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(remove_tree, path)

    async def _name(self, app: str, subject: str) -> str:
        if not self._system:
            self._system = await trio.to_thread.run_sync(system_digest, self._interpreter)
        named = FORMAT, self._system, str(self._folders.builds), app, subject  # builds contain their absolute paths
        return hashlib.blake2b(json.dumps(named).encode(), digest_size=24, key=self._name_key).hexdigest()

    def _shared_parts(self, built: Built) -> list[Path]:
        return [
            *([self._folders.packages / built.packages] if built.packages else []),
            *(AppBuilds(self._folders, built.app).tools / name for name in built.tools),
            *([self._folders.venvs / built.venv] if built.venv else []),
        ]

    def _title(self, path: Path) -> str:
        titles = {self._folders.packages: "conda-forge environment", self._folders.venvs: "Python environment"}
        return titles.get(path.parent, "package manager")

    def _is_ready(self, path: Path) -> bool:
        return is_installed(path) if path.parent == self._folders.packages else store.venv_is_ready(path)

    def _usable(self, result: Path) -> Built | None:
        return store.usable_build(result, self._folders, self._interpreter)

    def _publish_part(self, path: Path, tree: Path) -> None:
        if self._is_ready(path):  # another app has installed the same packages meanwhile
            return
        sync_file_system(tree)
        _make_passable(path.parent)
        remove_tree(path)
        tree.rename(path)
        if not self._is_ready(path):
            raise DamagedError("it is incomplete, or was made in another directory")

    def _publish_result(self, tree: Path, built: Built, inputs: str) -> None:
        results = AppBuilds(self._folders, built.app).results
        if self._usable(tree) is None:
            raise DamagedError("it was made with another interpreter")
        if self._usable(results / built.key) is None:
            tree.chmod(0o700)
            sync_file_system(tree)
            _make_passable(results)
            remove_tree(results / built.key)
            tree.rename(results / built.key)
        _write_inputs(results / built.key, inputs)


def system_digest(interpreter: Path) -> str:
    """Hash the architecture, the image and its runtimes, on which a build may depend. Blocks."""
    facts: list[object] = [os.uname().machine, str(interpreter)]
    for name in SYSTEM_FILES:
        with suppress(FileNotFoundError, PermissionError), Path(name).open("rb") as file:
            facts.append(hashlib.file_digest(file, "sha256").hexdigest())
    with suppress(OSError, ValueError):  # another C library
        facts.append(os.confstr("CS_GNU_LIBC_VERSION"))
    system_path = ":".join(SYSTEM_PATH)
    others = [shutil.which(name, path=path) for name in ("node", "go") for path in (None, system_path)]
    for program in (interpreter, *map(Path, filter(None, others))):
        status = program.stat()  # an image keeps its files' times
        facts.append((str(program.resolve()), status.st_size, int(status.st_mtime)))
    return store.digest(facts)


def _checked_record(tree: Path, app: str) -> Built:
    """Read the record of an unpacked result, and check that it names only directories of this app. Blocks."""
    record, source = (tree / BUILD_RECORD).lstat(), (tree / "source").lstat()
    is_plain = stat.S_ISREG(record.st_mode) and record.st_size <= RECORD_BYTES_MAX and stat.S_ISDIR(source.st_mode)
    built = read_built(tree) if is_plain else None
    if built is None or built.app != app or not isinstance(built.tools, tuple):
        raise DamagedError(f"it is not a build of {app}")
    venv = str(built.venv).removeprefix(f"{app}.")
    names = [built.key, *built.tools, *filter(None, [built.packages]), *([venv] if built.venv else [])]
    if not all(isinstance(name, str) and _DIGEST.fullmatch(name) for name in names):
        raise DamagedError("its record names an invalid directory")
    return built


def _read_inputs(result: Path) -> str:
    try:
        return (result / INPUTS).read_text(errors="replace")
    except FileNotFoundError, NotADirectoryError:
        return ""


def _write_inputs(result: Path, inputs: str) -> None:
    fresh = result / f"{INPUTS}.{secrets.token_hex(8)}"
    fresh.write_text(inputs)
    fresh.rename(result / INPUTS)


def _make_passable(*folders: Path) -> None:
    """Create directories that apps' users may pass through, but not list."""
    for folder in folders:
        folder.mkdir(mode=0o700, exist_ok=True)
        folder.chmod(0o711)


@contextmanager
def _limited(what: str) -> Iterator[None]:
    with trio.move_on_after(STEP_S_MAX) as scope:
        yield
    if scope.cancelled_caught:
        raise DeadlineError(f"{what} timed out after {STEP_S_MAX:g} s")


async def _run_child(task: str, name: str, tree: Path, archive: Path) -> None:
    with _limited(f"{task}ing"):
        done = await trio.run_process(
            (*PROGRAM, task, name, *map(Path.absolute, (tree, archive))),
            stdout=subprocess.DEVNULL,
            capture_stderr=True,
            check=False,
            cwd="/",
            env={variable: os.environ[variable] for variable in PASSED_ON if variable in os.environ},
            start_new_session=True,
        )
    if done.returncode:
        why = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise FailedError(f"cannot {task} the archive", why=why or f"the process ended with status {done.returncode}")
