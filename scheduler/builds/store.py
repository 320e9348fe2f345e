"""The directories that hold builds, and the rules for pruning them. Every function blocks.

    builds/APP/results/KEY/source/      the source after the install and the build; replicas start from a copy
    builds/APP/results/KEY/build.json   written last, so a result without it is incomplete
    builds/APP/cache/                   the package managers' downloads
    builds/APP/tools/KEY/               a package manager such as uv or pnpm, which replicas share read-only
    builds/APP/modules/                 the last Node.js install; see `scheduler.builds.node_cache`
    builds/APP/early/                   the log of a build that no replica has asked for yet
    builds/APP/choice/                  the log of the builds that chose versions for untrusted nodes
    builds/APP/standby/                 the log of the last build for a standby
    builds/APP/scratch/                 temporary files of the build in progress
    builds/APP/restoring/               saved builds that are being unpacked; see `scheduler.builds.portable`
    venvs/APP.KEY/                      a Python environment, which replicas share read-only
    venvs/KEY/                          the same, made by a version that shared them between apps

Apps share only the read-only environments of `scheduler.builds.toolchain`, so one app's install scripts cannot
affect another app.
"""

from __future__ import annotations

import errno
import hashlib
import json
import os
import secrets
import stat
import time
from collections.abc import Collection, Container, Iterator
from contextlib import suppress
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import BUILD_RECORD, RUNS, STANDBY, Built, ReplicaFolder, RunnerFolders, read_built
from scheduler.builds.toolchain import INDEX_CACHE, PROGRAM, SCRATCH, is_installed, load_toolchain

MARK = ".complete"
TRASH = ".trash"

SEEN = ".seen"
"""Marks an older version's environment whose unused time this version has begun to count."""

KEPT_PER_APP = 2
"""Results and environments that an app keeps besides those in use: the current release's, and one to roll back to."""

UNUSED_S_MAX = 45 * 24 * 3600
"""Longer than a month, so that a monthly cron job finds its build."""

REFRESH_S = 24 * 3600

UNUSED_PACKAGES_S_MAX = 24 * 3600
"""Packages that no build uses are kept for the next attempt after a failed one."""

CACHE_BYTES_MAX = 1 << 30
ALL_CACHES_BYTES_MAX = 4 << 30


@dataclass(frozen=True, slots=True)
class AppBuilds:
    """The build directories of one app."""

    folders: RunnerFolders
    app: str

    @property
    def path(self) -> Path:
        return self.folders.builds / self.app

    @property
    def results(self) -> Path:
        return self.path / "results"

    @property
    def cache(self) -> Path:
        return self.path / "cache"

    @property
    def cache_size(self) -> Path:
        return self.path / "cache.size"

    @property
    def modules(self) -> Path:
        return self.path / "modules"

    @property
    def modules_size(self) -> Path:
        return self.path / "modules.size"

    @property
    def needed_versions(self) -> Path:
        return self.path / "versions.json"

    @property
    def early_log(self) -> Path:
        return self.path / "early" / "output.log"

    @property
    def choice_log(self) -> Path:
        return self.path / "choice" / "output.log"

    @property
    def standby_log(self) -> Path:
        return self.path / "standby" / "output.log"

    @property
    def tools(self) -> Path:
        return self.path / "tools"

    @property
    def scratch(self) -> Path:
        return self.path / "scratch"

    @property
    def restoring(self) -> Path:
        return self.path / "restoring"

    @property
    def run(self) -> Path:
        return self.scratch / "run"

    def source(self, key: str) -> Path:
        return self.results / key / "source"

    def venv(self, key: str) -> Path:
        return self.folders.venvs / f"{self.app}.{key}"


def digest(*parts: object) -> str:
    """Hash values that JSON can hold into a directory name."""
    return hashlib.blake2b(json.dumps(parts).encode(), digest_size=16).hexdigest()


def venv_is_ready(venv: Path) -> bool:
    """Check that an environment is complete and readable by apps' users; if so, mark it as recently used."""
    if not (venv / MARK).exists():
        return False
    status = venv.stat()
    if status.st_uid != os.getuid() or not status.st_mode & stat.S_IROTH:  # as after `chmod -R go-rw`
        return False
    if _was_moved(venv):
        return False
    os.utime(venv)
    return True


