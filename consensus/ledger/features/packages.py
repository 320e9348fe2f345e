"""The cluster state for package locks: the exact conda-forge packages that apps get on each architecture.

A lock never changes, so every node of one architecture installs the same files for a release.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, Facts, done, refused, usage
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.versioned import Codec, Limits

PART = "packages"

LOCKS_LEVEL = 23
"""The first feature level that supports package locks."""

FILES_MAX = 500
"""The number of packages in one lock."""

ALL_FILES_MAX = 40_000
NOTES_MAX, NOTE_CHARACTERS_MAX = 3, 400

LOCKS = Codec(Limits(total_bytes_max=1 << 25, items_max=ALL_FILES_MAX))

_PATH = r"[a-z0-9_-]{1,20}/[\w.+!=-]{1,200}\.(conda|tar\.bz2)"
_KEY = r"[0-9a-f]{32} linux-[a-z0-9]{1,12}( [a-z]{1,12}){0,8}"


@dataclass(frozen=True, slots=True)
class LockedFile:
    """One package archive. It names no host, so each node can download it from its own mirror."""

    path: str  # within the channel: SUBDIR/NAME-VERSION-BUILD.conda
    sha256: bytes
    size_bytes: int
    site_packages: str = ""  # of a Python interpreter that declares where its packages go

    @property
    def parts(self) -> tuple[str, str, str]:
        """The package's name, version and build."""
        name, version, build = re.sub(r".*/|\.(conda|tar\.bz2)$", "", self.path).rsplit("-", 2)
        return name, version, build


@LOCKS.message("packages.lock")
@dataclass(frozen=True, slots=True)
class PackageLock:
    """The packages that satisfy a manifest's `packages` and `versions` on one kind of node."""

    key: str  # a digest of those keys, the platform, and the languages that the node lacks; separated by spaces
    files: tuple[LockedFile, ...]
    notes: tuple[str, ...] = ()  # versions that were replaced by the nearest one
    created_ms: int = 0


@LOCKS.message("packages.put")
@dataclass(frozen=True, slots=True)
class PutLock:
    """The Raft entry that deletes unused locks, and records a lock unless its key has one already."""

    lock: PackageLock
    unused: tuple[str, ...] = ()  # keys


@LOCKS.message("packages.snapshot")
@dataclass(frozen=True, slots=True)
class LocksSnapshot:
    locks: tuple[PackageLock, ...] = ()


def for_packages(change: PutLock) -> ForPart:
    """Wrap a change of the package locks in an entry for the cluster state's Raft log."""
    return ForPart(PART, LOCKS.encode(change))


def is_valid(lock: PackageLock) -> bool:
    """Check a lock's sizes, and that no path in it leads out of a channel or an environment."""
    return (
        re.fullmatch(_KEY, lock.key) is not None
        and 0 < len(lock.files) <= FILES_MAX
        and len(lock.notes) <= NOTES_MAX
        and all(len(note) <= NOTE_CHARACTERS_MAX for note in lock.notes)
        and all(
            re.fullmatch(_PATH, file.path, re.ASCII)
            and file.path.partition("/")[2].count("-") >= 2
            and len(file.sha256) == 32
            and file.size_bytes >= 0
            and re.fullmatch(r"(lib/\w[\w.]{0,30}/site-packages)?", file.site_packages, re.ASCII)
            for file in lock.files
        )
    )


class PackagesState:
    """The sub-state-machine for package locks; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self._locks: dict[str, PackageLock] = {}
        self.locks: Mapping[str, PackageLock] = MappingProxyType(self._locks)
        """Locks by key."""

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < LOCKS_LEVEL:
            return refused("upgrade-needed", "this mesh cannot record packages yet", hint="upgrade all trusted nodes")
        try:
            change = LOCKS.decode(payload, PutLock)
        except ProtocolError as error:
            return refused("unreadable", "this entry about packages cannot be read", str(error))
        lock, unused = change.lock, frozenset(change.unused)
        if not is_valid(lock):
            return usage("invalid package lock")
        if lock.key in self._locks:
            return done()
        kept = sum(len(each.files) for key, each in self._locks.items() if key not in unused)
        if kept + len(lock.files) > ALL_FILES_MAX:
            what = f"the mesh's releases lock more than {ALL_FILES_MAX} packages"
            return refused("limit.packages", what, hint="remove an app that uses packages")
        for key in unused:
            self._locks.pop(key, None)
        self._locks[lock.key] = replace(lock, created_ms=context.time_ms)
        return done()

    def snapshot(self, at: int) -> bytes:
        locks = tuple(self._locks[key] for key in sorted(self._locks))
        return LOCKS.encode(LocksSnapshot(locks)) if locks else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        locks = _read(payload).locks
        self._locks.clear()
        self._locks.update({lock.key: lock for lock in locks})


def _read(payload: bytes) -> LocksSnapshot:
    try:
        return LOCKS.decode(payload, LocksSnapshot) if payload else LocksSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the package locks", why=str(error)) from error
