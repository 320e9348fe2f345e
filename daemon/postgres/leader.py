"""The leader's loop for the managed server: it polls the nodes, and proposes the planner's steps."""

from __future__ import annotations

import secrets
from math import inf

import trio

from consensus.ledger.features.postgres_records import ChangeChain, Server
from consensus.ledger.features.replica_sets import CHAIN_MAX, Step
from consensus.ledger.leadership import Term, while_leading
from daemon.base.clock import deadline_in
from daemon.cluster.takeover_mark import active_mark
from daemon.postgres.context import PostgresContext
from daemon.replication.polling import BUSY_POLL_EVERY_S, OTHERS_MAX, Pace, Polls
from mesh.errors import ConflictError, FreecloudError
from mesh.names import NodeId
from scheduler.postgres.planner import Planner
from scheduler.replication.model import Standing, State, hosts_of

EVENTS = {
    Step.PROMOTE: "promoted the PostgreSQL replica on {}",
    Step.REMOVE: "removed the PostgreSQL member on {}",
    Step.COPY: "copying the PostgreSQL server to {}",
    Step.ADMIT: "added the PostgreSQL member on {}",
    Step.RUN_ALONE: "PostgreSQL runs as a single copy on {}",
    Step.RELOCATE: "creating the PostgreSQL server on {}",
    Step.CONVERT: "all PostgreSQL replicas now stream from the primary on {}",
    Step.HAND_OVER: "handing the PostgreSQL primary over to {}",
    Step.CUT_OFF: "cut the PostgreSQL replicas off from the primary on {}",
    Step.DETACH: "PostgreSQL goes on without its replica on {}",
    Step.RESUME: "the PostgreSQL primary stays on {}",
}


async def lead(context: PostgresContext) -> None:
    """Plan for the server whenever this node is the leader, until cancelled."""
    core = context.core
    await while_leading(core.ledger, core.change_signal.reader(), lambda term: _Leader(context, term).run())


async def take_step(context: PostgresContext, change: ChangeChain) -> None:
    """Commit a change of the members, and add its event."""
    await context.propose(change)
    text = EVENTS[change.step].format(context.name_of(change.member.node))
    context.core.events.add(f"postgres.{change.step.value}", f"{text}, because {change.reason}")


class _Leader:
    def __init__(self, context: PostgresContext, term: Term) -> None:
        self._context, self._term = context, term
        self._planner = Planner(lambda: secrets.token_hex(8), context.patience)
        self._polls = Polls(context.report_of, self._planner.observe)
        self._pace = Pace(trio.current_time())
        self._problem = ""

    async def run(self) -> None:
        context, wait = self._context, self._context.core.change_signal.reader()
        ledger = context.core.ledger
        async with trio.open_nursery() as nursery:
            while self._term.is_current():
                if (server := context.server) is None:
                    await wait(inf)
                    continue
                now = trio.current_time()
                every_s = self._pace.every_s(server, now, self._polls.silent)
                for node in self._nodes_to_poll(server):
                    self._polls.start_if_due(nursery, node, every_s)
                change = self._planner.plan(server, hosts_of(ledger.state), now, ledger.pair)
                if change is not None:
                    await self._take(server, change)
                until = deadline_in(min(every_s, BUSY_POLL_EVERY_S))
                while context.server is server and trio.current_time() < until:
                    await wait(until)
            nursery.cancel_scope.cancel()

    async def _take(self, server: Server, change: ChangeChain) -> None:
        if self._awaits_takeover(server):
            return
        try:
            await take_step(self._context, change)
        except FreecloudError as error:
            if isinstance(error, ConflictError) and self._context.server != server:
                return  # another entry came first, so the planner decides again
            if self._problem != str(error):
                self._context.core.events.add("postgres.failed", f"cannot change PostgreSQL's members: {error}")
            self._problem = str(error)

    def _awaits_takeover(self, server: Server) -> bool:
        mark = active_mark(self._context.core.home, self._context.core.ledger.state)
        return mark is not None and mark.holds(server)

    def _nodes_to_poll(self, server: Server) -> set[NodeId]:
        hosts = hosts_of(self._context.core.ledger.state)
        members = {member.node for member in server.members if hosts[member.node].standing is not Standing.GONE}
        if len(server.chain) == CHAIN_MAX and not any(map(self._is_unwell, members)):
            return members
        others = (node for node, host in hosts.items() if host.standing is Standing.STAYING and host.is_durable)
        return members | set(sorted(set(others) - members)[:OTHERS_MAX])

    def _is_unwell(self, node: NodeId) -> bool:
        report = self._polls.latest.get(node)
        return node in self._polls.silent or (report is not None and report.state is not State.RUNNING)
