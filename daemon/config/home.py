"""A node's state directory (its "home"): the layout, the lock that admits one daemon, and the saved ports.

HOME/
  freecloud.toml     the configuration (optional)
  lock               held by the running daemon; contains its pid
  identity/          the node's key and certificate (0600; the only unencrypted secret)
  mesh               the mesh that this node belongs to, and the peers to contact first
  boot               the boot counter (fsynced)
  place              written once: its ctime distinguishes this directory from a copy
  origin             a record of that ctime, so that chmod, chown and touch are not mistaken for copying
  removed            exists if the mesh removed this node, whose key can then never rejoin
  log/ snapshots/    the encrypted Raft log and the snapshots of the cluster state
  parts/             replicated state machines that have their own files, such as the object index
  shards/            this node's shards of SQL tables, encrypted
  rekey              the ids of buckets that are being re-encrypted with their newest keys
  bundles/           the source archives of releases, by content hash
  chunks/            encrypted file chunks, by hash
  apps/ logs/        local app replicas and their output
  apps-python        the path of the Python that apps get
  volumes/           the volumes of apps, unencrypted, and their mirrors for snapshots
  postgres/          this node's copy of the managed PostgreSQL server, unencrypted
  metrics/           48 hours of this node's metrics, one file per hour
  builds/ venvs/     apps' build results, download caches and Python environments
  checkouts/         Git repositories, while a deploy fetches and packs them
  trial/             the state directory of a scratch node, while a scheduled backup is verified
  packages/          runtimes and tools from conda-forge
  containers/        unpacked images and build caches, unencrypted
  run/daemon.sock    the API socket for the local owner (0600, peer credentials)
  run/services.sock  where the supervisor processes of apps ask for the services in `uses` (0600)
  run/postgres.sock  where the SQL process asks for connections to the managed PostgreSQL server
  run/front.sock     with `--front`, Caddy's supervisor; beside it Caddy's API and its way to the ingress (0600)
  sql/               the SQL socket for the local owner, under the name that PostgreSQL clients expect
  ports.json         the ports in use, kept across restarts
  shares.json        the folders of this machine that apps may mount
  synced.json        in a mesh of two, when this node last had all of the other's writes
  takeover.json      exists while a takeover from the other node is unfinished
  lost+found/        quarantined state, which is never deleted
  data-disk.json     where the data directory is, and how far a move has got; see `daemon.config.data_record`

On a node with a data disk, the `DATA_FOLDERS` are symbolic links into its data directory. Their paths therefore never
change, and nothing can be written to them while that disk is not mounted.
"""

from __future__ import annotations

import errno
import fcntl
import json
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from consensus.log.disk import disk_failure, is_disk_full
from mesh.dataclass import dataclass
from mesh.errors import FailedError, RefusedError, UsageError
from mesh.text_files import parse_nested

_ADDRESS = re.compile(r"(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9.-]+):([0-9]{1,5})")

SQL_PORT = 6754
"""In the name of the socket, whatever port is free for TCP: a home has one address that never changes."""

DATA_FOLDERS = ("chunks", "apps", "volumes", "postgres")
"""The folders on a data disk. `apps` is among them, because replicas have hard links to the files of volumes."""

SOCKET_PATH_BYTES_MAX = 107
"""sun_path of Linux has 108 bytes with its NUL."""


