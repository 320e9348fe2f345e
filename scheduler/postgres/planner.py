"""The leader's decisions about the managed PostgreSQL server. `star` has failovers, hand-overs and replacements.

In a mesh of two with a main node, the primary runs alone whenever its replica cannot acknowledge commits.

The timeouts affect only availability. `consensus.ledger.features.postgres_replication` rejects every step that
could lose an acknowledged commit, and every step that was planned from an outdated state.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from consensus.ledger.features.postgres_records import ChangeChain, Origin, Server
from consensus.ledger.features.replica_sets import CHAIN_MAX, Keep, Member, Step
from consensus.ledger.main_node import Pair
from mesh.names import NodeId
from scheduler.postgres import star
from scheduler.postgres.model import Report
from scheduler.postgres.observations import PRIMARY_DOWN_S, REPLACE_SPARE_S, REPLACE_STANDBY_S, Observations, Symptom
from scheduler.replication.model import Host, Standing

DETACH_S, DETACH_FAILED_S = 4.0, 1.0
"""The times for which commits in a mesh of two wait for a replica that does not stream, and for one that has failed."""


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

    def plan(
        self, server: Server, hosts: Mapping[NodeId, Host], now: float, pair: Pair | None = None
    ) -> ChangeChain | None:
        """Return the next step, if one is due. Call it at least once a second, because it keeps the timers."""
        self._seen.update(server, hosts, pair, now)
        change = self._next_step()
        return None if change is None else self._keep_second_copy(change)

    def _next_step(self) -> ChangeChain | None:
        seen, server = self._seen, self._seen.server
        if not server.is_star:
            # This begins a new epoch, so nothing is promoted until the primary has passed a barrier as a star's.
            return seen.step(Step.CONVERT, server.primary, "the server was stored as a chain")
        if server.origin is not Origin.EXISTING:
            return self._relocate()
        if server.is_held:
            return star.change_primary(seen)
        if (change := star.fail_over(seen)) or not seen.leads():
            return change
        change = self._set_newer_aside() or star.replace_replica(seen) or self._tend_joiner() or self._run_alone()
        return change or self._detach() or star.move(seen) or self._grow()

    def _keep_second_copy(self, change: ChangeChain) -> ChangeChain:
        """Keep the files of a copy that leaves a mesh of two until there is a new one, because a takeover needs one."""
        seen = self._seen
        if change.step not in (Step.PROMOTE, Step.REMOVE) or change.keep is not Keep.NO:
            return change
        leaving = seen.server.primary if change.step is Step.PROMOTE else change.member
        return replace(change, keep=Keep.UNTIL_IN_SYNC) if seen.is_paired(leaving) else change

    def _set_newer_aside(self) -> ChangeChain | None:
        """Remove a copy that may have commits which the primary has lost, and keep its files."""
        seen, server = self._seen, self._seen.server
        name = seen.name(server.primary)
        for each in server.copies[1:]:
            if seen.is_newer(each):
                reason = f"the primary on {name} has gone back in time"
            elif server.is_behind and each.index < seen.hosts[server.primary.node].memory_index:
                reason = f"{name} has returned without its Raft log, perhaps from an older copy of its disk"
            else:
                continue
            return replace(seen.step(Step.REMOVE, each, reason), keep=Keep.ALWAYS)
        return None

    def _detach(self) -> ChangeChain | None:
        """Let the primary of a mesh of two go on without a replica that is absent, about to stop, or stalled."""
        seen, server = self._seen, self._seen.server
        if len(server.members) != 2 or (replica := server.standby) is None or not seen.is_paired(replica):
            return None
        report = seen.own_report(replica)
        has_failed = report is not None and bool(report.problem) and not seen.is_up(replica)
        if seen.departure(replica) and not seen.departure(server.primary):
            reason = seen.departure(replica)
        elif seen.is_absent(replica):
            reason = f"{seen.name(replica)} is absent"
        elif seen.lasts(Symptom.STALLED, replica, DETACH_FAILED_S if has_failed else DETACH_S):
            reason = f"the replica on {seen.name(replica)} does not stream"
        else:
            return None
        return seen.step(Step.DETACH, replica, reason)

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
        elif server.is_behind:
            if why := f"the copy on {name} cannot catch up" if is_unwanted else self._give_up_behind(joiner):
                return seen.step(Step.REMOVE, joiner, why)
            if seen.departure(joiner):
                return None
        elif (
            is_unwanted
            or seen.standing(joiner) is not Standing.STAYING
            or seen.lasts(Symptom.SILENT, joiner, PRIMARY_DOWN_S)
            or joiner.index < seen.hosts[source.node].memory_index  # it may be ahead of a restored disk
        ):
            seen.failed_at[joiner.node] = seen.now
            return seen.step(Step.REMOVE, joiner, f"the copy to {name} could not be completed")
        if seen.has_caught_up(joiner, source) and not seen.is_absent(joiner):
            return seen.step(Step.ADMIT, joiner, f"the copy on {name} caught up")
        return None

    def _give_up_behind(self, joiner: Member) -> str:
        """Say why a former replica should leave. It waits for its node while no other one can take its place."""
        seen = self._seen
        if seen.standing(joiner) is Standing.LEAVING:
            return seen.departure(joiner)
        if seen.lasts(Symptom.SILENT, joiner, REPLACE_STANDBY_S) and seen.candidate():
            return f"the copy on {seen.name(joiner)} stayed down"
        return ""

    def _run_alone(self) -> ChangeChain | None:
        seen, server = self._seen, self._seen.server
        if server.replicas or server.is_alone:
            return None
        if seen.is_paired(server.primary):
            return seen.step(Step.RUN_ALONE, server.primary, "the other node has no current copy")
        if seen.has_other_hosts(server.primary):
            return None
        return seen.step(Step.RUN_ALONE, server.primary, "no other node can hold a standby")

    def _grow(self) -> ChangeChain | None:
        seen, server = self._seen, self._seen.server
        has_room = server.joiner is None and len(server.chain) < CHAIN_MAX
        if has_room and (node := seen.candidate()):
            return seen.step(Step.COPY, Member(self._new_id(), node), f"{seen.hosts[node].name} has no copy")
        return None
