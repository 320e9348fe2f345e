"""Creates and fills a replica's folders on disk. Everything here blocks, and runs in a worker thread.

apps/<replica>/           mode 0700, or 0711 if the app has its own uid
    record.bin            the replica's plan and latest run id; the app cannot read it
    run/                  mode 0700: the shim's record and control socket
    work/                 the unpacked source, writable by the app
    build.json            the build that work/ was copied from, which keeps that build from being pruned
    shipped.json          the files that work/ had before the app ran
    merged-NAME.json      the files in work/ that a `writes` volume has too
    mounts.json           the volumes that are mounted in work/
    changes/              written files that were taken out of work/; see `scheduler.agent.kept`
    tmp/                  the app's temporary files, if the sandbox has no private /tmp
    bin/                  `python` and `python3` for the sandbox's interpreter; Node.js, if not in /usr
logs/<app>/<replica>.log  kept after the replica is removed
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path

from mesh.dataclass import dataclass
from mesh.errors import FailedError, FreecloudError
from mesh.loop.linux_calls import sync_file_system
from scheduler.agent.closed_folders import remove_tree
from scheduler.builds.programs import SYSTEM_PATH, NodeInstallation, find_node, has_system_program
from scheduler.builds.toolchain import Toolchain
from scheduler.manifest.manifest import DATABASE_CA
from scheduler.runtimes.fixed_paths import FixedPaths
from scheduler.runtimes.messages import RUNTIME, ReplicaPlan, ReplicaRecord
from scheduler.runtimes.sandbox import Sandbox
from scheduler.volumes.folders import sync_path

MEMORY_FOLDERS = ("/dev/shm", "/run")  # noqa: S108 - checked to be memory before use
SECRET_NAME_BYTES_MAX = 200
RUNS = ".runs"
"""The folder in apps/ for those of one-off runs. The dot keeps it from being taken for a replica's."""
STANDBY = ".standby"
"""Likewise, for the releases that `scheduler.agent.standby_builds` prepares."""
BUILD_RECORD = "build.json"
MOUNTS_RECORD = "mounts.json"
SOURCE = "{source}"

POETRY = """#!/bin/sh
case $1 in
run) shift; [ "$1" != -- ] || shift; exec "$@" ;;
install | sync) echo "The dependencies in pyproject.toml are already installed." ;;
*) echo "poetry $1 is not available: this node only provides 'poetry run'; add poetry to 'packages'" >&2; exit 127 ;;
esac
"""


@dataclass(frozen=True, slots=True)
class RunnerFolders:
    """The node's top-level directories for app files, such as replicas, logs and virtual environments."""

    apps: Path
    logs: Path
    venvs: Path

    @property
    def builds(self) -> Path:
        return self.venvs.with_name("builds")

    @property
    def packages(self) -> Path:
        return self.venvs.with_name("packages")


@dataclass(frozen=True, slots=True)
class Built:
    """Describes a finished build of an app: its Python environment, search paths and added size.

    Directories are relative to the app's source folder.
    """

    app: str
    key: str
    venv: str = ""  # name of its Python environment; "": it has none
    interpreter: str = ""  # the Python that the environment was made with
    import_path: tuple[str, ...] = ()  # for PYTHONPATH
    programs: tuple[str, ...] = ()  # for PATH
    added_bytes: int = 0  # what the install and the build added to the source
    added_files: int = 0
    packages: str = ""  # name of its conda-forge environment; "": it has none
    tools: tuple[str, ...] = ()  # names of the package managers that it downloaded
    variables: tuple[str, ...] = ()  # NAME=VALUE for replicas, with SOURCE for the source folder


