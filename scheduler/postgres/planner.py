"""The leader's decisions about the managed PostgreSQL server: promotions, replacements, new copies and drains.

The timeouts here affect only availability. `consensus.ledger.ledger_postgres` rejects every step that could lose an
acknowledged commit, and every step that was planned from an outdated state. A new leader starts its timers again.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from math import inf

from consensus.ledger.ledger_postgres import CHAIN_MAX
from consensus.ledger.postgres_records import ChangeChain, Member, Origin, Server, Step
from mesh.names import NodeId
from scheduler.postgres.model import Host, Report, Standing, State, may_be_outdated

FRESH_S = 3.0
"""A report counts for this long."""

PRIMARY_DOWN_S = 10.0
STANDBY_STALLED_S = 5.0
"""The timeout after which the spare takes the place of a standby that is not streaming. Commits wait meanwhile."""

DISK_FULL_S = 10.0
"""The timeout after which a primary that is read-only for lack of space hands over to its standby."""

REPLACE_STANDBY_S = 20.0
REPLACE_SPARE_S = 60.0
"""The timeouts after which a new copy on another node replaces a member. Waiting is cheaper than a needless copy."""

COPY_AGAIN_S = 10.0
"""The pause before a node gets another copy after one has failed."""

CAUGHT_UP_BYTES = 32 << 20

Decision = tuple[Step, Member, str]


class Planner:
    """Collects the nodes' reports during one leader's term, and plans one step at a time.

    Args:
        new_id: Returns a random member id.
        patience: Multiplies the timeouts.
    """

    def __init__(self, new_id: Callable[[], str], patience: float = 1.0) -> None:
        self._new_id = new_id
        self._patience = patience
        self._reports: dict[NodeId, tuple[Report, float]] = {}
        self._since: dict[tuple[str, str], float] = {}  # the start of each kind of trouble, by member
        self._failed_at: dict[NodeId, float] = {}

    def observe(self, node: NodeId, report: Report, asked_at: float) -> None:
        """Take the report that a node gave in answer to a request sent at this time."""
        self._reports[node] = report, asked_at

    def plan(self, server: Server, hosts: Mapping[NodeId, Host], now: float) -> ChangeChain | None:
        """Return the next step, if one is due. Call it at least once a second, because it keeps the timers."""
        self._server, self._hosts, self._now = server, hosts, now
        self._keep_time()
        if server.origin is not Origin.EXISTING:
            decision = self._relocate()
        elif not self._is_up(server.primary):
            decision = self._fail_over()
        elif self._leads():
            decision = self._replace_standby() or self._tend_joiner() or self._replace_spare() or self._drain()
            decision = decision or self._leave_full_disk() or self._grow()
        else:
            decision = None
        return None if decision is None else ChangeChain(server.id, server.revision, *decision)

    # --- decisions ----------------------------------------------------------------------------------------------

    def _relocate(self) -> Decision | None:
        """Choose another node for a primary that has not served anyone."""
        primary = self._server.primary
        is_lost = self._lasts("silent", primary, PRIMARY_DOWN_S) or self._standing(primary) is not Standing.STAYING
        if (is_lost or not self._is_fit(primary.node)) and (node := self._candidate()):
            return Step.RELOCATE, Member(self._new_id(), node), f"{self._name(primary)} could not create the server"
        return None

    def _fail_over(self) -> Decision | None:
        server, primary = self._server, self._server.primary
        if server.standby is None or not server.in_sync or not self._is_up(server.standby):
            return None
        if self._is_lost(primary):
            return Step.PROMOTE, server.standby, f"the primary on {self._name(primary)} was lost"
        # Without a new standby the promoted member could serve nobody, and the old primary would have to be copied.
        has_successor = len(server.members) > 2 or self._candidate()
        is_expected_back = self._standing(primary) is not Standing.LEAVING
        if self._lasts("down", primary, PRIMARY_DOWN_S) and (has_successor or not is_expected_back):
            return Step.PROMOTE, server.standby, f"the primary on {self._name(primary)} stopped responding"
        return None

    def _replace_standby(self) -> Decision | None:
        standby, spare = self._server.standby, self._server.spare
        if standby is None:
            return None
        name = self._name(standby)
        if self._is_lost(standby):
            return Step.REMOVE, standby, f"the standby on {name} was lost"
        if spare is not None and self._is_up(spare):
            if self._lasts("stalled", standby, STANDBY_STALLED_S):
                return Step.SWAP, spare, f"the standby on {name} stopped streaming"
        elif self._lasts("stalled", standby, REPLACE_STANDBY_S) and not self._is_up(standby):
            joiner = self._server.joiner
            if self._candidate() or (joiner is not None and self._report(joiner.node)):
                return Step.REMOVE, spare or standby, f"the standby on {name} stayed down"
        return None

    def _tend_joiner(self) -> Decision | None:
        joiner, tail = self._server.joiner, self._server.chain[-1]
        if joiner is None:
            return None
        name, report, upstream = self._name(joiner), self._own_report(joiner), self._own_report(tail)
        is_failing = self._lasts("failing", joiner, REPLACE_SPARE_S) and self._candidate() is not None
        is_unwanted = self._standing(joiner) is not Standing.STAYING or not self._is_fit(joiner.node)
        is_unwanted |= joiner.index < self._hosts[tail.node].memory_index  # it may be ahead of a restored disk
        if self._is_lost(joiner) or is_failing or is_unwanted or self._lasts("silent", joiner, PRIMARY_DOWN_S):
            self._failed_at[joiner.node] = self._now
            return Step.REMOVE, joiner, f"the copy to {name} could not be completed"
        if report and upstream and self._streams(joiner) and upstream.position - report.position <= CAUGHT_UP_BYTES:
            return Step.ADMIT, joiner, f"the copy on {name} caught up"
        return None

    def _replace_spare(self) -> Decision | None:
        spare = self._server.spare
        if spare is None:
            return None
        if self._is_lost(spare):
            return Step.REMOVE, spare, f"the spare on {self._name(spare)} was lost"
        if self._lasts("down", spare, REPLACE_SPARE_S) and self._candidate():
            return Step.REMOVE, spare, f"the spare on {self._name(spare)} stayed down"
        return None

    def _drain(self) -> Decision | None:
        """Move members off nodes that are drained, part-time or about to stop. A new copy comes first, if one can."""
        server = self._server
        primary, standby, spare = server.primary, server.standby, server.spare
        if standby is None:
            is_due = not server.is_alone and not self._has_other_hosts(primary)
            return (Step.RUN_ALONE, primary, "no other node can hold a standby") if is_due else None
        stays, has_spare = self._standing(standby) is Standing.STAYING, spare is not None and self._streams(spare)
        if not stays and spare is not None and self._is_up(spare) and self._standing(spare) is Standing.STAYING:
            return Step.SWAP, spare, self._departure(standby)
        if spare is not None and self._standing(spare) is Standing.LEAVING and server.in_sync:
            return Step.REMOVE, spare, self._departure(spare)
        if self._standing(primary) is Standing.STAYING:
            is_last = self._standing(standby) is Standing.LEAVING and not self._has_other_hosts(primary)
            return (Step.REMOVE, standby, self._departure(standby)) if is_last else None
        is_last = self._standing(primary) is Standing.LEAVING and not self._has_other_hosts(standby)
        if server.in_sync and stays and self._streams(standby) and (has_spare or is_last):
            return Step.PROMOTE, standby, self._departure(primary)
        return None

    def _leave_full_disk(self) -> Decision | None:
        """Promote the standby if the primary's disk stays full, and both other members can take its writes."""
        server = self._server
        if server.standby is None or server.spare is None or not server.in_sync:
            return None
        are_ready = all(
            self._streams(member) and self._standing(member) is Standing.STAYING and not self._is_full(member)
            for member in (server.standby, server.spare)
        )
        if are_ready and self._lasts("full", server.primary, DISK_FULL_S):
            return Step.PROMOTE, server.standby, f"the disk of {self._name(server.primary)} is full"
        return None

    def _grow(self) -> Decision | None:
        server = self._server
        has_room = server.joiner is None and len(server.chain) < CHAIN_MAX
        if has_room and self._is_up(server.chain[-1]) and (node := self._candidate()):
            return Step.COPY, Member(self._new_id(), node), f"{self._hosts[node].name} has no copy"
        return None

    # --- observations -------------------------------------------------------------------------------------------

    def _keep_time(self) -> None:
        """Start a timer for each trouble that is new, and forget those that have ended."""
        server, troubles = self._server, []
        for member in server.members:
            report = self._own_report(member)
            troubles += [("silent", member.id)] * (self._report(member.node) is None)
            troubles += [("down", member.id)] * (not self._is_up(member))
            troubles += [("full", member.id)] * self._is_full(member)
            troubles += [("failing", member.id)] * (report is None or bool(report.problem))
        # The standby also stops streaming when the primary dies, and replacing it then would prevent the failover.
        if server.standby is not None and self._leads() and not self._streams(server.standby):
            troubles.append(("stalled", server.standby.id))
        self._since = {trouble: self._since.get(trouble, self._now) for trouble in troubles}

    def _lasts(self, kind: str, member: Member, seconds: float) -> bool:
        since, heard_at = self._since.get((kind, member.id), inf), self._heard_at(member.node)
        if kind == "stalled":
            return self._heard_at(self._server.primary.node) - since >= seconds * self._patience
        if self._report(member.node) is None and -inf < heard_at < since <= heard_at + FRESH_S * self._patience + 1:
            since = heard_at  # the silence began with its last report, not when that expired
        return self._now - since >= seconds * self._patience

    def _heard_at(self, node: NodeId) -> float:
        return self._reports[node][1] if node in self._reports else -inf

    def _report(self, node: NodeId) -> Report | None:
        return self._reports[node][0] if self._now - self._heard_at(node) <= FRESH_S * self._patience else None

    def _own_report(self, member: Member) -> Report | None:
        report = self._report(member.node)
        return report if report is not None and report.member == member.id else None

    def _is_up(self, member: Member) -> bool:
        report = self._own_report(member)
        return report is not None and report.state is State.RUNNING and not self._is_lost(member)

    def _is_full(self, member: Member) -> bool:
        report = self._report(member.node)
        return report is not None and report.is_disk_full

    def _is_lost(self, member: Member) -> bool:
        report, host = self._own_report(member), self._hosts[member.node]
        is_broken = report is not None and report.state is State.BROKEN
        return is_broken or host.standing is Standing.GONE or may_be_outdated(self._server, member, host)

    def _leads(self) -> bool:
        """Check that the primary is up, has been promoted, and works in the current epoch."""
        server, report = self._server, self._own_report(self._server.primary)
        return report is not None and self._is_up(server.primary) and report.is_primary and report.epoch == server.epoch

    def _streams(self, member: Member) -> bool:
        report = self._own_report(member)
        return report is not None and self._is_up(member) and report.is_streaming and report.epoch == self._server.epoch

    def _standing(self, member: Member) -> Standing:
        return self._hosts[member.node].standing

    def _name(self, member: Member) -> str:
        return self._hosts[member.node].name

    def _departure(self, member: Member) -> str:
        return f"{self._name(member)} is {self._hosts[member.node].condition}"

    def _is_fit(self, node: NodeId) -> bool:
        return node not in self._reports or not self._reports[node][0].unfit

    def _has_other_hosts(self, member: Member) -> bool:
        """Check whether another node is expected to hold a copy, even if it is down now."""
        return any(
            host.standing in (Standing.STAYING, Standing.STOPPING)
            and (self._server.member_on(node) is not None or (host.is_durable and self._is_fit(node)))
            for node, host in self._hosts.items()
            if node != member.node
        )

    def _candidate(self) -> NodeId | None:
        """Choose a node for a new copy: one that has not failed lately, and preferably in another zone."""
        server, found = self._server, []
        zones = {self._hosts[member.node].zone for member in server.chain}
        for node, host in self._hosts.items():
            report, failed_at = self._report(node), self._failed_at.get(node, -inf)
            if report is None or report.unfit or report.is_disk_full or self._now - failed_at < COPY_AGAIN_S:
                continue
            if host.standing is Standing.STAYING and host.is_durable and server.member_on(node) is None:
                found.append((failed_at, host.zone in zones, host.name, node))
        return min(found)[-1] if found else None
