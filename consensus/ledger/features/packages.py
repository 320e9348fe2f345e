"""The cluster state for package locks: the exact conda-forge packages that apps get on each architecture, and
the versions of their other packages.

A recorded version never changes, so every node installs the same packages for a release.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, Facts, done, refused, usage
from mesh.added_fields import added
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

DEPENDENCY_BYTES_MAX = 768 << 10
"""The size of one dependency lock, which must fit into a Raft entry."""

ALL_DEPENDENCY_BYTES_MAX = 20 << 20

UNUSED_MS = 3600 * 1000
"""A deploy or a restore makes a lock before its release, so a lock that no release uses is kept for this long."""

LOCKS = Codec(Limits(total_bytes_max=1 << 25, items_max=ALL_FILES_MAX))

_PATH = r"[a-z0-9_-]{1,20}/[\w.+!=-]{1,200}\.(conda|tar\.bz2)"
_KEY = r"[0-9a-f]{32} linux-[a-z0-9]{1,12}( [a-z]{1,12}){0,8}"
_LISTED_VERSION = re.compile(rb"[!-~]+ [!-~]+")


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


@LOCKS.message("packages.dependencies", level=31)
@dataclass(frozen=True, slots=True)
class DependencyLock:
    """The versions that an app's builds install for one list of dependencies, on every kind of node."""

    key: str  # a digest of `app`, `refresh_id` and the list
    app: str
    refresh_id: str  # see `scheduler.builds.lock_source.refresh_id`
    bundles: tuple[str, ...]  # the sources that have this list
    title: str  # the list's file
    listing: bytes  # see `listing_of`
    file_name: str = ""  # of the lock file that a package manager wrote
    content: bytes = b""  # compressed with zlib; see `node_versions` and `lock_files` in `scheduler.builds`
    used_ms: int = 0  # when a build last proposed it

    @property
    def versions(self) -> dict[str, str]:
        pairs = (line.partition(" ") for line in self.listing.decode().splitlines())
        return {name: version for name, _, version in pairs}

    @property
    def size_bytes(self) -> int:
        return len(self.listing) + len(self.content)

    def conflicts(self, versions: Mapping[str, str]) -> list[str]:
        """List the packages that have another version here. Another Python or architecture may need further ones."""
        return [name for name, version in self.versions.items() if versions.get(name, version) != version]

    def extended(self, proposed: DependencyLock) -> DependencyLock:
        """Add the sources of a later proposal, and its further packages if it agrees on the others."""
        listing = self.listing
        if not self.content and not self.conflicts(proposed.versions):  # a lock file covers all kinds of node
            listing = listing_of(proposed.versions | self.versions)
        return replace(self, bundles=tuple(dict.fromkeys((*self.bundles, *proposed.bundles))), listing=listing)


def listing_of(versions: Mapping[str, str]) -> bytes:
    """Encode versions as lines of NAME VERSION, which take far less memory than pairs."""
    return "".join(f"{name} {version}\n" for name, version in sorted(versions.items())).encode()


@LOCKS.message("packages.put-dependencies", level=31)
@dataclass(frozen=True, slots=True)
class PutDependencies:
    """The Raft entry that deletes unused dependency locks, and records a lock or extends the one of its key."""

    lock: DependencyLock
    unused: tuple[str, ...] = ()  # keys


@LOCKS.message("packages.snapshot")
@dataclass(frozen=True, slots=True)
class LocksSnapshot:
    locks: tuple[PackageLock, ...] = ()
    dependencies: tuple[DependencyLock, ...] = added(31, ())


def for_packages(change: PutLock | PutDependencies) -> ForPart:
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
        self._dependencies: dict[str, DependencyLock] = {}
        self.dependencies: Mapping[str, DependencyLock] = MappingProxyType(self._dependencies)
        """Dependency locks by key."""

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < LOCKS_LEVEL:
            return refused("upgrade-needed", "this mesh cannot record packages yet", hint="upgrade all trusted nodes")
        try:
            change: object = LOCKS.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about packages cannot be read", str(error))
        if isinstance(change, PutLock):
            return self._put_lock(change, context)
        if isinstance(change, PutDependencies):
            return self._put_dependencies(change, context)
        return refused("unreadable", "this entry about packages cannot be read", "it is not a change")

    def _put_dependencies(self, change: PutDependencies, context: Context) -> Result:
        lock = change.lock
        if not all(map(_LISTED_VERSION.fullmatch, lock.listing.splitlines())):
            return usage("invalid dependency lock")
        if (recorded := self._dependencies.get(lock.key)) is not None:
            stored = {release.bundle for release in self._facts().releases.values()}
            bundles = tuple(bundle for bundle in recorded.bundles if bundle in stored)
            lock = replace(recorded, bundles=bundles).extended(lock)
        old = {key for key, each in self._dependencies.items() if each.used_ms < context.time_ms - UNUSED_MS}
        dropped = old.intersection(change.unused) | {lock.key}
        kept_bytes = sum(each.size_bytes for key, each in self._dependencies.items() if key not in dropped)
        hint = "commit a lock file, or remove an app that has none"
        if lock.size_bytes > DEPENDENCY_BYTES_MAX:
            what = f"the versions for {lock.title} take more than {DEPENDENCY_BYTES_MAX >> 10} KiB"
            return refused("limit.packages", what, hint=hint)
        if kept_bytes + lock.size_bytes > ALL_DEPENDENCY_BYTES_MAX:
            what = f"the versions of the mesh's releases take more than {ALL_DEPENDENCY_BYTES_MAX >> 20} MiB"
            return refused("limit.packages", what, hint=hint)
        for key in dropped:
            self._dependencies.pop(key, None)
        self._dependencies[lock.key] = replace(lock, used_ms=context.time_ms)
        return done()

    def _put_lock(self, change: PutLock, context: Context) -> Result:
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
        dependencies = tuple(self._dependencies[key] for key in sorted(self._dependencies))
        return LOCKS.encode(LocksSnapshot(locks, dependencies)) if locks or dependencies else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        saved = _read(payload)
        self._locks.clear()
        self._locks.update({lock.key: lock for lock in saved.locks})
        self._dependencies.clear()
        self._dependencies.update({lock.key: lock for lock in saved.dependencies})


def _read(payload: bytes) -> LocksSnapshot:
    try:
        return LOCKS.decode(payload, LocksSnapshot) if payload else LocksSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the package locks", why=str(error)) from error