@dataclass(frozen=True, slots=True)
class ReplicaFolder:
    """The paths inside one app replica's folder on this node, such as its working and temporary directories."""

    path: Path

    @property
    def work(self) -> Path:
        return self.path / "work"

    @property
    def unpacking(self) -> Path:
        return self.path / "work.new"

    @property
    def changes(self) -> Path:
        return self.path / "changes"

    @property
    def is_of_one_run(self) -> bool:
        """Whether it is that of a one-off run, which never starts again."""
        return self.path.parent.name == RUNS

    @property
    def requirements(self) -> Path:
        """Exists only in a folder that a version without builds prepared."""
        return self.path / "requirements.txt"

    @property
    def run(self) -> Path:
        return self.path / "run"

    @property
    def installation(self) -> Path:
        return self.path / "install"

    @property
    def tmp(self) -> Path:
        return self.path / "tmp"

    @property
    def programs(self) -> Path:
        return self.path / "bin"

    @property
    def holds_container(self) -> bool:
        """Whether this prepared folder is a container's, which has no bin/."""
        return not self.programs.exists()

    @property
    def record(self) -> Path:
        return self.path / "record.bin"

    def publish_source(self) -> None:
        """Rename the finished copy of the source to work/. A one-off run never starts again, so it needs no sync."""
        from scheduler.agent.written_files import write_inventory

        write_inventory(self.path, self.unpacking)
        if not self.is_of_one_run:
            sync_file_system(self.path)
        self.unpacking.rename(self.work)


def volume_user(app: str) -> str:
    """Return the name of the user that owns an app's volumes."""
    return f"{app}.volumes"


def user_of(plan: ReplicaPlan) -> str:
    """Return the name from which a run's uid derives. All runs that use one app's volumes share one."""
    return volume_user(plan.volume_app) if plan.volumes else plan.replica_id


def make_folder(folder: ReplicaFolder, sandbox: Sandbox, user: str) -> None:
    """Everything but the source; safe to repeat, and repeated before each run: the sandbox may be another one now."""
    owner = sandbox.owner_of(user)
    folder.path.mkdir(parents=True, exist_ok=True)
    folder.path.chmod(0o700 if owner is None else 0o711)
    folder.run.mkdir(mode=0o700, exist_ok=True)
    folder.tmp.mkdir(mode=0o700, exist_ok=True)
    folder.programs.mkdir(exist_ok=True)
    folder.programs.chmod(0o755)
    link_python(folder.programs, sandbox)
    for place in (folder.tmp, folder.work):
        wanted = os.getuid() if owner is None else owner
        if place.exists() and place.lstat().st_uid != wanted:
            give_tree(place, wanted)


def link_python(programs: Path, sandbox: Sandbox) -> None:
    """Make `python` and `python3` in this directory the sandbox's interpreter."""
    for name in ("python", "python3"):
        link = programs / name
        if not link.is_symlink() or link.readlink() != sandbox.interpreter.path:
            link.unlink(missing_ok=True)
            link.symlink_to(sandbox.interpreter.path)


def link_poetry(programs: Path, plan: ReplicaPlan, sandbox: Sandbox) -> None:
    """Make `poetry run COMMAND` run the command, for a pyproject.toml that pip has installed."""
    if plan.install.rpartition("/")[2] == "pyproject.toml" and not has_system_program("poetry", sandbox.rung):
        script = programs / "poetry"
        script.unlink(missing_ok=True)
        script.write_text(POETRY)
        script.chmod(0o755)
    else:
        (programs / "poetry").unlink(missing_ok=True)


def node_for(plan: ReplicaPlan, sandbox: Sandbox, home: Path) -> NodeInstallation:
    """Return the Node.js of the daemon's PATH. An app that builds nothing prefers the system's, if there is one."""
    if not plan.node_lists and not plan.build and has_system_program("node", sandbox.rung):
        return NodeInstallation()
    return find_node(sandbox.rung, home)


def read_built(folder: Path) -> Built | None:
    """Read the build record of a replica or a result; None if it is missing or damaged."""
    try:
        stored = json.loads((folder / BUILD_RECORD).read_bytes())
        stored |= {name: tuple(value) for name, value in stored.items() if isinstance(value, list)}
        return Built(**stored)
    except FileNotFoundError, NotADirectoryError, ValueError, TypeError, AttributeError:
        return None


