"""Shuts a node down gracefully: it leaves gossip, announces a short absence, or stops silently if it is fenced."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable
from enum import Enum
from typing import TYPE_CHECKING

import trio

from consensus.ledger.ledger_entries import MarkLeaving
from daemon.base.clock import deadline_in, wall_ms
from daemon.container import is_main_process
from mesh.errors import FreecloudError
from mesh.http.messages import RequestHead

if TYPE_CHECKING:
    from consensus.groups.service import Groups
    from consensus.ledger.ledger import Ledger
    from gossip.service import Gossip
    from mesh.http.server import HttpServer
    from scheduler.agent.runner import Runner
    from scheduler.ingress.ingress import Ingress
    from scheduler.ingress.local import LocalReplicas
    from scheduler.runtimes.cgroups import ControlGroups

SHUTDOWN_S = 10.0
"""The timeout for each of two shutdown steps: stopping the local apps, and notifying the other nodes."""

DRAIN_S = 5.0
"""The time that in-flight HTTP responses get to finish at shutdown."""

API_DRAIN_S_MIN = 1.0
"""The minimum time that API and S3 responses get at shutdown. Those ports stay open until the ingress has drained."""

ANNOUNCE_S = 3.0
HAND_OVER_S = 2.0
LEAVE_PAIR_S = 5.0
RESTART_MS = 60_000
"""The absence that a node announces on SIGTERM. Its apps keep running for this long, so that the daemon can restart."""


TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGHUP)
"""The signals for Ctrl-C and a closed terminal. `nohup` and a shell's background jobs set them to be ignored."""


def stop_signals() -> list[signal.Signals]:
    """Return the signals that stop the daemon: SIGTERM, and SIGINT and SIGHUP unless they are ignored."""
    return [signal.SIGTERM, *(each for each in TERMINAL_SIGNALS if signal.getsignal(each) is not signal.SIG_IGN)]


class ShutdownReason(Enum):
    """The reason for a shutdown, which decides whether apps are stopped and what is announced to the other nodes."""

    PERMANENT = "for good"  # `down`
    TEMPORARY = "for a moment"  # a signal, or an error that a restart may fix
    FENCED = "fenced"  # a clone has replaced the node, or the node was removed


def signal_notice(replicas: int) -> str:
    """Return the message to print on a stop signal, which explains what happens to the node's replicas."""
    if not replicas:
        return "stopping"
    if is_main_process():
        return "stopping; its apps stop with the container (use `freecloud down` to move them to other nodes first)"
    them = "its replica keeps" if replicas == 1 else f"its {replicas} replicas keep"
    return (
        f"stopping; {them} running for {RESTART_MS // 1000} s to allow a restart (use `freecloud down` to move "
        "apps to other nodes first)"
    )


def _follows(request: RequestHead) -> bool:
    """Check whether a request follows logs or events, so that its response never ends."""
    return not {b"follow=1", b"follow=true"}.isdisjoint(request.query.split(b"&"))


class Shutdown:
    """Runs the graceful shutdown of a node's apps, gossip, Raft leadership and HTTP servers."""

    def __init__(
        self,
        *,
        ledger: Ledger,
        index_groups: Groups,
        boot_counter: int,
        gossip: Gossip,
        runner: Runner,
        groups: ControlGroups,
        ingress: Ingress,
        local: LocalReplicas,
        hand_over_postgres: Callable[[], Awaitable[None]],
        stop_postgres: Callable[[], Awaitable[None]],
        prepare_volumes: Callable[[bool], Awaitable[None]],
        stop_volumes: Callable[[], Awaitable[None]],
        leave_front: Callable[[bool], Awaitable[None]] | None,
        note: Callable[[str, str], None],
    ) -> None:
        self._ledger = ledger
        self._index_groups = index_groups
        self._boot_counter = boot_counter
        self._gossip = gossip
        self._runner = runner
        self._groups = groups
        self._ingress = ingress
        self._local = local
        self._hand_over_postgres = hand_over_postgres
        self._stop_postgres = stop_postgres
        self._prepare_volumes = prepare_volumes
        self._stop_volumes = stop_volumes
        self._leave_front = leave_front
        self._note = note
        self.servers: list[HttpServer] = []
        """The API and S3 servers."""
        self.undo_drain: Callable[[], Awaitable[None]] | None = None
        """Set if the node was drained only for a shutdown of its machine, and so must be missed if it stays away."""
        self.is_machine_stopping = False

    async def run(self, reason: ShutdownReason, *, stops_apps: bool = False) -> None:
        """Stop the apps unless the daemon only restarts, notify the other nodes, and finish open responses."""
        stops_apps |= reason is not ShutdownReason.TEMPORARY
        if reason is not ShutdownReason.FENCED:
            await self._leave_pair()
            is_restart = not (stops_apps or self.is_machine_stopping or is_main_process())
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._hand_over_postgres)
                nursery.start_soon(self._prepare_volumes, is_restart)
        if stops_apps:
            await self._runner.stop_all(deadline=deadline_in(SHUTDOWN_S))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._stop_postgres)
                nursery.start_soon(self._stop_volumes)
        with trio.move_on_after(SHUTDOWN_S):
            if reason is ShutdownReason.PERMANENT:
                await trio.to_thread.run_sync(self._groups.release)
                await self._gossip.leave(deadline_in(SHUTDOWN_S))
            elif reason is ShutdownReason.TEMPORARY:
                self._gossip.announce_away(wall_ms() + RESTART_MS)
                await self._gossip.wait_for_broadcast(deadline_in(ANNOUNCE_S))
                if self.undo_drain is not None:  # only now, because a node that is away gets no replicas
                    await self.undo_drain()
                await self._hand_over()
        if self._leave_front is not None:
            await self._leave_front(reason is ShutdownReason.TEMPORARY)
        deadline = deadline_in(DRAIN_S)
        await self._ingress.drain(deadline, self._local)
        async with trio.open_nursery() as nursery:
            for server in self.servers:
                nursery.start_soon(server.finish, max(deadline, deadline_in(API_DRAIN_S_MIN)), _follows)

    async def _leave_pair(self) -> None:
        """Make the other node of two the only voter of every Raft group, so that it need not wait for this one."""
        ledger, me = self._ledger, self._ledger.node_id
        pair = ledger.pair
        if pair is None or pair.is_alone or me not in (pair.main, pair.second):
            return
        other = pair.second if pair.main == me else pair.main
        if ledger.leader is None and other not in ledger.quorum().reached:
            return  # otherwise the proposal waits for the election
        deadline = deadline_in(LEAVE_PAIR_S)
        try:
            await ledger.propose(MarkLeaving(self._boot_counter), deadline=deadline)
            while self._is_voter() and ledger.state.members[other].is_staying:
                await self._index_groups.wait_change(deadline, "the other node did not take over in time")
        except FreecloudError as error:
            self._note("leader.not-handed-over", str(error))

    def _is_voter(self) -> bool:
        groups = [hosted.group.configuration for hosted in self._index_groups.hosted.values()]
        return any(each.is_voter(self._ledger.node_id) for each in (self._ledger.configuration, *groups))

    async def _hand_over(self) -> None:
        if self._ledger.is_leader and len(self._ledger.quorum().voters) > 1:
            try:
                await self._ledger.transfer_leadership(deadline=trio.current_time() + HAND_OVER_S)
            except FreecloudError as error:
                self._note("leader.not-handed-over", str(error))
