"""Finds the programs that a node runs itself, and installs one from conda-forge if the machine's is not recent."""

from __future__ import annotations

import os
import re
import shutil
import stat
from collections.abc import Callable
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

import trio

from daemon.apps.packages.channel import Channel, own_platform
from daemon.apps.packages.environments import install_environment
from mesh.errors import FailedError, FreecloudError
from scheduler.builds.programs import SYSTEM_PATH, is_system_path
from scheduler.builds.toolchain import PROGRAM, is_installed
from scheduler.manifest.manifest import Packages
from scheduler.volumes.tools.model import Program

VERSIONS_MIN = {"restic": (0, 17, 1), "buildah": (1, 41, 0), "caddy": (2, 11, 1)}
"""restic 0.17 added repositories without a password and restores in place, and 0.17.1 the text of errors in JSON.
buildah 1.33 added heredocs, 1.38 confined the sources of `RUN --mount`, and 1.41 added `COPY --link`.
Caddy 2.11.1 can turn off early data in HTTP/3, with which a request could be replayed."""

GOOD_MIN = {"caddy": (2, 11, 3)}
"""Earlier versions are flawed. Caddy's HTTP/3 server let a visitor exhaust the memory (CVE-2026-40898)."""

SKIPPED = {"caddy": ((2, 11, 6), (2, 11, 7))}
"""Caddy 2.11.6 ends quiet event streams and can crash, and both fail uploads to a slow app."""

ASK_S = 30.0

Version = tuple[int, ...]


class Rating(IntEnum):
    """The fitness of a program's version."""

    UNUSABLE = 0
    FLAWED = 1
    GOOD = 2


def rate(name: str, version: Version) -> Rating:
    if version < VERSIONS_MIN[name] or version in SKIPPED.get(name, ()):
        return Rating.UNUSABLE
    return Rating.FLAWED if version < GOOD_MIN.get(name, ()) else Rating.GOOD


def show_version(version: Version) -> str:
    return ".".join(map(str, version))


class _Use(NamedTuple):
    purpose: str  # in the event
    users: str  # the subject of "need"
    event: str
    version_flag: str
    version_start: str  # the output before the number


_USES = {
    "restic": _Use("snapshots", "snapshots of volumes", "volume.program", "version", "restic (?:version )?"),
    "buildah": _Use("builds", "Dockerfiles with newer features", "build.program", "--version", "buildah (?:version )?"),
    "caddy": _Use("HTTPS", "HTTP/2 and HTTP/3", "front.program", "version", "v?"),
}