def write_built(folder: Path, built: Built) -> None:
    fresh = folder / "build.new"
    fresh.touch(mode=0o600)
    fresh.write_text(json.dumps(asdict(built)))
    fresh.rename(folder / BUILD_RECORD)


def read_mounts(work: Path) -> dict[str, Path]:
    """Return the folder of each volume by its path in `work`, or nothing if the processes there use only links."""
    try:
        record = json.loads(work.with_name(MOUNTS_RECORD).read_bytes())
    except FileNotFoundError, ValueError:  # a power cut may truncate it, and the next run writes it again
        return {}
    return {path: Path(content) for path, content in record.items()}


def clear_unfinished(folder: ReplicaFolder) -> bool:
    """Ready the place for the source; False when the source is there already."""
    if folder.work.exists():
        return False
    remove_tree(folder.unpacking)
    return True


def finish_unpacking(folder: ReplicaFolder, sandbox: Sandbox, plan: ReplicaPlan) -> None:
    """Turn what was unpacked into the app's folder: whole or not at all, whatever happens in between."""
    owner = sandbox.owner_of(user_of(plan))
    folder.unpacking.chmod(0o700)
    if owner is not None:
        give_tree(folder.unpacking, owner)
    folder.publish_source()


def write_record(folder: ReplicaFolder, record: ReplicaRecord) -> None:
    """Replace the replica's record durably, because it says which release has written the folder's files."""
    fresh = folder.path / "record.new"
    fresh.touch(mode=0o600)
    with fresh.open("wb") as file:
        file.write(RUNTIME.encode(record))
        file.flush()
        os.fsync(file.fileno())
    fresh.rename(folder.record)
    sync_path(folder.path)


def read_record(folder: ReplicaFolder, replica_id: str) -> ReplicaRecord | None:
    """Read a replica's record; None if it is missing or cannot be read."""
    try:
        record = RUNTIME.decode(folder.record.read_bytes(), ReplicaRecord)
    except OSError, FreecloudError:
        return None
    return record if record.plan.replica_id == replica_id else None


def read_records(folders: RunnerFolders) -> dict[str, ReplicaRecord | None]:
    """Every replica that has a folder here; None for one whose record is missing or cannot be read."""
    folders.apps.mkdir(parents=True, exist_ok=True)
    entries = [entry for entry in sorted(folders.apps.iterdir()) if not entry.name.startswith(".")]
    return {entry.name: read_record(ReplicaFolder(entry), entry.name) for entry in entries}


def remove_folder(folder: ReplicaFolder) -> None:
    """The replica is gone: everything of it but its log. Follows no link that the app may have left."""
    remove_tree(folder.path)


def remove_work(folder: ReplicaFolder) -> None:
    """Delete work/, so that it is prepared again. An interruption leaves no part of it under that name."""
    remove_tree(folder.unpacking)
    if folder.work.exists():
        folder.work.rename(folder.unpacking)
        remove_tree(folder.unpacking)


def write_secrets(values: Mapping[str, str], owner: int | None) -> Path | None:
    """Each secret as a file (0400) in a folder of memory; the shim removes it when the run ends.

    Raises:
        FailedError: This machine has no folder in memory, and a secret goes to no disk.
    """
    if not values:
        return None
    root = memory_folder()
    folder = root / f"freecloud-{secrets.token_hex(16)}"
    folder.mkdir(mode=0o700)
    try:
        for name, value in values.items():
            if "/" in name or name in ("", ".", "..") or len(name.encode()) > SECRET_NAME_BYTES_MAX:
                raise FailedError(f"invalid secret name {name!r}")
            fd = os.open(folder / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o400)
            with os.fdopen(fd, "wb") as file:
                file.write(value.encode())
        if owner is not None:
            give_tree(folder, owner)
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)  # else each further start would leave another
        raise
    return folder


