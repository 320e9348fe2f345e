"""Reads the state of SQL shards from the local database, from gossip, and from the nodes or servers that store them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

import apsw
import trio

from consensus.fsm.encrypted_sqlite import translate_errors
from consensus.fsm.sqlite_part import SqlitePart
from consensus.ledger.leader_duties import GossipStatus
from consensus.ledger.records import Member, MemberStatus
from daemon.base.advice import MISSING_COPIES, symptom
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.cluster.rationing import is_rationed
from daemon.cluster.stop_report import StopReport
from daemon.sql.shards.calls import ShardCalls
from mesh.errors import FreecloudError, RefusedError
from mesh.names import NodeId
from query.attached.instances import HOLDER, read_instances
from query.shards import snapshot
from query.shards.messages import Poll, Report
from query.shards.placing.facts import Candidate, Facts
from query.shards.placing.safety import SHARDS, endangered_by_removal, left_on, needed_after_stop, shard_problems
from query.shards.shard_map import INSTANCE_PREFIX
from query.store.tables import StoreTables

ASK_S = 10.0
"""For a holder to answer, including the start of its SQL process."""

BUSY_S = 0.05

_CHANGED_AT = "SELECT max(entry) FROM changed WHERE oid = 0 OR oid IN (SELECT oid FROM shard_tables)"

# One index seek per shard, however many marks there are.
_OLDEST_MARKS = """WITH RECURSIVE marked (shard) AS (
        SELECT min(shard) FROM shard_marks UNION ALL
        SELECT (SELECT min(shard) FROM shard_marks WHERE shard > marked.shard) FROM marked WHERE shard IS NOT NULL)
    SELECT shard, (SELECT min(entry) FROM shard_marks WHERE shard = marked.shard) FROM marked WHERE shard IS NOT NULL"""


class Cluster:
    """One node's view of the SQL shards and the nodes and servers that hold them.

    Construct it only while no log entry is being applied, and after the store has had a sharded table.
    """

    def __init__(self, core: NodeCore, store: SqlitePart[StoreTables], calls: ShardCalls) -> None:
        self._core, self._store, self._calls = core, store, calls
        self._stored = self._read(with_marks=False)

    async def facts(self, *, with_marks: bool = False) -> Facts:
        """Return the facts, once no long entry is half applied. `oldest_marks` is empty unless it is asked for."""
        while self._store.in_transaction:  # noqa: ASYNC110 - the store has no signal for this
            await trio.sleep(BUSY_S)
        return self._latest(with_marks)

    def _latest(self, with_marks: bool = False) -> Facts:
        if self._store.applied and not self._store.required_entry and not self._store.in_transaction:
            self._stored = self._read(with_marks)
        return replace(self._stored, candidates={**self._nodes(), **self._stored.candidates})

    def _read(self, with_marks: bool) -> Facts:
        with self._store.reading() as tables, translate_errors(tables.path):
            return _stored_facts(tables.connection, self._store.applied, with_marks)

    def _nodes(self) -> dict[str, Candidate]:
        state, now = self._core.ledger.state, trio.current_time()
        sights = self._core.views.observations(state)
        nodes: dict[str, Candidate] = {}
        for node, member in sorted(state.active_members().items()):
            if not member.trusted:
                continue
            offer, out = state.layout.capacities.get(node), state.outs.get(node)
            seen = None if node == self._core.identity.node_id else sights.get(node)
            absent_s = None
            if seen is not None and seen.status in (GossipStatus.DOWN, GossipStatus.LEFT, GossipStatus.AWAY):
                absent_s = max(0.0, now - seen.since, (wall_ms() - out.since_ms) / 1000 if out else 0.0)
            nodes[node] = Candidate(
                node,
                member.name,
                offer.weight if offer else 0,
                member.zone,
                is_eligible=member.may_vote and (member.seen_alive or seen is None),
                takes=offer is None or offer.has_room,
                is_draining=member.status is MemberStatus.DRAINING,
                absent_s=absent_s,
                is_restarting=seen is not None and seen.status is GossipStatus.AWAY,
                boot=member.boot.nonce,
                is_part_time=member.is_part_time,
                is_rationed=is_rationed(self._core.ledger, self._core.peers, node),
            )
        return nodes

    async def ask[ResponseT](self, holder: str, request: object, expected: type[ResponseT]) -> ResponseT | str:
        """Return a holder's response, or the reason why there is none."""
        try:
            response = await self._calls.ask(holder, request, trio.current_time() + ASK_S)
        except FreecloudError as error:
            return str(error)
        return response if isinstance(response, expected) else f"unexpected response {type(response).__name__}"

    async def ask_all[ResponseT](
        self, facts: Facts, holders: Iterable[str], request: object, expected: type[ResponseT]
    ) -> dict[str, ResponseT | str]:
        """Ask these holders in parallel, as `ask` does. Nodes that are known to be down are not waited for."""
        responses: dict[str, ResponseT | str] = {}

        async def ask(holder: str) -> None:
            responses[holder] = await self.ask(holder, request, expected)

        async with trio.open_nursery() as nursery:
            for holder in holders:
                if holder not in facts.candidates:
                    responses[holder] = "it was removed"
                elif facts.candidates[holder].absent_s is not None:
                    responses[holder] = "it is down"
                else:
                    nursery.start_soon(ask, holder)
        return responses

    async def reports(self, facts: Facts, *, with_extras: bool = False) -> dict[str, Report]:
        """Poll the holders, or all candidates, and return the reports of those that answer."""
        holders = facts.candidates if with_extras else [one.id for one in facts.map.holders]
        responses = await self.ask_all(facts, holders, Poll(facts.map.version, facts.map.horizon), Report)
        return {holder: report for holder, report in responses.items() if isinstance(report, Report)}

    def warnings(self) -> list[str]:
        return [
            symptom(str(each), each.summary, each.absent, (MISSING_COPIES, each.subject), (MISSING_COPIES, SHARDS))
            for each in shard_problems(self._latest())
        ]

    def check_stop(self, report: StopReport, reports: Mapping[str, Report] | None = None) -> None:
        """Check that each shard of this node has a valid copy elsewhere, and that no running holder is behind."""
        facts = self._latest()
        only, needed = needed_after_stop(facts, report.me, reports)
        if only:
            report.cost("shards", f"SQL shards that only this node holds are unavailable until it returns: {only}")
        absent = {NodeId(one) for one in needed if facts.candidates[one].is_node} - report.present
        if behind := sorted(facts.name(one) for one in needed - absent):
            report.wait("shards", f"the copies of SQL shards on {', '.join(behind)} are not current yet")
        elif absent:
            report.needs("shards", "without this node some SQL shards would have no copy", absent)

    async def probe_stop(self, report: StopReport) -> None:
        facts = await self.facts()
        if facts.has_tables and facts.map.assigned(report.me):
            self.check_stop(report, await self.reports(facts))

    async def left_on(self, member: Member) -> int:
        return left_on(await self.facts(), member.node_id)

    def part_time_lag(self, node: str) -> int:
        facts = self._latest()
        return facts.map.extra_lag(node) if facts.has_tables else 0

    async def check_part_time(self, member: Member) -> None:
        """Raise RefusedError if a shard is pinned to the member, because it would then remain a holder."""
        if pinned := [one.name for one in (await self.facts()).map.named if member.node_id in one.pinned]:
            raise RefusedError(
                f"cannot make {member.name} part-time",
                why=f"SQL shard {pinned[0]} is pinned to it",
                hint=f"first run `freecloud db shards pin {pinned[0]} --on OTHER`, or unpin the shard",
                code="member.shards",
            )

    async def check_removal(self, member: Member) -> frozenset[NodeId]:
        """Return the nodes that have the other copies of a member's shards. They must not be removed before it is.

        Raises:
            RefusedError: Some shards have too few other copies.
        """
        facts = await self.facts()
        if not facts.map.assigned(member.node_id):
            return frozenset()
        endangered, relies_on = endangered_by_removal(facts, member.node_id, await self.reports(facts))
        if endangered:
            pinned = [one.name for one in facts.map.named if one.number in endangered and member.node_id in one.pinned]
            first = f"move them first with `freecloud nodes drain {member.name} --wait`"
            if pinned:
                first = f"first pin shard {pinned[0]} to other holders with `freecloud db shards pin`"
            raise RefusedError(
                f"{member.name} holds shards of SQL tables that have too few copies elsewhere",
                why=f"shards affected: {len(endangered)}; see `freecloud db shards`",
                hint=f"{first}; to remove it anyway, and lose rows that only it has, add --force {member.node_id}",
                code="member.shards",
            )
        return frozenset(NodeId(holder) for holder in relies_on if not holder.startswith(INSTANCE_PREFIX))


def _stored_facts(connection: apsw.Connection, index: int, with_marks: bool) -> Facts:
    """Return the facts of the store. Its candidates are the attached instances."""
    marks, size = snapshot.buffer_size(connection)
    instances = [
        Candidate(holder, holder, max(1, one.size >> 20), is_detaching=one.is_detaching)
        for one in read_instances(connection)
        if one.role == HOLDER
        for holder in [INSTANCE_PREFIX + one.name]
    ]
    return Facts(
        snapshot.read_map(connection),
        index,
        max(connection.execute(_CHANGED_AT).get, snapshot.last_removal(connection)),
        dict(connection.execute(_OLDEST_MARKS)) if marks and with_marks else {},
        marks,
        size,
        snapshot.BUFFER_BYTES_MAX,
        {one.id: one for one in instances},
        has_tables=bool(connection.execute("SELECT 1 FROM shard_tables LIMIT 1").get),
    )
