"""The user ids that a root daemon can give to apps.

A machine has billions, and `sandbox.py` derives them from replica names. A container with remapped ids usually has
65,536, where derived ids would collide, so `UserTable` assigns them one by one.

Source: user_namespaces(7), capabilities(7).
"""

from __future__ import annotations

import errno
import hashlib
import json
import os
import threading
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path

from scheduler.runtimes.procfs import read_file

UID_FIRST, UID_COUNT = 1_000_000_000, 1_000_000_000
"""Far above any account, and so many that two replicas on one machine share one with a chance of 1 in 10^7."""

ID_END = 2**31 - 1
"""Many programs keep an id in a signed integer."""

RESERVED = frozenset({0, 65534, 65535})
TABLE_IDS_MAX = 30_000
TABLE_NAMES_MAX = 1024
"""A table with more names drops those that own no process and no directory."""

OWNED_DIRECTORIES = ("apps/*/tmp", "apps/.*/*/tmp", "builds/*/cache", "volumes/*/*.*")
"""Under the state directory: one for each replica, one-off run, app with a build, and volume."""

CAPABILITIES = {"CHOWN": 0, "DAC_OVERRIDE": 1, "FOWNER": 3, "KILL": 5, "SETGID": 6, "SETUID": 7}
"""The daemon needs these to start, stop and clean up after another user's processes."""


def missing_capabilities() -> list[str]:
    """Return the names of the needed capabilities that this process lacks."""
    words = read_file("/proc/self/status").partition(b"\nCapEff:")[2].split()
    return [name for name, bit in CAPABILITIES.items() if words and not int(words[0], 16) >> bit & 1]


def is_host_root() -> bool:
    """Check whether this process's user is root outside its user namespace too. RLIMIT_NPROC ignores that user."""
    return os.getuid() == 0 and Path("/proc").stat().st_uid == 0


def mapped_ids(proc: str = "/proc/self") -> list[range]:
    """Return the ids that are valid both as a user and as a group in the process's user namespace, lowest first."""
    users, groups = _ranges(f"{proc}/uid_map"), _ranges(f"{proc}/gid_map")
    both = (range(max(a.start, b.start), min(a.stop, b.stop, ID_END)) for a in users for b in groups)
    return sorted(filter(None, both), key=lambda ids: ids.start)


def has_derived_ids(mapped: Sequence[range]) -> bool:
    """Check whether all the ids that are derived from names are mapped."""
    return any(UID_FIRST in ids and UID_FIRST + UID_COUNT - 1 in ids for ids in mapped)


def derived_id(seed: str, name: str) -> int:
    digest = hashlib.blake2b(f"{seed}/{name}".encode(), digest_size=8).digest()
    return UID_FIRST + int.from_bytes(digest, "big") % UID_COUNT


def spare_ids(mapped: Sequence[range]) -> list[range]:
    """Return the highest mapped ids that belong to no account."""
    accounts = (line.split(b":") for name in ("passwd", "group") for line in read_file(f"/etc/{name}").splitlines())
    taken = RESERVED | {int(fields[2]) for fields in accounts if len(fields) > 2 and fields[2].isdigit()}
    descending = (each for ids in reversed(mapped) for each in reversed(ids) if each not in taken)
    spare: list[range] = []
    for each in islice(descending, TABLE_IDS_MAX):
        stop = spare.pop().stop if spare and spare[-1].start == each + 1 else each + 1
        spare.append(range(each, stop))
    return spare[::-1]


class UserTable:
    """Assigns a unique Unix uid to each app replica, one-off command and build, and keeps it across restarts.

    Ids are assigned in rotation, so one is reused as late as possible. The methods may be called from any thread.

    Args:
        ids: The ids to assign; at least one.
        folder: The directory of the replicas, which also holds the table.
        seed: Chooses the first id, so that two nodes in one container start far apart.
    """

    def __init__(self, ids: Sequence[range], folder: Path, seed: str) -> None:
        self._ids = ids
        self._count = sum(map(len, ids))
        self._folder = folder
        self._path = folder / ".users.json"
        self._lock = threading.Lock()
        self._assigned = self._load()  # oldest first
        self._first = next(islice(chain(*ids), derived_id(seed, "") % self._count, None))

    def id_of(self, name: str) -> int:
        """Return the id for this name.

        Raises:
            OSError: All ids are in use, or the table cannot be written.
        """
        with self._lock:
            if name not in self._assigned:
                self._assign(name)
            return self._assigned[name]

    def _assign(self, name: str) -> None:
        assigned, busy = dict(self._assigned), _owners(Path("/proc").glob("[0-9]*"))
        last = next(reversed(assigned.values()), self._first)
        room = min(TABLE_NAMES_MAX, self._count)
        if len(assigned) >= room or self._next_free(last, busy | set(assigned.values())) is None:
            busy |= _owners(path for pattern in OWNED_DIRECTORIES for path in self._folder.parent.glob(pattern))
            recent = list(assigned)[len(assigned) - room // 4 :]  # their directories may not exist yet
            assigned = {known: uid for known, uid in assigned.items() if uid in busy or known in recent}
        chosen = self._next_free(last, busy | set(assigned.values()))
        if chosen is None:
            raise OSError(errno.EUSERS, f"all {self._count} user ids that this container has for apps are in use")
        assigned[name] = chosen
        fresh = self._path.with_suffix(".new")
        fresh.touch(mode=0o600)
        fresh.write_text(json.dumps(assigned))
        fresh.rename(self._path)
        self._assigned = assigned

    def _next_free(self, last: int, taken: set[int]) -> int | None:
        later = (range(max(ids.start, last + 1), ids.stop) for ids in self._ids)
        return next((each for each in chain(*later, *self._ids) if each not in taken), None)

    def _load(self) -> dict[str, int]:
        """Read the table. Without one, replicas get new ids, and their files are given to them at their next start."""
        try:
            stored = dict(json.loads(self._path.read_bytes()))
        except FileNotFoundError, ValueError, TypeError:
            return {}
        return {name: uid for name, uid in stored.items() if type(uid) is int and any(uid in ids for ids in self._ids)}


def _ranges(path: str) -> list[range]:
    if not Path(path).exists():  # a kernel without user namespaces
        return [range(ID_END)]
    rows = (line.split() for line in read_file(path).splitlines())
    return [range(int(first), int(first) + int(count)) for first, _, count in rows]


def _owners(paths: Iterable[Path]) -> set[int]:
    found = set()
    for path in paths:
        with suppress(FileNotFoundError, ProcessLookupError, PermissionError):  # gone, or hidden by `hidepid`
            found.add(path.lstat().st_uid)
    return found