def memory_folder() -> Path:
    """A folder of this machine that is memory and nothing else."""
    kinds = {}
    for line in Path("/proc/mounts").read_text().splitlines():
        _, place, kind, *_ = line.split(" ")
        kinds[place] = kind
    for place in MEMORY_FOLDERS:
        if kinds.get(place) in ("tmpfs", "ramfs") and os.access(place, os.W_OK | os.X_OK):
            return Path(place)
    raise FailedError("this node has no in-memory file system to hold secrets", hint="mount a tmpfs on /dev/shm")


def default_environment(home: Path, tmp: Path) -> dict[str, str]:
    """Return the variables that apps and builds start from."""
    return {
        "LANG": "C.UTF-8",
        "HOME": str(home),
        "TMPDIR": str(tmp),
        "USER": "app",
        "LOGNAME": "app",
        "PYTHONUNBUFFERED": "1",
    }


def python_variables(built: Built, work: Path, venv: Path | None, chosen: Mapping[str, str]) -> dict[str, str]:
    """Return VIRTUAL_ENV, and PYTHONPATH with the build's directories after those that the app has chosen."""
    variables = {} if venv is None else {"VIRTUAL_ENV": str(venv)}
    if built.import_path:
        paths = [chosen.get("PYTHONPATH", ""), *(str(work / folder) for folder in built.import_path)]
        variables["PYTHONPATH"] = ":".join(filter(None, paths))
    return variables


def environment_of(
    plan: ReplicaPlan,
    folder: ReplicaFolder,
    *,
    fixed: FixedPaths | None,
    port: int,
    built: Built,
    venv: Path | None,
    tools: Toolchain,
    fetched: Sequence[Path],
    secret_values: Mapping[str, str],
    secrets_folder: Path | None,
    private_tmp: bool,
    node: Mapping[str, str],
) -> dict[str, str]:
    """The app's environment: ours first, then the manifest's, then secrets, then what nobody may override."""
    work, node_programs = (folder.work, folder.programs) if fixed is None else (fixed.work, fixed.programs)
    path = [venv / "bin"] if venv is not None else []
    path += [*(work / programs for programs in built.programs), *(tool / "bin" for tool in fetched)]
    path += [*tools.path, node_programs]
    exported = (variable.replace(SOURCE, str(work)).partition("=") for variable in built.variables)
    environment = {
        **default_environment(work, Path("/tmp") if private_tmp else folder.tmp),  # noqa: S108 - its own
        "PATH": ":".join([*map(str, path), *SYSTEM_PATH]),
        **({"NODE_ENV": "production"} if plan.installs_node else {}),
        **dict(tools.variables),
        **{name: value for name, _, value in exported},
        **plan.variables,
        **{name: value for name, value in secret_values.items() if "\0" not in value},  # that one has its file
        **node,
        **({} if plan.worker else {"PORT": str(port)}),
        **identity_variables(plan),
    }
    environment |= python_variables(built, work, venv, environment)
    if secrets_folder is not None:
        environment["SECRETS_DIR"] = str(secrets_folder)
        if DATABASE_CA in secret_values:  # drivers take a path, which is known only now; the URL has an `sslmode`
            environment["PGSSLROOTCERT"] = str(secrets_folder / DATABASE_CA)
            environment["DATABASE_URL"] += f"&sslrootcert={secrets_folder / DATABASE_CA}"
    return environment


def identity_variables(plan: ReplicaPlan) -> dict[str, str]:
    return {
        "FREECLOUD_APP": plan.app,
        "FREECLOUD_RELEASE": str(plan.release),
        "FREECLOUD_REPLICA": plan.replica_id,
        "FREECLOUD_ASSIGNMENT": str(plan.assignment_index),
    }


def give_tree(folder: Path, owner: int) -> None:
    """Make a tree that no process is writing to another user's; links are given, never followed."""
    for place, folders, files in os.walk(folder):
        for name in (*folders, *files):
            os.chown(f"{place}/{name}", owner, owner, follow_symlinks=False)
    os.chown(folder, owner, owner, follow_symlinks=False)  # last, so that `make_folder` completes an interrupted call
