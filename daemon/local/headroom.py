"""What this node has left of memory, of its disk and of the ledger's size, and who is refused when it runs short.

The one place that decides it. The edges ask here: outsiders' requests (memory), what is added through the API (disk,
ledger), copies for other nodes (disk). The mesh itself, reads and removals are never refused: they keep a node whole,
and make room; nor are invites for a full disk. What is short is told by `status`, and as an event when it begins and
ends; it ends by itself.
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
from mesh.loop.allocator import HeapTrimmer, give_back
from mesh.loop.sleep import beat
from scheduler.runtimes.capacity import Quota, node_quota

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger


MIB = 1 << 20
LOOK_S = 1.0
"""A figure is used for so long; a request costs no system call."""

WATCH_S = 10.0
TRIM_EVERY_S = 10.0
HAND_OVER_S = 5.0

TIGHT = 0.75
"""Of the limit of memory: what the connections that are open can still bring should fit above it."""

QUOTA_PERCENT = 75
"""The share of a memory quota at which the daemon is low on memory. Apps and the SQL process need the rest."""

SQL_MEMORY_BYTES_MIN = 160 * MIB

ROOMY_BYTES = 10 << 30
"""With so much free no disk is short, whatever share of it is in use: a tenth of a large one is more than a node needs,
and the marks would refuse the first deploy on many a laptop."""


@dataclass(frozen=True, slots=True)
class DiskUse:
    """The home's file system, and what the ledger takes of it."""

    used_percent: float
    free_bytes: int
    ledger_bytes: int


def disk_in_use(home: Home) -> DiskUse:
    """What is in use as its owner sees it: what is kept for root is not free."""
    status = os.statvfs(home.root)
    used, free = status.f_blocks - status.f_bfree, status.f_bavail
    ledger_bytes = sum(_sizes(home.log)) + max(_sizes(home.snapshots), default=0)
    return DiskUse(100 * used / max(1, used + free), free * status.f_frsize, ledger_bytes)


def spared_bytes(folder: Path, limits: NodeLimits) -> int:
    """What is free of a folder's disk at the first of its marks. SQL's temporary files leave so much."""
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


def _sizes(folder: Path) -> list[int]:
    """Of the files that stay: one that is compacted away meanwhile is no news."""
    found = []
    for path in folder.iterdir():
        with suppress(FileNotFoundError):
            found.append(path.stat().st_size)
    return found