class Programs:
    """The programs that this node's volumes, builds and front need. Call it with a program's name.

    Args:
        report: Adds an event, given its kind and text.
    """

    def __init__(self, channel: Channel, report: Callable[[str, str], None]) -> None:
        self._channel, self._report = channel, report
        self._versions: dict[tuple[Path, int], Version] = {}  # by path and ctime
        self._asked: set[str] = set()  # the programs that conda-forge has been asked for
        self._lock = trio.Lock()

    async def __call__(self, name: str, on_progress: Callable[[str], None] = lambda text: None) -> Program:
        """Return the machine's own program if it is recent enough, or else the one from conda-forge.

        A flawed version is returned only if conda-forge has no better one, which is asked once.

        Raises:
            FreecloudError: The program is missing and cannot be installed.
        """
        prefix, lack, flawed = self._channel.folder / f"{PROGRAM}{name}", f"this node has no {name}", None
        installed = Program(prefix / "bin" / name, (prefix,))
        async with self._lock:
            for path, ctime_ns in await trio.to_thread.run_sync(_candidates, name):
                version = await self._cached_version(path, ctime_ns, name)
                if (rating := rate(name, version)) is not Rating.UNUSABLE:
                    program = Program(path, await trio.to_thread.run_sync(_needed_paths, path))
                    if rating is Rating.GOOD:
                        return program
                    flawed = flawed or program
                if version:
                    lack = f"this node's {name} is version {show_version(version)}"
            if await trio.to_thread.run_sync(_is_complete, prefix, name):
                status = await trio.Path(installed.path).stat()
                version = await self._cached_version(installed.path, status.st_ctime_ns, name)
                if not version or rate(name, version) is Rating.GOOD:  # one that does not run reports that when used
                    return installed
                if rate(name, version) is Rating.FLAWED:
                    flawed = flawed or installed
                lack = f"this node's {name} is version {show_version(version)}"
            if flawed is not None and name in self._asked:
                return flawed
            self._asked.add(name)
            wanted = VERSIONS_MIN[name] if flawed is None else GOOD_MIN[name]
            try:
                await self._install(name, wanted, prefix, lack, on_progress)
            except (FreecloudError, OSError) as error:
                if flawed is None:
                    raise _missing(name, lack, error) from error
                self._report(_USES[name].event, f"{lack}, and installing a later one failed: {error}")
                return flawed
        return installed

    async def _cached_version(self, path: Path, ctime_ns: int, name: str) -> Version:
        if not self._versions.get((path, ctime_ns)):
            self._versions[path, ctime_ns] = await version_of(path, name)
        return self._versions[path, ctime_ns]

    async def _install(
        self, name: str, least: Version, prefix: Path, lack: str, on_progress: Callable[[str], None]
    ) -> None:
        on_progress(f"installing {name} from conda-forge, because {lack}")
        limits = [f">={show_version(least)}", *(f"!={show_version(each)}" for each in SKIPPED.get(name, ()))]
        lock = await self._channel.resolve(name, Packages(listed=((name, ",".join(limits)),)), own_platform(), ())
        await install_environment(self._channel, lock, prefix, on_progress)
        version = dict(file.parts[:2] for file in lock.files)[name]
        use = _USES[name]
        self._report(use.event, f"installed {name} {version} from conda-forge for {use.purpose}, because {lack}")


def _missing(name: str, lack: str, error: FreecloudError | OSError) -> FreecloudError:
    what = f"{_USES[name].users} need {name} {show_version(VERSIONS_MIN[name])} or later"
    if name in SKIPPED:
        what += f", other than {' and '.join(map(show_version, SKIPPED[name]))}"
    hint = f"install it as /usr/local/bin/{name}"
    if isinstance(error, OSError):
        return FailedError(what, why=f"{lack}, and installing it failed: {error}", hint=hint)
    why = f"{lack}, and installing it failed: {error.what}" + (f": {error.why}" if error.why else "")
    return type(error)(what, why=why, hint=f"{hint}, or {error.hint}" if error.hint else hint, code=error.stable_code)


def _is_complete(prefix: Path, name: str) -> bool:
    return is_installed(prefix) and os.access(prefix / "bin" / name, os.X_OK)


def _needed_paths(program: Path) -> tuple[Path, ...]:
    """Return what a sandbox must show for a program. One from conda has its libraries in its environment."""
    if is_system_path(program):
        return ()
    return (program.parents[1],) if (program.parent / "../conda-meta").is_dir() else (program,)


def _candidates(name: str) -> list[tuple[Path, int]]:
    """List the binaries of this name that any user may run, with their ctimes. A wrapper script needs other files."""
    found = {}
    for folder in (*os.get_exec_path(), *SYSTEM_PATH):
        if Path(folder).is_absolute() and (link := shutil.which(name, path=folder)):
            path = Path(link).resolve()
            status, others = path.stat(), stat.S_IROTH | stat.S_IXOTH
            if status.st_mode & others == others and os.access(path, os.R_OK):
                with path.open("rb") as file:
                    if file.read(2) != b"#!":
                        found[path] = status.st_ctime_ns
    return list(found.items())


async def version_of(path: Path, name: str) -> Version:
    """Return the version that a program reports, or () if it does not run or is another program."""
    with trio.move_on_after(ASK_S):
        try:
            done = await trio.run_process(
                [path, _USES[name].version_flag], capture_stdout=True, capture_stderr=True, env={}, check=False
            )
        except OSError:
            return ()
        if match := re.match(_USES[name].version_start + r"(\d+)\.(\d+)\.(\d+)", done.stdout.decode(errors="replace")):
            return tuple(map(int, match.groups()))
    return ()
