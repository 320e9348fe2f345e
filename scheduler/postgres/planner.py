"""The leader's decisions about the managed PostgreSQL server. `star` has failovers, hand-overs and replacements.

The timeouts affect only availability. `consensus.ledger.features.postgres_replication` rejects every step that
could lose an acknowledged commit, and every step that was planned from an outdated state.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from consensus.ledger.features.postgres_records import ChangeChain, Member, Origin, Server, Step
from consensus.ledger.features.postgres_replication import CHAIN_MAX
from mesh.names import NodeId
from scheduler.postgres import star
from scheduler.postgres.model import Host, Report, Standing
from scheduler.postgres.observations import PRIMARY_DOWN_S, REPLACE_SPARE_S, Observations, Symptom


class Planner:
    """Collects the nodes' reports during one leader's term, and plans one step at a time.

    Args:
        new_id: Returns a random member id.
        patience: Multiplies the timeouts.
    """

    def __init__(self, new_id: Callable[[], str], patience: float = 1.0) -> None:
        self._new_id = new_id
        self._seen = Observations(patience)

    def observe(self, node: NodeId, report: Report, at: float) -> None:
        """Take the report that a node gave at this time."""
        self._seen.observe(node, report, at)

    def plan(self, server: Server, hosts: Mapping[NodeId, Host], now: float) -> ChangeChain | None:
        """Return the next step, if one is due. Call it at least once a second, because it keeps the timers."""
        seen = self._seen
        seen.update(server, hosts, now)
        if not server.is_star:
            # This begins a new epoch, so nothing is promoted until the primary has passed a barrier as a star's.
            return seen.step(Step.CONVERT, server.primary, "the server was stored as a chain")
        if server.origin is not Origin.EXISTING:
            return self._relocate()
        if server.is_held:
            return star.change_primary(seen)
        if (change := star.fail_over(seen)) or not seen.leads():
            return change
        return star.replace_replica(seen) or self._tend_joiner() or self._run_alone() or star.move(seen) or self._grow()

    def _relocate(self) -> ChangeChain | None:
        """Choose another node for a primary that has not served anyone."""
        seen, primary = self._seen, self._seen.server.primary
        is_lost = seen.lasts(Symptom.SILENT, primary, PRIMARY_DOWN_S) or seen.standing(primary) is not Standing.STAYING
        if (is_lost or not seen.is_fit(primary.node)) and (node := seen.candidate()):
            reason = f"{seen.name(primary)} could not create the server"
            return seen.step(Step.RELOCATE, Member(self._new_id(), node), reason)
        return None

    def _tend_joiner(self) -> ChangeChain | None:
        seen, server = self._seen, self._seen.server
        if (joiner := server.joiner) is None:
            return None
        name, source = seen.name(joiner), server.primary
        is_unwanted = seen.is_lost(joiner) or not seen.is_fit(joiner.node)
        is_unwanted |= seen.lasts(Symptom.FAILING, joiner, REPLACE_SPARE_S) and seen.candidate() is not None
        if server.is_rejoining:
            if why := f"the former primary on {name} cannot rejoin" if is_unwanted else star.give_up_former(seen):
                return seen.step(Step.REMOVE, joiner, why)
        elif (
            is_unwanted
            or seen.standing(joiner) is not Standing.STAYING
            or seen.lasts(Symptom.SILENT, joiner, PRIMARY_DOWN_S)
            or joiner.index < seen.hosts[source.node].memory_index  # it may be ahead of a restored disk
        ):
            seen.failed_at[joiner.node] = seen.now
            return seen.step(Step.REMOVE, joiner, f"the copy to {name} could not be completed")
        if seen.has_caught_up(joiner, source):
            return seen.step(Step.ADMIT, joiner, f"the copy on {name} caught up")
        return None

    def _run_alone(self) -> ChangeChain | None:
        seen, server = self._seen, self._seen.server
        if server.replicas or server.is_alone or seen.has_other_hosts(server.primary):
            return None
        return seen.step(Step.RUN_ALONE, server.primary, "no other node can hold a standby")

    def _grow(self) -> ChangeChain | None:
        seen, server = self._seen, self._seen.server
        has_room = server.joiner is None and len(server.chain) < CHAIN_MAX
        if has_room and (node := seen.candidate()):
            return seen.step(Step.COPY, Member(self._new_id(), node), f"{seen.hosts[node].name} has no copy")
        return None