@dataclass(slots=True)
class Headroom:
    """Looks as rarely as it can, and says what is short.

    Args:
        limits: The owner's.
        memory: Bytes in use by this process.
        disk: What is in use of the home's disk.
        note: Told when something begins or ends to be short, as (kind, text).
        quota: The memory limit in bytes of the container or service around the node, if there is one.
    """

    limits: NodeLimits
    memory: Callable[[], int]
    disk: Callable[[], DiskUse]
    note: Callable[[str, str], None]
    quota: Callable[[], int | None] = lambda: node_quota().memory_bytes
    on_look: Callable[[], None] = field(default=lambda: None, init=False)  # called at each look of `watch`
    _quota: tuple[float, int | None] = field(default=(float("-inf"), None), init=False)
    _memory: tuple[float, int] = field(default=(float("-inf"), 0), init=False)
    _disk: tuple[float, DiskUse] = field(default=(float("-inf"), DiskUse(0.0, 0, 0)), init=False)
    _trimmed_at: float = field(default=float("-inf"), init=False)
    _told: dict[str, str] = field(default_factory=dict, init=False)

    async def watch(self, ledger: Ledger) -> None:
        """Tell of changes, and give up leadership once while the disk is past its last mark: more often, and two full
        nodes would hand it to and fro."""
        handed_over = False
        tidier = HeapTrimmer(self.memory)
        while True:
            self._tell()
            self.on_look()
            tidier.look(WATCH_S)
            if not self._is_past(self.limits.disk_lead_percent):
                handed_over = False
            elif ledger.is_leader and not handed_over:
                handed_over = True
                await self._hand_over(ledger)
            await beat(WATCH_S)

    # --- what the edges ask -----------------------------------------------------------------------------------

    def refusal(self) -> HttpRefused | None:
        """Why no outsider's request is served now, if so (shed at the edge)."""
        if not (why := self._memory_short()):
            return None
        return HttpRefused("this node is low on memory", status=503, why=why, code="limit.memory")

    def is_tight(self) -> bool:
        """Whether a crowd of connections has to become smaller, so that it does not come to refusals."""
        return self._memory_now() >= TIGHT * self._memory_limit_mib() * MIB  # a second brings hundreds of MB

    def is_disk_full(self) -> bool:
        """Return whether this node rejects writes because of its disk."""
        return self._is_past(self.limits.disk_writes_percent)

    def check_addition(self) -> None:
        """Raises UnavailableError or ExhaustedError while nothing may be added through this node."""
        if self.is_disk_full():
            raise self._disk_full("this node is not accepting writes", "disk_writes_percent")
        self.check_ledger()

    def check_ledger(self) -> None:
        """Raises ExhaustedError while the ledger, which lies on every node's disk, takes nothing more."""
        if self.disk_use().ledger_bytes >= self.limits.cluster_state_mib * MIB:
            raise ExhaustedError(
                "the cluster state has reached its size limit",
                why=self._ledger_size("cluster_state_mib"),
                hint="remove unused apps or secrets, or raise the limit",
                code="limit.ledger",
            )

    def check_copy(self) -> None:
        """Raises UnavailableError while this node keeps no copies for others."""
        if self._is_past(self.limits.disk_copies_percent):
            raise self._disk_full("this node is not accepting copies from other nodes", "disk_copies_percent")

    def warnings(self) -> list[str]:
        """What is short, for people."""
        return list(self._shortages().values())

    # --- figures ----------------------------------------------------------------------------------------------

    def memory_bytes(self) -> int:
        now = trio.current_time()
        if now - self._memory[0] >= LOOK_S:
            self._memory = (now, self._memory_now())
            if self._memory[1] >= self._memory_limit_mib() * MIB and now - self._trimmed_at >= TRIM_EVERY_S:
                self._trimmed_at = now
                give_back()
                self._memory = (now, self._memory_now())
        return self._memory[1]

    def disk_use(self) -> DiskUse:
        now = trio.current_time()
        if now - self._disk[0] >= LOOK_S:
            self._disk = (now, self.disk())
        return self._disk[1]

    # --- judgement --------------------------------------------------------------------------------------------

    def _is_past(self, percent: int) -> bool:
        use = self.disk_use()
        return use.used_percent >= percent and use.free_bytes < ROOMY_BYTES

    def _memory_now(self) -> int:
        """To ask takes a descriptor: while there is none, the last answer has to do."""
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

    def _disk_full(self, what: str, limit: str) -> UnavailableError:
        why = f"its disk is full: {self._disk_share(limit)}"
        hint = "free some space or remove stored files; the node then resumes automatically"
        return UnavailableError(what, why=why, hint=hint, code="limit.disk-mark")

    def _disk_share(self, limit: str) -> str:
        return f"{self.disk_use().used_percent:.0f}% in use, limits.{limit} is {getattr(self.limits, limit)}"

    def _shortages(self) -> dict[str, str]:
        """By resource, the worst of each."""
        limits, found = self.limits, {}
        if why := self._memory_short():
            found["memory"] = f"this node is low on memory and rejects requests over TCP: {why}"
        if self._is_past(limits.disk_writes_percent):
            share = self._disk_share("disk_writes_percent")
            found["disk"] = f"this node's disk is full: it rejects writes ({share})"
        elif self._is_past(limits.disk_copies_percent):
            share = self._disk_share("disk_copies_percent")
            found["disk"] = f"this node's disk is nearly full: it rejects copies from other nodes ({share})"
        ledger_mib = self.disk_use().ledger_bytes // MIB
        if ledger_mib >= limits.cluster_state_mib:
            found["ledger"] = f"the cluster state has reached its size limit: {self._ledger_size('cluster_state_mib')}"
        elif ledger_mib >= limits.cluster_state_warn_mib:
            found["ledger"] = f"the cluster state is large: {self._ledger_size('cluster_state_warn_mib')}"
        return found

    def _tell(self) -> None:
        """Events for what began and what ended; a share that moved by a percent is neither."""
        found = self._shortages()
        marks = {resource: text.partition(":")[0] for resource, text in found.items()}
        for resource in marks.keys() | self._told.keys():
            if marks.get(resource) != self._told.get(resource):
                text = found.get(resource, f"resolved: {self._told.get(resource)}")
                self.note(f"limit.{resource}", text)
        self._told = marks

    async def _hand_over(self, ledger: Ledger) -> None:
        """Somebody with more room should lead; if there is nobody, this node does until its disk is really full."""
        try:
            await ledger.transfer_leadership(deadline=trio.current_time() + HAND_OVER_S)
        except FreecloudError as error:
            self.note("limit.disk", f"this node's disk is full, but it cannot transfer leadership: {error}")