def _was_moved(venv: Path) -> bool:
    """Check whether an environment was made under another state directory, which its scripts' `#!` lines still name."""
    try:  # an install script may have replaced the file with a link or a pipe
        descriptor = os.open(venv / "pyvenv.cfg", os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            lines = os.fsdecode(os.read(descriptor, 16384)).splitlines()
        finally:
            os.close(descriptor)
    except OSError:
        return False
    command = next((line for line in lines if line.startswith("command = ")), "")
    return command.endswith(f"/{venv.name}") and not command.endswith(f" {os.path.normpath(venv.absolute())}")


def usable_build(folder: Path, folders: RunnerFolders, interpreter: Path) -> Built | None:
    """Return the build that a result's or a replica's directory records, unless its environment is unusable."""
    built = read_built(folder)
    if built is None:
        return None
    if built.packages and not is_installed(folders.packages / built.packages):
        return None
    interpreter = load_toolchain(folders.packages, built.packages).python or interpreter
    if built.venv and not (built.interpreter == str(interpreter) and venv_is_ready(folders.venvs / built.venv)):
        return None
    if not all(venv_is_ready(AppBuilds(folders, built.app).tools / name) for name in built.tools):
        return None
    os.utime(folder)
    return built


def older_venv(requirements: Path, bundle: str, folders: RunnerFolders, interpreter: Path) -> Path | None:
    """Find the environment that a version without builds made from this requirements file."""
    if not requirements.is_file():
        return None
    with requirements.open("rb") as file:
        content = hashlib.file_digest(file, lambda: hashlib.blake2b(digest_size=16))
    for suffix in (bundle, ""):  # the bundle counts if the file refers to other files
        key = content.copy()
        key.update(f"\0{interpreter}\0{suffix}".encode())
        if venv_is_ready(venv := folders.venvs / key.hexdigest()):
            return venv
    return None


def discard_unused(
    folders: RunnerFolders, apps: Container[str], busy: Collection[str], without_caches: Collection[str] = ()
) -> None:
    """Move the paths of `list_unused` into the trash directory, which is much faster than deleting them."""
    for path in list_unused(folders, apps, busy, without_caches):
        trash = folders.builds / TRASH
        try:
            trash.mkdir(mode=0o700, parents=True, exist_ok=True)
            path.chmod(0o700)  # moving a directory needs write access to it
            path.rename(trash / secrets.token_hex(8))
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            for mark in (MARK, BUILD_RECORD):  # so that it does not look complete if this is interrupted
                (path / mark).unlink(missing_ok=True)
            remove_tree(path)


def list_unused(
    folders: RunnerFolders, apps: Container[str], busy: Collection[str], without_caches: Collection[str] = ()
) -> list[Path]:
    """List everything that is not needed.

    Args:
        apps: The apps that exist. Others keep only what a replica still uses.
        busy: Apps whose directories are being written or copied. They are left alone.
        without_caches: Apps whose download caches are listed whatever their size and age.
    """
    replicas = [*folders.apps.glob("[!.]*"), *folders.apps.glob(f"{RUNS}/*"), *folders.apps.glob(f"{STANDBY}/*")]
    _mark_used(folders, replicas)
    chosen = [AppBuilds(folders, app) for app in without_caches if app in apps and app not in busy]
    caches = filter(Path.exists, (path for builds in chosen for path in (builds.cache, builds.modules)))
    return list(dict.fromkeys([*_unused(folders, replicas, apps, busy), *caches]))


def _unused_packages(folders: RunnerFolders, needed: Container[str], *, is_busy: bool) -> Iterator[Path]:
    """Yield old environments that no build uses, an old index, and the remains of interrupted installs.

    The node's own programs are installed and used without a build. Each use renews their time, and the scratch
    directory of their install is kept for a day.
    """
    for path in () if is_busy else folders.packages.glob("*"):
        if path.name == INDEX_CACHE or (path.name.startswith(PROGRAM) and SCRATCH not in path.name):
            yield from filter(_is_expired, [path])
        elif path.name.startswith(SCRATCH) or (
            path.name not in needed and time.time() - path.lstat().st_mtime >= UNUSED_PACKAGES_S_MAX
        ):
            yield path


def _mark_used(folders: RunnerFolders, replicas: list[Path]) -> None:
    """Keep what replicas use from looking old, so that it is still there after they were stopped for a while."""
    older = [mark.parent for mark in folders.venvs.glob(f"*/{MARK}") if "." not in mark.parent.name]
    for venv in older:
        with suppress(FileExistsError, PermissionError):  # the latter: it is another user's, and is never used
            (venv / SEEN).touch(exist_ok=False)  # this updates the directory's time
    used = older if any(ReplicaFolder(path).requirements.exists() for path in replicas) else []
    for built in filter(None, map(read_built, replicas)):
        used.append(AppBuilds(folders, built.app).results / built.key)
        used += [folders.venvs / built.venv] if built.venv else []
    for path in used:
        with suppress(FileNotFoundError, PermissionError):
            if time.time() - path.stat().st_mtime > REFRESH_S:
                os.utime(path)


def _unused(
    folders: RunnerFolders, replicas: list[Path], apps: Container[str], busy: Collection[str]
) -> Iterator[Path]:
    needed = [built for built in map(read_built, replicas) if built is not None]
    in_use = {(built.app, built.key) for built in needed}
    idle = [AppBuilds(folders, path.name) for path in folders.builds.glob("[!.]*") if path.name not in busy]
    for builds in idle:
        if builds.app not in apps and not any(app == builds.app for app, _ in in_use):
            yield builds.path
            continue
        results = list(builds.results.glob("*"))
        recent = _recent([path for path in results if (path / BUILD_RECORD).exists()])
        for path in results:
            if path not in recent and (builds.app, path.name) not in in_use:
                yield path
            elif (built := read_built(path)) is not None:
                needed.append(built)
        tools, used = list(builds.tools.glob("*")), {name for built in needed for name in built.tools}
        recent = _recent([path for path in tools if (path / MARK).exists()])
        yield from (path for path in tools if path not in recent and path.name not in used)
        yield from filter(Path.exists, (builds.scratch, builds.restoring))
    yield from _caches_over_limit([builds for builds in idle if builds.app in apps])
    yield from _unused_packages(folders, {built.packages for built in needed}, is_busy=bool(busy))
    by_app: dict[str, list[Path]] = {}
    for path in folders.venvs.glob("*"):
        by_app.setdefault(path.name.rpartition(".")[0], []).append(path)
    names = {built.venv for built in needed}
    # Any app may need an older version's environment. No more of them are made, so only their age is limited.
    yield from (path for path in by_app.pop("", ()) if path.name not in names and _is_expired(path))
    for app, venvs in by_app.items():
        if app not in busy:
            recent = _recent([path for path in venvs if (path / MARK).exists()]) if app in apps else []
            yield from (path for path in venvs if path not in recent and path.name not in names)


def _recent(paths: list[Path]) -> list[Path]:
    newest = sorted(paths, key=lambda path: path.lstat().st_mtime, reverse=True)[:KEPT_PER_APP]
    return [path for path in newest if not _is_expired(path)]


def _is_expired(path: Path) -> bool:
    return time.time() - path.lstat().st_mtime >= UNUSED_S_MAX


def _caches_over_limit(apps: list[AppBuilds]) -> Iterator[Path]:
    """Yield the caches that are too large, too old, or the least recently used beyond the node's total."""
    measured = []
    for builds in apps:
        for cache, size_file in ((builds.cache, builds.cache_size), (builds.modules, builds.modules_size)):
            if cache.exists():
                try:
                    measured.append((size_file.stat().st_mtime, int(size_file.read_text()), cache))
                except FileNotFoundError, ValueError:  # the daemon was killed before it measured the cache
                    yield cache
    total = 0
    for used_at, size, cache in sorted(measured, reverse=True):
        if size > CACHE_BYTES_MAX or total + size > ALL_CACHES_BYTES_MAX or time.time() - used_at > UNUSED_S_MAX:
            yield cache
        else:
            total += size
