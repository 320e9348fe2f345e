"""Maps each bucket by name to one of sixteen Raft groups, so that all changes to a bucket are totally ordered."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, suppress
from functools import lru_cache, partial
from math import inf
from typing import cast

import trio

from consensus.groups import SLOTS
from consensus.groups.hosted import HostedGroup
from consensus.groups.placement import ARC
from consensus.groups.reconciler import key_floor_of
from consensus.groups.service import Groups
from consensus.layout.table import partition_of
from consensus.ledger.apply_credentials import OLD_KEY
from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import ForPart
from consensus.proposals.outcomes import Committed
from consensus.proposals.refusal_texts import error_of
from consensus.raft.quorum import can_continue
from mesh.errors import ConflictError, MissingError, NoQuorumError, UnavailableError, UsageError
from mesh.levels import GATE
from mesh.names import NodeId
from storage.index.index_buckets import CACHED_MAX, BucketFacts
from storage.index.index_entries import (
    FILES,
    Change,
    ChangeUpload,
    ImportVersion,
    MakeBucket,
    PutObject,
    SetMetadata,
    StartHistory,
)
from storage.index.index_rules import is_system_bucket, no_bucket
from storage.index.index_tables import IndexPart, IndexTables
from storage.replication.redundancy import Log, Redundancy

FRESH_S = 2.0
"""The timeout of one read barrier. A leader answers in milliseconds, so a longer wait means that there is none."""

FRESH_S_MAX = 8.0
"""The total timeout while this node knows a leader, which may be overloaded or have just died."""

ANONYMOUS_REFRESHES_MAX = 16
"""The most refreshes within `FRESH_S` for unauthenticated callers."""

Opened = Callable[[], AbstractContextManager[IndexTables]]
"""Opens one of this node's indexes briefly. Raises UnavailableError while the index is being fetched."""


