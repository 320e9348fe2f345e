"""Decides which requests this node rejects when memory or disk space is low, or the cluster state is too large.

Low memory rejects external HTTP requests. A full disk rejects additions through the API, except invites, and copies
from other nodes. A full cluster state rejects additions. Mesh traffic is never rejected, and the size limits never
block reads or deletions, because those keep the node working and free space.

A full data disk rejects only what would be stored on it: files, volumes, replicas and PostgreSQL databases.

A shortage appears in `status`, and as an event when it begins and ends. The node resumes automatically.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from daemon.config.home import Home
from daemon.config.limits import NodeLimits
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, FreecloudError, UnavailableError
from mesh.http.messages import HttpRefused
from mesh.loop.allocator import HeapTrimmer, trim_heap
from mesh.loop.sleep import sleep_on_grid
from scheduler.runtimes.capacity import Quota, node_quota

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger


MIB = 1 << 20
LOOK_S = 1.0
"""The time for which memory and disk readings are cached, to avoid a system call per request."""

WATCH_S = 10.0
TRIM_EVERY_S = 10.0
HAND_OVER_S = 5.0

TIGHT = 0.75
"""The fraction of the memory limit at which HTTP servers allow fewer connections, leaving room for open ones."""

QUOTA_PERCENT = 75
"""The share of a memory quota at which the daemon is low on memory. Apps and the SQL process need the rest."""

SQL_MEMORY_BYTES_MIN = 160 * MIB

ROOMY_BYTES = 10 << 30
"""The free space above which a disk never counts as full, whatever percentage is used.

A tenth of a large disk is more than a node needs, and the percentage limits alone would reject the first deploy on many
laptops.
"""


@dataclass(frozen=True, slots=True)
class DiskUse:
    """The usage of the state directory's file system, and the size of the Raft log and snapshot on it."""

    used_percent: float
    free_bytes: int
    ledger_bytes: int
    data: DiskUse | None = None  # of the data disk, if the node has one


def disk_in_use(home: Home) -> DiskUse:
    """Measure the usage of a node's disks. Blocks that are reserved for root do not count as free."""
    ledger_bytes = sum(_sizes(home.log)) + max(_sizes(home.snapshots), default=0)
    return DiskUse(*_usage(home.root), ledger_bytes, _data_disk_use(home))


def free_bytes_to_report(home: Home, step_bytes: int) -> int:
    """Return the free space for replicas and volumes, rounded down to a step. It is 0 if either disk has no step."""
    free_bytes, data = _usage(home.root)[1], _data_disk_use(home)
    if data is not None and free_bytes >= step_bytes:
        free_bytes = data.free_bytes
    return free_bytes // step_bytes * step_bytes


def _data_disk_use(home: Home) -> DiskUse | None:
    if home.data_directory() is None:
        return None
    try:
        return DiskUse(*_usage(home.chunks), 0)
    except OSError:  # the disk has gone; it accepts nothing until the node has noticed that and waits for it
        return DiskUse(100.0, 0, 0)


def _usage(folder: Path) -> tuple[float, int]:
    """Return the percentage in use and the free bytes of a folder's file system."""
    status = os.statvfs(folder)
    used, free = status.f_blocks - status.f_bfree, status.f_bavail
    return 100 * used / max(1, used + free), free * status.f_frsize


