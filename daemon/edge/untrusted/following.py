"""Polls an untrusted node's status reports, and offers it new orders (the apps to run) when it holds stale ones."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf

import trio

from daemon.base.changes import ChangeSignal
from daemon.edge.untrusted.order_sender import OrderSender
from daemon.edge.untrusted.reports import AWAIT_REPORT, HOLD_S, AwaitReport, Liveness, Report, TokenBucket, check_report
from mesh.backoff import Backoff
from mesh.errors import FreecloudError, ProtocolError, UnavailableError
from mesh.faults import Isolation
from mesh.names import NodeId
from mesh.peers.peers import Peers

ANSWER_S = 10.0
RETRY_S_MIN, RETRY_S_MAX = 1.0, 15.0

REPORTS_BURST, REPORT_EVERY_S = 30, 1.0
"""Each report that is news makes this node derive its routes and, on the leader, a plan."""

OFFERS_BURST, OFFER_EVERY_S = 10, 2.0


class Follower:
    """Tracks one untrusted node's latest report and liveness, and keeps its app assignments current.

    Args:
        forwarders: Returns a few trusted nodes to ask while there is no link to the untrusted one.
        on_change: Called when the report or the liveness has changed.
        warn: Called once for each new problem.
    """

    def __init__(
        self,
        node_id: NodeId,
        peers: Peers,
        sender: OrderSender,
        *,
        forwarders: Callable[[], Sequence[NodeId]],
        level: Callable[[], int],
        on_change: Callable[[], None],
        warn: Callable[[str], None],
    ) -> None:
        self.node_id = node_id
        self.liveness = Liveness(trio.current_time())
        self.report: Report | None = None
        self.heard_at = -inf
        self.source: NodeId | None = None
        """The node that the reports come from now."""
        self._peers = peers
        self._sender = sender
        self._forwarders = forwarders
        self._level = level
        self._on_change = on_change
        self._warn = warn
        self._warned: set[str] = set()
        self._pace = TokenBucket(REPORTS_BURST, REPORT_EVERY_S)
        self._changes = ChangeSignal()
        self._check_orders = trio.Event()
        self._attempt = trio.CancelScope()
        self._life = trio.CancelScope()

    async def run(self) -> None:
        """Follow the node until `stop`."""
        with self._life:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._keep_time)
                nursery.start_soon(self._keep_ordered)
                while True:
                    isolation = Isolation(f"reading the reports of untrusted node {self.node_id}")
                    with isolation, trio.CancelScope() as self._attempt:
                        await self._follow()
                    if isolation.failure:
                        self._lose_source()
                        await trio.sleep(RETRY_S_MAX)

    def stop(self) -> None:
        self._life.cancel()

    def link_opened(self) -> None:
        """Start over on the new link. The previous one may lead to an instance that is being replaced."""
        self._attempt.cancel()

    def ledger_changed(self) -> None:
        self._check_orders.set()

    async def next_report(self, after: bytes) -> Report:
        """Answer a trusted node that has no link of its own. Only first-hand reports are passed on."""
        wait, until = self._changes.reader(), trio.current_time() + HOLD_S
        while self.source == self.node_id and self.report is not None:
            if self.report.serial != after or trio.current_time() >= until:
                return self.report
            await wait(until)
        raise UnavailableError(f"this node gets no reports from {self.node_id}")

    async def _follow(self) -> None:
        backoff = Backoff(RETRY_S_MIN, RETRY_S_MAX)
        while True:
            is_linked = self.node_id in self._peers.linked()
            for source in [self.node_id] if is_linked else self._forwarders():
                heard_at = self.heard_at
                await self._read(source)
                if self.heard_at != heard_at:
                    backoff.reset()
                    break
            self._lose_source()
            await trio.sleep(backoff.failed())

    def _lose_source(self) -> None:
        if self.source is not None:
            self.source = None
            self.liveness.lost(trio.current_time())
            self._changed()

    async def _read(self, source: NodeId) -> None:
        """Take reports from one source until it fails."""
        after = b""
        while True:
            await trio.sleep_until(self._pace.take(trio.current_time()) if source == self.node_id else -inf)
            deadline = trio.current_time() + ANSWER_S + (HOLD_S if after else 0.0)
            request = AwaitReport(self.node_id, after, self._level())
            try:
                report = await self._peers.call(source, AWAIT_REPORT, request, deadline=deadline)
                check_report(report)
            except ProtocolError:
                self._warn_once("it sent an invalid report, so it counts as down")
                return
            except FreecloudError:
                return  # the node's state shows it
            self.report, self.source, self.heard_at, after = report, source, trio.current_time(), report.serial
            self.liveness.heard(self.heard_at, report.presence)
            self._check_orders.set()
            self._changed()

    async def _keep_time(self) -> None:
        wait = self._changes.reader()
        while True:
            await wait(self.liveness.down_at)
            if trio.current_time() >= self.liveness.down_at:
                self.liveness.tick(trio.current_time())
                self._changed()

    async def _keep_ordered(self) -> None:
        while True:
            with Isolation(f"sending the orders of untrusted node {self.node_id}"):
                await self._offer_orders()
            await trio.sleep(OFFER_EVERY_S)
            self._check_orders.set()

    async def _offer_orders(self) -> None:
        """Offer orders whenever the report names others. That also repairs a node that was restarted or wiped."""
        pace = TokenBucket(OFFERS_BURST, OFFER_EVERY_S)
        while True:
            await self._check_orders.wait()
            self._check_orders = trio.Event()
            if self.source != self.node_id or self.report is None:
                continue
            try:
                if not self._sender.is_behind(self.report.orders):
                    continue
            except FreecloudError as error:
                self._warn_once(f"cannot prepare its orders: {error}")
                continue
            if not await self._sender.offer():
                await trio.sleep(RETRY_S_MIN)
                self._check_orders.set()
            await trio.sleep_until(pace.take(trio.current_time()))

    def _changed(self) -> None:
        self._changes.notify()
        self._on_change()

    def _warn_once(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            self._warn(text)