@dataclass(frozen=True, slots=True)
class Home:
    """The paths in one state directory. Only `prepare` and `data_directory` touch the disk."""

    root: Path

    @property
    def toml(self) -> Path:
        return self.root / "freecloud.toml"

    @property
    def lock(self) -> Path:
        return self.root / "lock"

    @property
    def identity(self) -> Path:
        return self.root / "identity"

    @property
    def mesh(self) -> Path:
        return self.root / "mesh"

    @property
    def boot(self) -> Path:
        return self.root / "boot"

    @property
    def place(self) -> Path:
        return self.root / "place"

    @property
    def origin(self) -> Path:
        return self.root / "origin"

    @property
    def origin_link(self) -> Path:
        return self.root / "origin.link"

    @property
    def removed(self) -> Path:
        return self.root / "removed"

    @property
    def drained(self) -> Path:
        return self.root / "drained"

    @property
    def synced(self) -> Path:
        return self.root / "synced.json"

    @property
    def takeover(self) -> Path:
        return self.root / "takeover.json"

    @property
    def log(self) -> Path:
        return self.root / "log"

    @property
    def parts(self) -> Path:
        return self.root / "parts"

    @property
    def shards(self) -> Path:
        return self.root / "shards"

    @property
    def snapshots(self) -> Path:
        return self.root / "snapshots"

    @property
    def rekey(self) -> Path:
        return self.root / "rekey"

    @property
    def bundles(self) -> Path:
        return self.root / "bundles"

    @property
    def chunks(self) -> Path:
        return self.root / "chunks"

    @property
    def apps(self) -> Path:
        return self.root / "apps"

    @property
    def checkouts(self) -> Path:
        return self.root / "checkouts"

    @property
    def scratch(self) -> Path:
        return self.root / "trial"

    @property
    def volumes(self) -> Path:
        return self.root / "volumes"

    @property
    def containers(self) -> Path:
        return self.root / "containers"

    @property
    def logs(self) -> Path:
        return self.root / "logs"

    @property
    def metrics(self) -> Path:
        return self.root / "metrics"

    @property
    def socket(self) -> Path:
        return self.root / "run" / "daemon.sock"

    @property
    def services_socket(self) -> Path:
        return self.root / "run" / "services.sock"

    @property
    def postgres_socket(self) -> Path:
        return self.root / "run" / "postgres.sock"

    @property
    def front_socket(self) -> Path:
        return self.root / "run" / "front.sock"

    @property
    def postgres(self) -> Path:
        return self.root / "postgres"

    @property
    def sql(self) -> Path:
        return self.root / "sql"

    @property
    def sql_socket(self) -> Path:
        return self.sql / f".s.PGSQL.{SQL_PORT}"

    @property
    def daemon_log(self) -> Path:
        return self.root / "daemon.log"

    @property
    def apps_python(self) -> Path:
        return self.root / "apps-python"

    @property
    def ports(self) -> Path:
        return self.root / "ports.json"

    @property
    def reserve(self) -> Path:
        return self.root / "reserve"

    @property
    def lost_and_found(self) -> Path:
        return self.root / "lost+found"

    @property
    def data_record(self) -> Path:
        return self.root / "data-disk.json"

    def data_directory(self) -> Path | None:
        """Return the directory on the data disk, which may be absent now, or None if the node has no data disk."""
        if self.chunks.is_symlink() and self.data_record.exists():
            return self.chunks.readlink().parent
        return None

    def prepare(self) -> None:
        """Make the folder and its parts, readable by their owner alone.

        Raises:
            UsageError: It cannot be made or written.
        """
        if len(os.fsencode(self.sql_socket)) > SOCKET_PATH_BYTES_MAX:  # the longer one of the two
            raise UsageError(
                f"the path of the state directory {self.root} is too long",
                why=f"the paths of the sockets in it are limited to {SOCKET_PATH_BYTES_MAX} bytes",
                hint="choose a shorter --home",
            )
        try:
            self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
            ledger = self.log, self.snapshots, self.parts
            for folder in (self.identity, *ledger, self.bundles, self.logs, self.socket.parent, self.sql):
                folder.mkdir(mode=0o700, exist_ok=True)
            if not self.data_record.exists():  # otherwise they may be on a disk that is not mounted yet
                self.chunks.mkdir(mode=0o700, exist_ok=True)
                # An app's own user must be able to pass through to its replica's folder, and see nothing else.
                self.apps.mkdir(mode=0o711, exist_ok=True)
            self.lost_and_found.mkdir(mode=0o700, exist_ok=True)
        except OSError as error:
            raise UsageError(
                f"cannot use {self.root} as the state directory",
                why=os.strerror(error.errno or 0),
                hint="choose another --home",
            ) from error
        if not os.access(self.root, os.W_OK):
            raise UsageError(f"cannot write to {self.root}", hint="choose another --home")


