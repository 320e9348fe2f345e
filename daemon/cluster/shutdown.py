"""How a start of this node ends towards the others: for good, for a moment, or without a word."""

from __future__ import annotations

import signal
from collections.abc import Callable
from enum import Enum
from typing import TYPE_CHECKING

import trio

from daemon.base.clock import deadline_in, wall_ms
from daemon.container import is_main_process
from mesh.errors import FreecloudError

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger
    from gossip.service import Gossip
    from mesh.http.messages import RequestHead
    from mesh.http.server import HttpServer
    from scheduler.agent.runner import Runner
    from scheduler.ingress.ingress import Ingress
    from scheduler.ingress.local import LocalReplicas
    from scheduler.runtimes.cgroups import ControlGroups

SHUTDOWN_S = 10.0
"""The time for telling the other nodes of a shutdown, and of the runs that it stopped."""

DRAIN_S = 5.0
"""The time for the responses that pass through the daemon."""

LAST_CALLS_S = 1.0
"""The least time for API and S3 responses, whose ports stay open until the apps' responses have finished."""

ANNOUNCE_S = 3.0
HAND_OVER_S = 2.0
RESTART_MS = 60_000
"""SIGTERM stops the daemon only: its apps go on under their shims for so long, and so it is away, not gone."""


BY_TERMINAL = (signal.SIGINT, signal.SIGHUP)
"""Ctrl-C, and a terminal that is closed; `nohup` and a shell's background jobs are told to ignore them."""


def ending_signals() -> list[signal.Signals]:
    """Those that end this daemon."""
    return [signal.SIGTERM, *(each for each in BY_TERMINAL if signal.getsignal(each) is not signal.SIG_IGN)]


class Leaving(Enum):
    """Why a start ends."""

    FOR_GOOD = "for good"  # `down`
    FOR_A_MOMENT = "for a moment"  # a signal, or what a restart may mend
    FENCED = "fenced"  # its id belongs to another start, which lives, or to nobody any more


def signalled(replicas: int) -> str:
    """What whoever pressed Ctrl-C should know: a signal stops the daemon only."""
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
    """Says goodbye, once, for the parts of one start."""

    def __init__(
        self,
        *,
        ledger: Ledger,
        gossip: Gossip,
        runner: Runner,
        groups: ControlGroups,
        ingress: Ingress,
        local: LocalReplicas,
        note: Callable[[str, str], None],
    ) -> None:
        self._ledger = ledger
        self._gossip = gossip
        self._runner = runner
        self._groups = groups
        self._ingress = ingress
        self._local = local
        self._note = note
        self.servers: list[HttpServer] = []
        """The API and S3 servers."""

    async def say_goodbye(self, leaving: Leaving) -> None:
        """Stop the apps unless the daemon only restarts, tell the other nodes, and finish open responses."""
        if leaving is not Leaving.FOR_A_MOMENT:
            await self._runner.stop_all(deadline=deadline_in(SHUTDOWN_S))
        with trio.move_on_after(SHUTDOWN_S):
            if leaving is Leaving.FOR_GOOD:
                await trio.to_thread.run_sync(self._groups.release)
                await self._gossip.leave(deadline_in(SHUTDOWN_S))
            elif leaving is Leaving.FOR_A_MOMENT:
                self._gossip.announce_away(wall_ms() + RESTART_MS)
                await self._gossip.told(deadline_in(ANNOUNCE_S))
                await self._hand_over()
        deadline = deadline_in(DRAIN_S)
        await self._ingress.drain(deadline, self._local)
        async with trio.open_nursery() as nursery:
            for server in self.servers:
                nursery.start_soon(server.finish, max(deadline, deadline_in(LAST_CALLS_S)), _follows)

    async def _hand_over(self) -> None:
        if self._ledger.is_leader and len(self._ledger.quorum().voters) > 1:
            try:
                await self._ledger.transfer_leadership(deadline=trio.current_time() + HAND_OVER_S)
            except FreecloudError as error:
                self._note("leader.not-handed-over", str(error))