@lru_cache(CACHED_MAX)
def slot_of(bucket_name: str) -> int:
    """Return the slot of a bucket's group: the arc of the hash ring that its name falls on. It never changes."""
    return SLOTS[partition_of(bucket_name.encode(errors="surrogatepass")) // ARC]


def _part_of(hosted: HostedGroup) -> IndexPart:
    return cast(IndexPart, hosted.part)


def _adds_data(change: Change) -> bool:
    if isinstance(change, ChangeUpload):
        return change.adds_data
    return isinstance(change, PutObject | MakeBucket | SetMetadata | ImportVersion)


def _has_no_quorum(log: Log, *, is_late: bool) -> bool:
    """Return whether a failed read barrier means a lost quorum. Reachable voters get time to elect a leader."""
    if not isinstance(log, HostedGroup):
        return log.leader is None
    quorum = log.quorum()
    return not can_continue(log.group.configuration, [*quorum.reached]) or (is_late and not quorum.has_leader)


class Indexes:
    """Routes this node's reads and proposals to the object index that holds each bucket.

    Args:
        ledger: The cluster state, which holds the bucket keys and lists the Raft groups.
        groups: The Raft groups with the indexes.
        redundancy: Holds back new objects and buckets until two nodes have them. With None, a commit is enough.
        is_down: Returns whether a node is taken to be down. Reads do not wait for a quorum of such nodes.
    """

    def __init__(
        self,
        ledger: Ledger,
        groups: Groups,
        redundancy: Redundancy | None = None,
        is_down: Callable[[NodeId], bool] | None = None,
    ) -> None:
        self._is_down = is_down
        self.redundancy = redundancy
        self.on_change: Callable[[str, Change], None] | None = None
        """Is called with the bucket's name after each change through this node that was, or may be, committed."""
        self._ledger = ledger
        self._groups = groups
        self._anonymous_refreshes = deque([-inf] * ANONYMOUS_REFRESHES_MAX, ANONYMOUS_REFRESHES_MAX)

    # --- this node's copies -----------------------------------------------------------------------------------

    def of(self, bucket_name: str) -> AbstractContextManager[IndexTables]:
        """Open the index that holds, or would hold, the bucket of this name.

        Raises:
            MissingError: There is no such index, and hence no such bucket.
            UnavailableError: This node has no copy for now.
        """
        slot = slot_of(bucket_name)
        if (hosted := self._groups.hosted.get(slot)) is not None:
            return self._opened(hosted)
        if slot in self._ledger.state.directory.groups:
            raise UnavailableError("this node has not opened the index of this bucket yet", hint="try another node")
        raise error_of(no_bucket(bucket_name))

    def each(self) -> Iterator[Opened]:
        """Yield the indexes that have ever had an entry. The others stay closed."""
        return (opened for part, opened in self.parts().items() if part.applied or part.required_entry is not None)

    def parts(self) -> dict[IndexPart, Opened]:
        """Return the state machine of every index on this node, with the function that opens it."""
        return {_part_of(hosted): partial(self._opened, hosted) for hosted in self._groups.hosted.values()}

    def available_buckets(self, *, or_removed: bool = False) -> list[BucketFacts]:
        """List the buckets by name, except those of `unavailable` indexes. So a missing bucket proves nothing."""
        found: list[BucketFacts] = []
        for opened in self.each():
            with suppress(UnavailableError), opened() as index:
                found += index.buckets(or_removed=or_removed)
        return sorted(found, key=lambda bucket: bucket.name)

    def unavailable(self) -> list[int]:
        """List the slots of the indexes that this node has no copy of yet."""
        hosted = self._groups.hosted
        return sorted(
            slot
            for slot in self._ledger.state.directory.groups
            if slot not in hosted or hosted[slot].part.required_entry is not None
        )

    def _opened(self, hosted: HostedGroup) -> AbstractContextManager[IndexTables]:
        part = _part_of(hosted)
        if part.required_entry is not None:
            why = "it is downloading the file index from another node"
            raise UnavailableError("the file index is not available on this node yet", why=why, hint="try another node")
        self._groups.note_used(hosted.slot)
        return part.reading()

    # --- bringing them up to date -----------------------------------------------------------------------------

    async def refresh(self, bucket_name: str, *, allow_stale: bool = False) -> float:
        """Catch up with all completed writes to a bucket. A cluster state without a leader is left as it is.

        Args:
            allow_stale: Also accept the stale copy of a group that has lost its quorum. For reads that report its age.

        Returns:
            0, or the age of the stale copy in seconds; inf if it predates this boot.

        Raises:
            UnavailableError: No leader has answered in time.
        """
        slot = slot_of(bucket_name)
        hosted, age_s = self._groups.hosted.get(slot), 0.0
        if hosted is None:  # the group may have just been created
            age_s = await self.refresh_ledger()
            hosted = await self._groups.open(slot, deadline=trio.current_time() + FRESH_S_MAX)
        return age_s if hosted is None else await self._refresh(hosted, allow_stale=allow_stale)

    async def refresh_ledger(self) -> float:
        """Refresh the cluster state, which holds the bucket keys."""
        return await self._refresh(self._ledger, allow_stale=True)

    async def refresh_all(self) -> dict[int, float]:
        """Refresh all buckets, tolerating groups without a quorum. Return the ages of the stale copies, by slot."""
        groups, ages = self._groups, {0: await self.refresh_ledger()}

        async def refresh(slot: int) -> None:
            try:
                if (hosted := await groups.open(slot, deadline=trio.current_time() + FRESH_S_MAX)) is not None:
                    ages[slot] = await self._refresh(hosted, allow_stale=True)
            except UnavailableError:
                ages[slot] = self._age_of(groups.hosted[slot]) if slot in groups.hosted else inf

        async with trio.open_nursery() as nursery:
            for slot in self._ledger.state.directory.groups:
                nursery.start_soon(refresh, slot)
        return {slot: age_s for slot, age_s in ages.items() if age_s}

    async def refresh_for_anonymous(self, bucket_name: str) -> None:
        """Refresh the cluster state and a bucket for an unauthenticated caller, within a time and rate limit."""
        now = trio.current_time()
        if now - self._anonymous_refreshes[0] < FRESH_S:
            return
        self._anonymous_refreshes.append(now)
        with trio.move_on_after(FRESH_S), suppress(UnavailableError):
            await self.refresh_ledger()
            if (hosted := await self._groups.open(slot_of(bucket_name), deadline=now + FRESH_S)) is not None:
                await self._refresh(hosted, allow_stale=True)

    def may_have_missed_changes(self, bucket_name: str = "") -> bool:
        """Check whether a copy without a quorum may lack changes: the cluster state, or else a bucket's index.

        A copy lacks none if it has applied its whole log and the other voters cannot continue without it.
        """
        hosted = self._groups.hosted.get(slot_of(bucket_name)) if bucket_name else None
        status = self._ledger.status() if hosted is None else hosted.group.status()
        others = [voter for voter in status.configuration.all_voters() if voter != self._ledger.node_id]
        return status.applied < status.last_index or can_continue(status.configuration, others)

    def check_revocations(self, bucket_name: str = "") -> None:
        """Raise NoQuorumError if a copy without a quorum may lack a revocation."""
        if self.may_have_missed_changes(bucket_name):
            why = "it has no quorum, so it may have missed a revocation"
            raise NoQuorumError("this node cannot check who may read the files", why=why, hint="try another node")

    def check_current(self, bucket_name: str = "") -> None:
        """Raise NoQuorumError if a copy without a quorum may have old files."""
        if self.may_have_missed_changes(bucket_name):
            hint = "try another node; a listing or a download can use this copy with `--stale` or `?stale=true`"
            what = "this node cannot confirm that its copy of the files is current"
            raise NoQuorumError(what, why="it has no quorum", hint=hint)

    async def catch_up_groups(self, *, deadline: float) -> None:
        """Run a read barrier on every group, for a caller that must not see a stale copy.

        Call it after a read barrier on the cluster state. It raises the same errors.
        """
        if failures := await self._groups.read_barriers(deadline=deadline):
            raise failures[min(failures)]

    async def _refresh(self, log: Log, *, allow_stale: bool) -> float:
        if log.has_lease():
            return 0.0
        last = trio.current_time() + FRESH_S_MAX
        while True:
            if allow_stale and self._has_lost_quorum(log):
                return self._age_of(log)
            try:
                await log.read_barrier(deadline=min(last, trio.current_time() + FRESH_S))
            except UnavailableError:
                is_late = trio.current_time() >= last or log.has_lost_quorum()
                if allow_stale and _has_no_quorum(log, is_late=is_late):
                    return self._age_of(log)
                if is_late:
                    raise
            else:
                return 0.0

    def _has_lost_quorum(self, log: Log) -> bool:
        """Check whether so many voters are both down and silent that a read barrier cannot succeed."""
        if self._is_down is None:
            return False
        configuration = log.group.configuration if isinstance(log, HostedGroup) else log.configuration
        voters = configuration.all_voters()
        live = [voter for voter in voters if not self._is_down(voter)]
        return len(live) < len(voters) and not can_continue(configuration, [*live, *log.quorum().reached])

    def _age_of(self, log: Log) -> float:
        """Return a copy's age after its read barrier failed.

        A sleeping leader does not notice a partition, so the cluster state's age counts too.
        """
        own_s = log.group.age(trio.current_time()) if isinstance(log, HostedGroup) else 0.0
        return max(FRESH_S, own_s, self._ledger.age() if self._ledger.leader is None else 0.0)

    # --- changing ---------------------------------------------------------------------------------------------

    async def change(self, bucket_name: str, change: Change, *, key_generation: int = 0, deadline: float) -> Committed:
        """Commit a change to a bucket's index. Raises as `Ledger.propose`; for `key_generation` see `ForPart`."""
        is_refused = False
        try:
            return await self._change(bucket_name, change, key_generation, deadline)
        except ConflictError, MissingError, UsageError:
            is_refused = True
            raise
        finally:
            if self.on_change is not None and not is_refused:
                self.on_change(bucket_name, change)

    async def _change(self, bucket_name: str, change: Change, key_generation: int, deadline: float) -> Committed:
        payload, log = FILES.encode(change), self._groups.hosted.get(slot_of(bucket_name))
        if log is None:
            log = await self._find_group(bucket_name, creates=isinstance(change, MakeBucket), deadline=deadline)
        # Its leader may not have heard of that yet.
        if 0 < key_generation < key_floor_of(self._ledger.state).generation:
            raise error_of(OLD_KEY)
        if not is_system_bucket(bucket_name) and not self._has_history(log) and GATE.allows(31):
            await log.propose(ForPart(log.part.name, FILES.encode(StartHistory())), deadline=deadline)
        return await self._propose(log, ForPart(log.part.name, payload, key_generation), change, deadline)

    def _has_history(self, log: HostedGroup) -> bool:
        """Check this node's copy. If that is behind or cannot be read, another `StartHistory` does no harm."""
        part = _part_of(log)
        if part.required_entry is not None:
            return False
        with part.maintaining() as index:
            return index.has_history

    async def _propose(self, log: HostedGroup, entry: ForPart, change: Change, deadline: float) -> Committed:
        """Commit an entry; one that adds an object or a bucket also has to reach a second node."""
        if self.redundancy is None or not _adds_data(change):
            return await log.propose(entry, deadline=deadline)
        began = trio.current_time()
        was_replicated = await self.redundancy.prepare(log)
        deadline += trio.current_time() - began  # the wait for a new node has its own limit
        done = await log.propose(entry, deadline=deadline)
        await self.redundancy.confirm(log, done.index, was_replicated=was_replicated, deadline=deadline)
        return done

    async def _find_group(self, bucket_name: str, *, creates: bool, deadline: float) -> HostedGroup:
        if creates:
            return await self._groups.open_or_create(slot_of(bucket_name), deadline=deadline)
        await self._ledger.read_barrier(deadline=deadline)
        hosted = await self._groups.open(slot_of(bucket_name), deadline=deadline)
        if hosted is None:
            raise error_of(no_bucket(bucket_name))
        return hosted

    async def retire_keys(self, bucket_name: str, *, deadline: float) -> float:
        """Return a key generation such that this node's index has all objects that will ever use older keys."""
        await self._ledger.read_barrier(deadline=deadline)
        hosted = await self._groups.open(slot_of(bucket_name), deadline=deadline)
        if hosted is None:
            return inf
        return await self._groups.retire_keys(hosted, deadline=deadline)
