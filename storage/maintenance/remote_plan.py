"""The state machine that schedules the copying and deletion of chunks at a remote (an outside storage service).

It does no I/O, and runs on a keeper: a node that holds the remote's credential.

The keeper lists the remote once a day, and otherwise works from its inventory, so an idle mesh sends five requests a
day. It scans the index for chunks that the remote lacks, and copies them in the order of the index, so that whole
objects fit under the cap.

A chunk is deleted only if two complete scans of the index, `sweep_after_s` apart, found no object that needs it.
Whether a node has the chunk plays no part: a chunk that is needed and lost stays. The inventory and the marks are in
memory, so a keeper that restarts or takes over lists the remote and begins the delay again.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterable, Iterator
from enum import Enum, auto
from itertools import islice
from math import inf
from typing import Protocol

from mesh.dataclass import dataclass
from storage.maintenance.remote_inventory import CHUNKS_MAX, Inventory

LIST_EVERY_S = 24 * 3600.0
RELIST_S_PER_PAGE, PAGE = 300.0, 1000
"""The least time between two listings, for each request that a listing takes."""

RETRY_S_MIN, RETRY_S_MAX = 2.0, 900.0
RETRY_AFTER_S_MAX = 3600.0
"""The longest wait that a remote can ask for."""

READ_PAUSE_S_MAX = 10.0
"""A reader is waiting, so reads are tried again sooner than background work."""

SCAN_PAUSE_S, SCAN_PAUSE_FACTOR = 1.0, 20
"""After a scan of the index, the next one waits so many times as long as it took."""

SCAN_RETRY_S = 60.0
"""After a scan that was incomplete, or a chunk that no node returned."""

QUEUE_MAX = 32_768
"""Names that wait to be copied, and as many to be deleted. Another scan finds the rest."""

BATCH = 32
DELETE_WITHIN_S = 300.0
"""A decision to delete expires, because an object may need the chunk again."""

CHECKS, CHECKS_MAX = 4, 64
"""Chunks that are read back after the daily listing. Each bad one adds as many again."""

BAD_READS_MAX = 3
"""Of one chunk. It is then not requested again until it is replaced or the remote is listed."""

UNLISTED_READS, UNLISTED_EVERY_S = 16, 3600.0
"""Requests for lost chunks that the inventory lacks, in case the listing was wrong."""


class Names(Protocol):
    def __contains__(self, name: bytes, /) -> bool: ...


class Action(Enum):
    LIST = auto()
    SCAN = auto()  # find the chunks that the remote lacks
    MARK = auto()  # find the chunks that no object needs
    COPY = auto()
    DELETE = auto()
    CHECK = auto()  # read chunks back and verify them
    PING = auto()  # make one cheap request, to learn whether a failure is over
    WAIT = auto()


@dataclass(frozen=True, slots=True)
class Step:
    action: Action
    names: tuple[bytes, ...] = ()
    until: float = inf


class Backoff:
    """Exponential backoff after failed requests to an outside storage service.

    Requests that were in flight together count as one failure.
    """

    def __init__(self) -> None:
        self.failures = 0
        self.until = -inf

    def fail(self, now: float, retry_after_s: float = 0.0, pause_s_max: float = RETRY_S_MAX) -> None:
        if now >= self.until:
            self.until = now + min(RETRY_S_MIN * 2 ** min(self.failures, 20), pause_s_max)
            self.failures += 1
        self.until = max(self.until, now + min(retry_after_s, RETRY_AFTER_S_MAX))

    def succeed(self, now: float) -> None:
        if now >= self.until:
            self.failures = 0


class RemotePlan:
    """Schedules the listing, copying and deletion of chunks at one outside storage service.

    Call `next`, do the step, and report its outcome. Reads may be reported at any time.
    """

    def __init__(self, cap_bytes: int, sweep_after_s: float, rng: random.Random) -> None:
        self.cap_bytes = cap_bytes
        self._sweep_after_s = sweep_after_s
        self._rng = rng
        self.inventory = Inventory()
        self.is_listed = self.is_scanned = False
        self.requests, self.reads, self.room = Backoff(), Backoff(), Backoff()
        """`room` counts the copies that the provider refused for lack of space. Other requests go on meanwhile."""
        self.is_capped = False
        self.damaged = 0
        """Chunks that the remote lost or altered, counted from the latest daily listing."""
        self._list_at = self._scan_at = self._mark_at = -inf
        self._relist_at = self._rescan_at = self._remark_at = self._daily_at = -inf  # the earliest times
        self._is_stale = False
        self._listing, self._still_there = Inventory(), 0
        self._queue: dict[bytes, None] = {}
        self._beyond_queue = self._unavailable = self._reserved_bytes = 0
        self._has_copied = False  # since the last scan
        self._found: dict[bytes, None] = {}
        self._beyond_found = 0
        self._to_delete: dict[bytes, None] = {}
        self._to_delete_until = -inf
        self._checks = self._checked = 0
        self._bad_reads: Counter[bytes] = Counter()
        self._unlisted_reads, self._unlisted_at = 0, -inf

    @property
    def waiting(self) -> int:
        return len(self._queue) + self._beyond_queue + self._unavailable

    def next(self, now: float) -> Step:
        if now >= max(self._list_at, self.requests.until):
            return Step(Action.LIST)
        if self.is_listed and (now >= self._scan_at or (self._beyond_queue and self._has_copied and not self._queue)):
            return Step(Action.SCAN)
        if now < self.requests.until:
            return Step(Action.WAIT, until=min(self.requests.until, self._scan_at if self.is_listed else inf))
        batch = 1 if self.requests.failures else BATCH
        if self._to_delete and now < self._to_delete_until:
            return Step(Action.DELETE, tuple(islice(self._to_delete, batch)))
        if now >= self._mark_at:
            return Step(Action.MARK)
        copy_at = self.room.until if self._queue and not self.is_capped else inf
        if now >= copy_at:
            return Step(Action.COPY, tuple(islice(self._queue, 1 if self.room.failures else batch)))
        if self._checked < min(self._checks, len(self.inventory)):
            self._checked += 1
            return Step(Action.CHECK, (self.inventory.pick(self._rng),))
        self._checks = 0
        if self.requests.failures:
            return Step(Action.PING)
        return Step(Action.WAIT, until=min(self._list_at, self._scan_at, self._mark_at, copy_at))

    # --- events -----------------------------------------------------------------------------------------------

    def index_changed(self) -> None:
        self._scan_at = min(self._scan_at, self._rescan_at)
        self._mark_at = min(self._mark_at, self._remark_at)

    def set_cap(self, cap_bytes: int) -> None:
        if cap_bytes != self.cap_bytes:
            self.cap_bytes, self.is_capped = cap_bytes, False

    def invalidate_inventory(self) -> None:
        """List the remote again soon, because another keeper may have changed it, or it contradicted the listing."""
        self._is_stale = True
        self._list_at = min(self._list_at, self._relist_at)

    def failed(self, now: float, retry_after_s: float = 0.0) -> None:
        """Record that a request of any kind failed."""
        self.requests.fail(now, retry_after_s)
        if retry_after_s:
            self.reads.fail(now, retry_after_s, READ_PAUSE_S_MAX)
        if self._to_delete:
            self._to_delete.clear()
            self._mark_at = now + self._sweep_after_s

    # --- listing ----------------------------------------------------------------------------------------------

    def begin_listing(self) -> None:
        self._listing, self._still_there = Inventory(), 0

    def add_listed(self, chunks: Iterable[tuple[bytes, int]]) -> None:
        for name, size in chunks:
            known = self.inventory.get(name)
            self._still_there += known is not None and not known[1] and self._listing.get(name) is None
            self._listing.put(name, size, known[1] if known else 0)

    def end_listing(self, now: float) -> int:
        """Replace the inventory with a complete listing. Return the number of chunks that have vanished."""
        vanished = 0 if self._is_stale else len(self.inventory) - self.inventory.marked - self._still_there
        self.inventory, self._listing = self._listing, Inventory()
        if now >= self._daily_at:
            self._checks, self._checked, self.damaged, self._daily_at = CHECKS, 0, 0, now + LIST_EVERY_S
        self.damaged += vanished
        self._bad_reads = Counter(name for name in self._bad_reads if self.inventory.get(name))
        self.is_listed, self._is_stale, self.is_capped = True, False, False
        self._list_at = self._daily_at
        self._relist_at = now + RELIST_S_PER_PAGE * (1 + len(self.inventory) // PAGE)
        self._scan_at = self._mark_at = now
        self._to_delete.clear()
        self.requests.succeed(now)
        return vanished

    # --- copying ----------------------------------------------------------------------------------------------

    def begin_scan(self) -> None:
        self._found, self._beyond_found = {}, 0

    def add_needed(self, name: bytes) -> None:
        known = self.inventory.get(name)
        if known is not None and known[1]:
            self.inventory.put(name, known[0])
            self._to_delete.pop(name, None)
        if known is None or name in self._bad_reads:
            if len(self._found) < QUEUE_MAX:
                self._found[name] = None
            elif name not in self._found:
                self._beyond_found += 1

    def end_scan(self, began: float, now: float, *, is_complete: bool) -> None:
        self._queue, self._beyond_queue, self._found = self._found, self._beyond_found, {}
        self.is_scanned, self.is_capped, self._has_copied, self._unavailable = True, False, False, 0
        self._rescan_at = now + max(SCAN_PAUSE_S, SCAN_PAUSE_FACTOR * (now - began))
        self._scan_at = inf if is_complete else max(self._rescan_at, now + SCAN_RETRY_S)
        if not self._queue:
            self.room = Backoff()

    def reserve(self, name: bytes, size: int) -> bool:
        """Reserve room under the cap for a copy. `end_copy` must follow if this returns True."""
        known = self.inventory.get(name)
        total = self.inventory.size_bytes - (known[0] if known else 0) + self._reserved_bytes + size
        if total > self.cap_bytes or (known is None and len(self.inventory) + BATCH > CHUNKS_MAX):
            self.is_capped = True
            return False
        self._reserved_bytes += size
        return True

    def end_copy(self, name: bytes, size: int, now: float, *, is_stored: bool) -> None:
        self._reserved_bytes -= size
        self._queue.pop(name, None)
        if not is_stored:
            self._queue[name] = None  # last, so that one chunk that always fails does not hold up the others
            self.is_capped = False
            return
        self.inventory.put(name, size)
        self._bad_reads.pop(name, None)
        self._has_copied = True
        self.requests.succeed(now)
        self.room.succeed(now)

    def provider_full(self, now: float) -> None:
        self.requests.succeed(now)
        self.room.fail(now)

    def skip(self, name: bytes, now: float) -> None:
        """Leave a chunk that no node returned to a later scan."""
        self._queue.pop(name, None)
        self._unavailable += 1
        self._scan_at = min(self._scan_at, max(self._rescan_at, now + SCAN_RETRY_S))

    # --- deleting ---------------------------------------------------------------------------------------------

    def mark(self, needed: Names, began: float, now: float) -> Iterator[None]:
        """Mark the chunks that a complete and current scan did not find. Yield now and then, for the caller's loop."""
        self._to_delete, self._to_delete_until, due = {}, now + DELETE_WITHIN_S, inf
        self._remark_at = now + max(self._sweep_after_s / 4, SCAN_PAUSE_FACTOR * (now - began))
        for page in self.inventory.pages():
            for name, size, mark in page:
                since = 0 if name in needed else mark or int(now) + 1
                if since != mark:
                    self.inventory.put(name, size, since)
                if since and since + self._sweep_after_s <= began and len(self._to_delete) < QUEUE_MAX:
                    self._to_delete[name] = None
                if since:
                    due = min(due, since + self._sweep_after_s)
            yield
        self._mark_at = max(due, self._remark_at)

    def mark_failed(self, now: float) -> None:
        self._to_delete.clear()
        self._mark_at = self._remark_at = now + self._sweep_after_s / 4

    def deleted(self, name: bytes, now: float) -> None:
        self.inventory.remove(name)
        self._to_delete.pop(name, None)
        self._bad_reads.pop(name, None)
        self.is_capped, self.room.until = False, -inf
        self.requests.succeed(now)

    # --- reading ----------------------------------------------------------------------------------------------

    def may_have(self, name: bytes, now: float) -> bool:
        """Decide whether a read is worth a request. Nodes ask for a lost chunk again and again."""
        if self._bad_reads[name] >= BAD_READS_MAX:
            return False
        if not self.is_listed or self._is_stale or self.inventory.get(name) is not None:
            return True
        if now >= self._unlisted_at:
            self._unlisted_reads, self._unlisted_at = UNLISTED_READS, now + UNLISTED_EVERY_S
        self._unlisted_reads -= 1
        return self._unlisted_reads >= 0

    def read_failed(self, now: float, retry_after_s: float = 0.0) -> None:
        self.reads.fail(now, retry_after_s, READ_PAUSE_S_MAX)
        self.failed(now, retry_after_s)

    def was_read(self, name: bytes, now: float, *, is_intact: bool) -> bool:
        """Record that the remote answered a read. Return True if that newly shows a chunk to be lost or altered."""
        self.reads.succeed(now)
        is_known = self.inventory.get(name) is not None
        if is_intact:
            self._bad_reads.pop(name, None)
            if self.is_listed and not is_known:
                self.invalidate_inventory()
        if is_intact or not is_known or (name not in self._bad_reads and len(self._bad_reads) >= QUEUE_MAX):
            return False
        self._bad_reads[name] += 1
        if self._bad_reads[name] > 1:
            return False
        self.damaged += 1
        self._checks = min(max(self._checks, self._checked) + CHECKS, CHECKS_MAX)
        self._scan_at = min(self._scan_at, self._rescan_at)
        return True