def place_of(home: Home) -> int:
    """A number of where this home lies, the same for ever; a copy, and a copy of a copy, have another.

    It is the change time of a file that is written once. No program can set that time, so `cp -a`, rsync and backups
    keep everything but this; a snapshot below the file system keeps it too (docs/design/consensus.md).
    """
    try:
        return home.place.stat().st_ctime_ns
    except FileNotFoundError:
        pass
    try:
        descriptor = os.open(home.place, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.write(descriptor, b"The change time of this file tells a home from its copies.\n")
            os.fsync(descriptor)
            changed_at = os.fstat(descriptor).st_ctime_ns
        finally:
            os.close(descriptor)
        sync_folder(home.root)
    except OSError as error:
        raise disk_failure(error, "write", str(home.place)) from error
    return changed_at


class HomeLock:
    """The daemon's exclusive lock on its state directory. The kernel releases it when the process exits or is
    killed.
    """

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    @classmethod
    def take(cls, home: Home) -> HomeLock:
        """Take the lock.

        Raises:
            RefusedError: Another daemon runs in this home; the message names its pid.
        """
        descriptor = os.open(home.lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            _lock(descriptor)
        except OSError as error:
            holder = os.read(descriptor, 32).decode(errors="replace").strip()
            os.close(descriptor)
            if error.errno not in (errno.EWOULDBLOCK, errno.EACCES):
                raise FailedError(f"cannot lock {home.lock}", why=os.strerror(error.errno or 0)) from error
            raise RefusedError(
                f"a daemon is already running in {home.root}",
                why=f"pid {holder}" if holder else "",
                hint="stop it with `freecloud down`, or choose another --home",
                code="home.in-use",
            ) from error
        length = os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)  # in place, which a full disk allows
        os.ftruncate(descriptor, length)
        return cls(descriptor)

    def release(self) -> None:
        os.close(self._descriptor)


def _lock(descriptor: int) -> None:
    """Raises OSError while a daemon has it. Whoever just looks has it for an instant: shared, as no daemon has it."""
    while True:
        with suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        fcntl.flock(descriptor, fcntl.LOCK_UN)


def daemon_pid(home: Home) -> int | None:
    """The pid of the daemon that runs in this home, or None."""
    try:
        descriptor = os.open(home.lock, os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return None  # no home, no lock, or not ours to look at: nothing that we could talk to
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError:
        text = os.read(descriptor, 32).decode(errors="replace").strip()
        return int(text) if text.isdigit() else None
    finally:
        os.close(descriptor)
    return None


def write_atomically(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Replace a file's content so that after a power cut it is the old or the new one.

    Raises:
        NoSpace: The disk is full; the old content stays.
        DiskError: It failed.
    """
    try:
        _replace(path, content, mode)
    except OSError as error:
        if is_disk_full(error) and path.is_file() and path.read_bytes() == content:
            return  # as for the settings that each start saves again
        raise disk_failure(error, "write", str(path)) from error


class NameListFile:
    """A short list of names stored in a file, one per line, and replaced atomically."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def read(self) -> Sequence[str]:
        try:
            return self._path.read_bytes().decode(errors="replace").split()
        except FileNotFoundError:
            return ()
        except OSError as error:
            raise disk_failure(error, "read", str(self._path)) from error

    def write(self, names: Sequence[str]) -> None:
        """Raises as `write_atomically`."""
        write_atomically(self._path, "\n".join(names).encode())


def _replace(path: Path, content: bytes, mode: int) -> None:
    temporary = path.with_name(path.name + ".new")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, mode)
    try:
        rest = memoryview(content)
        while rest:
            rest = rest[os.write(descriptor, rest) :]
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    temporary.rename(path)
    sync_folder(path.parent)


def sync_folder(path: Path) -> None:
    """Make the names in it durable."""
    folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


def load_ports(home: Home) -> dict[str, str]:
    """The addresses that were in use at the last start, by listener: {"mesh": "127.0.0.1:6700", …}.

    A wish and no more: what is not an address, for whatever reason, is as if it were not there.
    """
    try:
        stored = parse_nested(json.loads, home.ports.read_text())
    except FileNotFoundError, ValueError:
        return {}
    if not isinstance(stored, dict):
        return {}
    return {key: value for key, value in stored.items() if isinstance(value, str) and _is_address(value)}


def _is_address(text: str) -> bool:
    found = _ADDRESS.fullmatch(text)
    return found is not None and 0 < int(found[2]) < 65536


def save_ports(home: Home, ports: dict[str, str]) -> None:
    write_atomically(home.ports, json.dumps(ports, indent=1, sort_keys=True).encode())
