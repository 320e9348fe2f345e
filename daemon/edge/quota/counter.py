"""The leader's task that records each hosted node's traffic in the cluster state.

It asks only over open links, so it never wakes a node.
"""

from __future__ import annotations

from math import inf

import trio

from consensus.ledger.features.traffic import BYTES_MAX, CountTraffic, for_traffic
from consensus.ledger.ledger import Ledger
from daemon.base.changes import ChangeSignal
from daemon.base.clock import deadline_in
from daemon.cluster.allowances import allowance_bytes
from daemon.edge.quota.meter import AWAIT_TRAFFIC, HOLD_S, AwaitTraffic
from daemon.edge.untrusted.reports import TokenBucket
from mesh.errors import FreecloudError
from mesh.link.link import Link
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.client import LinkClosedError, call_on

ANSWER_S = PROPOSE_S = RETRY_S = 10.0

STEPS, STEP_BYTES_MIN, STEP_BYTES_MAX = 200, 50_000, 250_000_000
"""A count is recorded after each such fraction of the allowance, so a crash of the container loses at most that."""

COUNTS_BURST, COUNT_EVERY_S = 20, 30.0
"""Each count is a Raft entry, and an untrusted node decides when it answers."""


class TrafficCounter:
    def __init__(self, ledger: Ledger, peers: Peers, change_signal: ChangeSignal) -> None:
        self._ledger = ledger
        self._peers = peers
        self._change_signal = change_signal
        self._paces: dict[NodeId, TokenBucket] = {}

    async def run(self) -> None:
        """Follow the hosted nodes' links while this node leads, until cancelled."""
        wait = self._change_signal.reader()
        polls: dict[tuple[Link, int], trio.CancelScope] = {}
        async with trio.open_nursery() as nursery:
            while True:
                wanted = self._wanted()
                for key in polls.keys() - wanted:
                    polls.pop(key).cancel()
                for key in wanted - polls.keys():
                    polls[key] = trio.CancelScope()
                    nursery.start_soon(self._poll, *key, polls[key])
                await wait(inf)

    def _wanted(self) -> set[tuple[Link, int]]:
        """Return the links to poll, each with the bytes between two counts."""
        state = self._ledger.state
        if not (state.hosted and self._ledger.is_leader):
            return set()
        self._paces = {key: self._paces.get(key) or TokenBucket(COUNTS_BURST, COUNT_EVERY_S) for key in state.hosted}
        wanted = set()
        for node_id in state.hosted:
            if (link := self._peers.any_link_to(node_id)) is not None:
                step_bytes = (allowance_bytes(state, node_id) or BYTES_MAX) // STEPS
                wanted.add((link, max(STEP_BYTES_MIN, min(STEP_BYTES_MAX, step_bytes))))
        return wanted

    async def _poll(self, link: Link, step_bytes: int, scope: trio.CancelScope) -> None:
        node_id, request = link.hello.node_id, AwaitTraffic(0)
        with scope:
            while link.open and (pace := self._paces.get(node_id)) is not None:
                await trio.sleep_until(pace.take(trio.current_time()))
                try:
                    # The call stays on this link, whose hello names the run that the total belongs to.
                    sent = await call_on(link, AWAIT_TRAFFIC, request, deadline_in(HOLD_S + ANSWER_S))
                    total_bytes = max(0, min(sent.total_bytes, BYTES_MAX))
                    count = CountTraffic(node_id, link.hello.boot_nonce, total_bytes, sent.is_whole)
                    await self._ledger.propose(for_traffic(count), deadline=deadline_in(PROPOSE_S))
                except FreecloudError, LinkClosedError:
                    await trio.sleep(RETRY_S)  # the next total includes this one, and `nodes show` gives its age
                else:
                    request = AwaitTraffic(total_bytes + step_bytes)
