"""Detects on a node at a hosting provider that it is idle, so that the provider can stop its container.

It samples the node's activity, reports it to trusted nodes, and stops dialling them while the node is idle.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

import trio

from daemon.base.changes import ChangeSignal
from daemon.edge.sleep import WAKE_LINE
from daemon.edge.sleep.activity import AWAIT_ACTIVITY, HOLD_S, Activity, AwaitActivity
from daemon.edge.sleep.idleness import Idleness, Usage
from daemon.local.ready import say
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer

SAMPLE_S = 1.0

CLOSING_SAMPLE_S = 0.1
"""Between becoming idle and losing its links, so that a late visitor still keeps them open."""


class IdleWatch:
    """Detects when this node is idle, so that its hosting provider can stop its container.

    It polls request counters, because the reverse proxy's fast path does not signal individual requests.

    Args:
        usage: Returns a sample of the node's work.
        is_replaced: Whether a newer instance of this node has taken over.
    """

    def __init__(
        self, peers: Peers, server: RpcServer, usage: Callable[[], Usage], is_replaced: Callable[[], bool]
    ) -> None:
        self._peers = peers
        self._usage = usage
        self._is_replaced = is_replaced
        self._idleness = Idleness(trio.current_time())
        self._changes = ChangeSignal()
        server.register(AWAIT_ACTIVITY, self._answer)

    @property
    def may_sleep(self) -> bool:
        return self._idleness.may_sleep

    @property
    def is_idle(self) -> bool:
        return self._idleness.activity.is_idle

    async def run(self) -> None:
        """Sample until cancelled. A node that does not sleep stops sampling while it has a link."""
        wait = self._changes.reader()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_links)
            while True:
                self.sample()
                pause_s = SAMPLE_S
                if self._peers.linked() and not self.may_sleep:
                    pause_s = inf
                elif self._peers.linked() and self._idleness.activity.is_idle:
                    pause_s = CLOSING_SAMPLE_S
                await wait(trio.current_time() + pause_s)

    def sample(self) -> None:
        """Act on the node's present work."""
        idleness, now = self._idleness, trio.current_time()
        before = idleness.activity
        idleness.observe(now, self._usage())
        if idleness.activity.is_idle != before.is_idle:
            say("this node is idle and lets its links close" if idleness.activity.is_idle else "this node is in use")
            for node_id in {*self._peers.members(), *self._peers.paused()}:
                self._peers.set_paused(node_id, idleness.activity.is_idle)
        if idleness.activity != before:
            self._changes.notify()
        if idleness.take_call(now) and not self._is_replaced():
            say(WAKE_LINE)

    async def _watch_links(self) -> None:
        with self._peers.watch_links() as events:
            async for _ in events:
                self._changes.notify()

    async def _answer(self, caller: Caller, request: AwaitActivity) -> Activity:
        self._idleness.asked(trio.current_time(), request.idle_s, is_new_link=request.after is None)
        self.sample()
        if request.after is None:
            self._changes.notify()
        wait, until = self._changes.reader(), trio.current_time() + HOLD_S
        while self._idleness.activity == request.after and trio.current_time() < until:
            await wait(until)
        return self._idleness.activity
