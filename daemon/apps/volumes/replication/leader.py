"""The leader's loop for replicated volumes: it polls the nodes, and proposes the planner's steps."""

from __future__ import annotations

import secrets
from dataclasses import replace
from functools import partial
from math import inf

import trio

from consensus.ledger.features.replica_sets import Step
from consensus.ledger.features.volume_records import AbortOperation, AppVolumes, ChangeMembers, Replication
from consensus.ledger.leadership import Term, while_leading
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.replication.reports import report_of
from daemon.apps.volumes.replication.restarts import Restarts
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in
from daemon.replication.polling import BUSY_POLL_EVERY_S, OTHERS_MAX, POLL_EVERY_S, Pace, Polls
from mesh.errors import ConflictError, FreecloudError
from mesh.names import NodeId
from scheduler.planning.placement import landscape_of
from scheduler.planning.standbys import placement_of
from scheduler.replication.model import Host, Standing, hosts_of
from scheduler.replication.volume_model import NodeReport, Placement
from scheduler.replication.volume_observations import Sightings
from scheduler.replication.volume_planner import VolumePlanner

PLACE_EVERY_S = 0.5
"""The age at which the placements are computed again, even if the cluster state is the same."""

EVENTS = {
    Step.PROMOTE: "promoted the standby of {app} on {node}",
    Step.REMOVE: "removed the copy of the volumes of {app} on {node}",
    Step.COPY: "copying the volumes of {app} to {node}",
    Step.ADMIT: "added a standby for the volumes of {app} on {node}",
    Step.RUN_ALONE: "the volumes of {app} run as a single copy on {node}",
    Step.HAND_OVER: "handing the volumes of {app} over to {node}",
    Step.CUT_OFF: "cut the standbys of {app} off from the primary on {node}",
    Step.DETACH: "the volumes of {app} go on without their standby on {node}",
    Step.RESUME: "the volumes of {app} stay on {node}",
}


async def lead(context: VolumeContext, restarts: Restarts) -> None:
    """Plan for all replicated apps whenever this node is the leader, until cancelled."""
    sightings: Sightings = {}
    ledger = context.core.ledger
    await while_leading(ledger, context.waiter(), lambda term: _Leader(context, term, sightings, restarts).run())


class _Leader:
    def __init__(self, context: VolumeContext, term: Term, sightings: Sightings, restarts: Restarts) -> None:
        self._context, self._term, self._restarts = context, term, restarts
        self._planner = VolumePlanner(lambda: secrets.token_hex(8), context.patience, sightings)
        self._polls = Polls(partial(report_of, context), self._observe)
        self._paces: dict[str, Pace] = {}
        self._placements: dict[str, Placement] = {}
        self._placed = (-1, -inf)  # the index of the cluster state, and the time
        self._proposing: set[str] = set()
        self._problems: dict[str, str] = {}

    async def run(self) -> None:
        context, wait = self._context, self._context.waiter()
        async with trio.open_nursery() as nursery:
            while self._term.is_current():
                replications = context.replications()
                every_s = self._round(nursery, replications)
                until = deadline_in(min(every_s, BUSY_POLL_EVERY_S)) if replications else inf
                while self._term.is_current() and context.replications() == replications:
                    await wait(until)
                    if trio.current_time() >= until:
                        break
            nursery.cancel_scope.cancel()

    def _round(self, nursery: trio.Nursery, replications: dict[str, Replication]) -> float:
        """Start the polls and the steps that are due, and return the shortest interval between polls."""
        ledger, now = self._context.core.ledger, trio.current_time()
        records = {app: ledger.state.volumes.apps[app] for app in replications}
        self._planner.retain(records.keys())
        self._paces = {app: self._paces.get(app) or Pace(now) for app in records}
        self._problems = {app: text for app, text in self._problems.items() if app in records}
        if not records:
            return POLL_EVERY_S
        self._place(records, now)
        hosts, intervals = self._hosts(now), dict[NodeId, float]()
        for app, replication in replications.items():
            every_s = self._paces[app].every_s(replication, now, self._polls.silent)
            for node in _others_to_poll(replication, self._placements[app]):
                intervals.setdefault(node, POLL_EVERY_S)
            for node in (each.node for each in replication.members if hosts[each.node].standing is not Standing.GONE):
                intervals[node] = min(every_s, intervals.get(node, inf))
            if app in self._proposing:
                continue
            if change := self._planner.plan(records[app], self._placements[app], hosts, now, ledger.pair):
                self._proposing.add(app)
                nursery.start_soon(self._propose, replication, change)
        for node, every_s in intervals.items():
            self._polls.start_if_due(nursery, node, every_s)
        return min(intervals.values(), default=POLL_EVERY_S)

    def _place(self, records: dict[str, AppVolumes], now: float) -> None:
        core = self._context.core
        if self._placed[0] != core.ledger.state.applied or now - self._placed[1] >= PLACE_EVERY_S:
            view = current_view(core)
            landscape = landscape_of(view)
            self._placements = {app: placement_of(view, record, landscape) for app, record in records.items()}
            self._placed = core.ledger.state.applied, now

    def _observe(self, node: NodeId, report: NodeReport, at: float) -> None:
        has_member = any(each.member_on(node) for each in self._context.replications().values())
        self._restarts.see_report(node, report, has_member=has_member)
        self._planner.observe(node, report, at)

    def _hosts(self, now: float) -> dict[NodeId, Host]:
        """Describe the nodes. One whose machine shuts down announces a restart too, but its primaries end."""
        hosts = dict(hosts_of(self._context.core.ledger.state))
        for node in self._restarts.nodes(now):
            report = self._polls.latest.get(node)
            if node in hosts and not (report is not None and report.departure):
                hosts[node] = replace(hosts[node], is_restarting=True)
        return hosts

    async def _propose(self, before: Replication, entry: ChangeMembers | AbortOperation) -> None:
        context, app = self._context, entry.app
        try:
            await context.propose(entry)
        except FreecloudError as error:
            if isinstance(error, ConflictError) and context.replications().get(app) != before:
                return  # another entry came first, so the planner decides again
            if self._problems.get(app) != str(error):
                context.core.events.add("volume.failed", f"cannot change the standbys of {app}: {error}")
            self._problems[app] = str(error)
        else:
            if isinstance(entry, ChangeMembers):
                change = entry.change
                text = EVENTS[change.step].format(app=app, node=context.name_of(change.member.node))
                context.core.events.add(f"volume.{change.step.value}", f"{text}, because {change.reason}")
        finally:
            self._proposing.discard(app)


def _others_to_poll(replication: Replication, placement: Placement) -> list[NodeId]:
    """Return the nodes that may get a member."""
    target = [] if replication.move is None else [replication.move.target]
    return sorted(placement.holders)[:OTHERS_MAX] + target
