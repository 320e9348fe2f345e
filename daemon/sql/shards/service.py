"""The entry point for SQL sharding on a trusted node. It imports the implementation once a sharded table exists."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING

import trio

from consensus.fsm.sqlite_part import SqlitePart
from consensus.ledger.leadership import Term, while_leading
from consensus.ledger.records import Member
from daemon.cluster.core import NodeCore
from daemon.sql.shards.calls import ShardCalls
from mesh.errors import DamagedError
from mesh.names import NodeId
from query.store.tables import StoreTables

if TYPE_CHECKING:
    from daemon.sql.shards.cluster import Cluster

LOOK_S = 0.5
"""A leader looks for the first sharded table at most this often, and only after an entry was applied."""


class Shards:
    def __init__(self, core: NodeCore, store: SqlitePart[StoreTables], calls: ShardCalls) -> None:
        self._core = core
        self._store, self._calls = store, calls
        self._cluster: Cluster | None = None

    def cluster(self) -> Cluster | None:
        """Return the access to the shards, or None if this node's store has never had a sharded table."""
        store = self._store
        if self._cluster is None and store.applied and not store.required_entry and not store.in_transaction:
            with store.reading() as tables:
                is_used = tables.connection.table_exists(None, "shard_map")
            if is_used:
                from daemon.sql.shards.cluster import Cluster

                self._cluster = Cluster(self._core, store, self._calls)
        return self._cluster

    async def between_entries(self) -> Cluster | None:
        """Return `cluster` after any long entry that is being applied."""
        while self._cluster is None and self._store.in_transaction:  # noqa: ASYNC110 - the store has no signal for this
            await trio.sleep(LOOK_S / 10)
        return self.cluster()

    async def run(self) -> None:
        """Coordinate the shards whenever this node leads. A damaged store ends this task, and the node."""
        with suppress(DamagedError):
            await while_leading(self._core.ledger, self._core.change_signal.reader(), self._lead)

    async def _lead(self, term: Term) -> None:
        while term.is_current():
            applied = self._core.ledger.state.applied
            if (cluster := await self.between_entries()) is None:
                await self._core.ledger.wait_index(applied + 1, deadline=inf)
                await trio.sleep(LOOK_S)
            else:
                from daemon.sql.shards.leading import Leadership

                await Leadership(self._core, cluster, term).run()

    def warnings(self) -> list[str]:
        return [] if (cluster := self.cluster()) is None else cluster.warnings()

    async def left_on(self, member: Member) -> int:
        """Count the shards that have yet to be copied from a draining or part-time node."""
        return 0 if (cluster := await self.between_entries()) is None else await cluster.left_on(member)

    def part_time_lag(self, node_id: NodeId) -> int:
        """Count the shards of which a part-time node has no current copy, as far as the shard map knows."""
        return 0 if (cluster := self.cluster()) is None else cluster.part_time_lag(node_id)

    async def check_part_time(self, member: Member) -> None:
        """See `Cluster.check_part_time`."""
        if (cluster := await self.between_entries()) is not None:
            await cluster.check_part_time(member)

    async def preview_recovery(self, survivors: Collection[NodeId]) -> str:
        """Describe the rows of sharded tables that a recovery with these nodes would lack, or return ""."""
        if (cluster := await self.between_entries()) is None:
            return ""
        from daemon.sql.shards.adopting import preview_recovery

        return await preview_recovery(cluster, survivors)

    async def finish_recovery(self, survivors: Collection[NodeId], *, deadline: float) -> tuple[str, str]:
        """Continue from the survivors' extra copies, with a quorum. Describe what is lost, and what is unfinished."""
        if (cluster := await self.between_entries()) is None:
            return "", ""
        from daemon.sql.shards.adopting import finish_recovery

        return await finish_recovery(self._core, cluster, survivors, deadline)

    async def check_removal(self, member: Member) -> frozenset[NodeId]:
        """See `Cluster.check_removal`."""
        cluster = await self.between_entries() if member.trusted else None
        return frozenset() if cluster is None else await cluster.check_removal(member)