def spared_bytes(folder: Path, limits: NodeLimits) -> int:
    """Return the free space at which a folder's disk hits its lowest limit. SQL's temporary files leave that free."""
    status = os.statvfs(folder)
    size_bytes = (status.f_blocks - status.f_bfree + status.f_bavail) * status.f_frsize
    percent = min(limits.disk_copies_percent, limits.disk_writes_percent, limits.disk_lead_percent)
    return min(ROOMY_BYTES, size_bytes * (100 - percent) // 100)


def sql_memory_bytes(limits: NodeLimits, quota: Callable[[], Quota] = node_quota) -> int:
    """Return the memory limit of a SQL process.

    The default shrinks to half of a memory quota, so that a large statement fails before the kernel kills a process.
    """
    wanted, quota_bytes = limits.sql_memory_mib * MIB, quota().memory_bytes
    if quota_bytes is None or limits.sql_memory_mib != NodeLimits().sql_memory_mib:
        return wanted
    return min(wanted, max(SQL_MEMORY_BYTES_MIN, quota_bytes // 2))


def _is_past(use: DiskUse, percent: int) -> bool:
    return use.used_percent >= percent and use.free_bytes < ROOMY_BYTES


def _sizes(folder: Path) -> list[int]:
    """Return the sizes of a folder's files, skipping those that compaction deletes during the scan."""
    found = []
    for path in folder.iterdir():
        with suppress(FileNotFoundError):
            found.append(path.stat().st_size)
    return found


@dataclass(slots=True)
class Headroom:
    """Compares cached readings of memory and disk usage with the node's limits, and reports shortages.

    Args:
        memory: Returns the bytes in use by this process.
        disk: Returns the usage of the state directory's disk, and of the data disk.
        note: Adds an event, given its kind and text, when a shortage begins or ends.
        quota: Returns the memory limit in bytes of the node's container or service, if there is one.
    """

    limits: NodeLimits
    memory: Callable[[], int]
    disk: Callable[[], DiskUse]
    note: Callable[[str, str], None]
    quota: Callable[[], int | None] = lambda: node_quota().memory_bytes
    on_look: Callable[[], None] = field(default=lambda: None, init=False)  # called in each iteration of `watch`
    _quota: tuple[float, int | None] = field(default=(float("-inf"), None), init=False)
    _memory: tuple[float, int] = field(default=(float("-inf"), 0), init=False)
    _disk: tuple[float, DiskUse] = field(default=(float("-inf"), DiskUse(0.0, 0, 0)), init=False)
    _trimmed_at: float = field(default=float("-inf"), init=False)
    _told: dict[str, str] = field(default_factory=dict, init=False)

    async def watch(self, ledger: Ledger) -> None:
        """Report shortages periodically, and transfer leadership when disk usage reaches `limits.disk_lead_percent`.

        The transfer is tried once per shortage, because two full nodes would otherwise pass leadership back and forth.
        """
        handed_over = False
        tidier = HeapTrimmer(self.memory)
        while True:
            self._tell()
            self.on_look()
            tidier.maybe_trim(WATCH_S)
            if not self._is_past(self.limits.disk_lead_percent):
                handed_over = False
            elif ledger.is_leader and not handed_over:
                handed_over = True
                await self._hand_over(ledger)
            await sleep_on_grid(WATCH_S)

    # --- admission checks ---------------------------------------------------------------------------------------

    def refusal(self) -> HttpRefused | None:
        """Return the 503 error for external HTTP requests if memory is low, or else None."""
        if not (why := self._memory_short()):
            return None
        return HttpRefused("this node is low on memory", status=503, why=why, code="limit.memory")

    def is_tight(self) -> bool:
        """Return whether memory is close enough to its limit that HTTP servers should reduce their connections."""
        # Not cached, because usage can grow by hundreds of MB in a second.
        return self._memory_now() >= TIGHT * self._memory_limit_mib() * MIB

    def is_disk_full(self) -> bool:
        """Return whether this node rejects writes because of its disk."""
        return self._is_past(self.limits.disk_writes_percent)

    def is_data_disk_full(self) -> bool:
        """Return whether the disk of the volumes, files and PostgreSQL is too full for writes."""
        return _is_past(self.data_use(), self.limits.disk_writes_percent)

    def check_data_addition(self) -> None:
        """Raise as `check_addition` does, and also if the data disk is too full for writes."""
        self.check_addition()
        if self.is_data_disk_full():
            raise self._disk_full("this node is not accepting writes", "disk_writes_percent", of_data=True)

    def check_chunk_copy(self) -> None:
        """Raise UnavailableError if the disk of the chunks is too full to accept copies from other nodes."""
        if _is_past(self.data_use(), self.limits.disk_copies_percent):
            what = "this node is not accepting copies from other nodes"
            raise self._disk_full(what, "disk_copies_percent", of_data=True)

    def check_addition(self) -> None:
        """Raise UnavailableError if the disk is too full for writes, or ExhaustedError if the cluster state is full."""
        if self.is_disk_full():
            raise self._disk_full("this node is not accepting writes", "disk_writes_percent")
        self.check_ledger()

    def check_ledger(self) -> None:
        """Raise ExhaustedError if the cluster state has reached its size limit."""
        if self.disk_use().ledger_bytes >= self.limits.cluster_state_mib * MIB:
            raise ExhaustedError(
                "the cluster state has reached its size limit",
                why=self._ledger_size("cluster_state_mib"),
                hint="remove unused apps or secrets, or raise the limit",
                code="limit.ledger",
            )

    def check_copy(self) -> None:
        """Raise UnavailableError if the disk is too full to accept copies from other nodes."""
        if self._is_past(self.limits.disk_copies_percent):
            raise self._disk_full("this node is not accepting copies from other nodes", "disk_copies_percent")

    def warnings(self) -> list[str]:
        """Return a message for the user about each current resource shortage."""
        return list(self._shortages().values())

    # --- readings -----------------------------------------------------------------------------------------------

    def memory_bytes(self) -> int:
        now = trio.current_time()
        if now - self._memory[0] >= LOOK_S:
            self._memory = (now, self._memory_now())
            if self._memory[1] >= self._memory_limit_mib() * MIB and now - self._trimmed_at >= TRIM_EVERY_S:
                self._trimmed_at = now
                trim_heap()
                self._memory = (now, self._memory_now())
        return self._memory[1]

    def disk_use(self) -> DiskUse:
        now = trio.current_time()
        if now - self._disk[0] >= LOOK_S:
            self._disk = (now, self.disk())
        return self._disk[1]

    def data_use(self) -> DiskUse:
        """Return the usage of the disk that holds the volumes, files and PostgreSQL."""
        use = self.disk_use()
        return use.data or use

    # --- thresholds ---------------------------------------------------------------------------------------------

    def _is_past(self, percent: int) -> bool:
        return _is_past(self.disk_use(), percent)

    def _memory_now(self) -> int:
        """Read the process's memory usage, or return the last reading if no file descriptor is available."""
        try:
            return self.memory()
        except OSError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE):
                raise
            return self._memory[1]

    def _memory_limit_mib(self) -> int:
        """Return `limits.memory_mib`, or less if the kernel would kill the daemon before it reached that."""
        now = trio.current_time()
        if now - self._quota[0] >= WATCH_S:
            self._quota = (now, self.quota())
        quota = self._quota[1]
        return min(self.limits.memory_mib, quota * QUOTA_PERCENT // 100 // MIB) if quota else self.limits.memory_mib

    def _memory_short(self) -> str:
        used_mib, limit_mib = self.memory_bytes() // MIB, self._memory_limit_mib()
        if used_mib < limit_mib:
            return ""
        if (quota := self._quota[1]) and limit_mib < self.limits.memory_mib:
            return f"{used_mib} MiB in use, the limit is {QUOTA_PERCENT}% of the node's quota of {quota // MIB} MiB"
        return f"{used_mib} MiB in use, limits.memory_mib is {limit_mib}"

    def _ledger_size(self, limit: str) -> str:
        return f"{self.disk_use().ledger_bytes // MIB} MiB in use, limits.{limit} is {getattr(self.limits, limit)}"

    def _disk_full(self, what: str, limit: str, *, of_data: bool = False) -> UnavailableError:
        use = self.disk_use()
        why = f"its disk is full: {self._disk_share(use, limit)}"
        if of_data and use.data is not None:
            why = f"its data disk is full: {self._disk_share(use.data, limit)}"
        hint = "free some space or remove stored files (see `freecloud disk`); the node then resumes automatically"
        return UnavailableError(what, why=why, hint=hint, code="limit.disk-mark")

    def _disk_share(self, use: DiskUse, limit: str) -> str:
        return f"{use.used_percent:.0f}% in use, limits.{limit} is {getattr(self.limits, limit)}"

    def _shortages(self) -> dict[str, str]:
        """Return a message for each resource that is short, describing the most severe limit that it has reached."""
        limits, found = self.limits, {}
        if why := self._memory_short():
            found["memory"] = f"this node is low on memory and rejects requests over TCP: {why}"
        for resource, use in (("disk", self.disk_use()), ("data-disk", self.disk_use().data)):
            subject = f"this node's {resource.replace('-', ' ')}"
            if use is not None and _is_past(use, limits.disk_writes_percent):
                share = self._disk_share(use, "disk_writes_percent")
                found[resource] = f"{subject} is full: it rejects writes ({share}); see `freecloud disk`"
            elif use is not None and _is_past(use, limits.disk_copies_percent):
                share = self._disk_share(use, "disk_copies_percent")
                found[resource] = f"{subject} is nearly full: it rejects copies from other nodes ({share})"
        ledger_mib = self.disk_use().ledger_bytes // MIB
        if ledger_mib >= limits.cluster_state_mib:
            found["ledger"] = f"the cluster state has reached its size limit: {self._ledger_size('cluster_state_mib')}"
        elif ledger_mib >= limits.cluster_state_warn_mib:
            found["ledger"] = f"the cluster state is large: {self._ledger_size('cluster_state_warn_mib')}"
        return found

    def _tell(self) -> None:
        """Add an event for each shortage that began, ended or changed severity. A change in usage alone adds none."""
        found = self._shortages()
        marks = {resource: text.partition(":")[0] for resource, text in found.items()}
        for resource in marks.keys() | self._told.keys():
            if marks.get(resource) != self._told.get(resource):
                text = found.get(resource, f"resolved: {self._told.get(resource)}")
                self.note(f"limit.{resource}", text)
        self._told = marks

    async def _hand_over(self, ledger: Ledger) -> None:
        """Try to transfer leadership because the disk is nearly full. On failure, add an event and keep leading."""
        try:
            await ledger.transfer_leadership(deadline=trio.current_time() + HAND_OVER_S)
        except FreecloudError as error:
            self.note("limit.disk", f"this node's disk is full, but it cannot transfer leadership: {error}")
