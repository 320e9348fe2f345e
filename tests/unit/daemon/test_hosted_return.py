"""A hosted node that cannot dial goes away and returns: real links and timers, on the virtual clock."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from daemon.base.changes import ChangeSignal
from daemon.edge.untrusted.peers import DOWN_EVENT_EVERY_S, UntrustedPeers
from mesh.peers.backoff import BACKOFF_S_MAX
from mesh.security.handshake_limits import HANDSHAKE_S
from mesh.transports.dial import GatewayNotReadyError
from mesh.transports.stream import Stream
from mesh.transports.tcp import dial_tcp
from tests.unit.daemon.untrusted_mesh import HOSTED, TRUSTED, three_members
from tests.unit.mesh.nodes import Node, make_nodes, running

pytestmark = pytest.mark.integration


class Outages:
    """A double of the provider's edge, which refuses connections during an outage, and the trusted node's events."""

    def __init__(self, home: Node, box: Node) -> None:
        self._home, self._box = home, box
        self._is_away = False
        self._added = ChangeSignal()
        self.events: list[tuple[str, float]] = []

    async def dial(self, address: str) -> Stream:
        if self._is_away:
            raise GatewayNotReadyError("the edge answered 502")
        return await dial_tcp(self._box.address)

    def note(self, kind: str, text: str) -> None:
        self.events.append((kind, trio.current_time()))
        self._added.notify()

    async def wait_for_events(self, count: int) -> None:
        await self._added.wait_after(count - 1)

    async def go_away(self, seconds: float) -> None:
        self._is_away = True
        self._box.peers.disconnect(self._home.id, "the container stops")
        await trio.sleep(seconds)
        self._is_away = False


@asynccontextmanager
async def hosted_node(folder: Path) -> AsyncIterator[Outages]:
    home, box = make_nodes(folder, 2)
    state, changes, outages = three_members(), ChangeSignal(), Outages(home, box)
    members = state._facts.members
    made = [replace(members[TRUSTED], node_id=home.id), replace(members[HOSTED], node_id=box.id, seen_alive=True)]
    members.clear()
    members.update({each.node_id: each for each in made})
    state.hosted_part._nodes[box.id] = state.hosted_part._nodes.pop(HOSTED)
    home.dial = outages.dial
    watcher = UntrustedPeers(
        home.id, SimpleNamespace(state=state), home.peers, beat=changes.notify, wait=changes.reader(), note=outages.note
    )
    async with running([home, box]) as nursery:
        home.knows(home.member(), replace(box.member(trusted=False, voter=False), is_hosted=True))
        home.peers.set_addresses(box.id, ("wss://box.example",))
        nursery.start_soon(watcher.run)
        await outages.wait_for_events(1)
        await trio.sleep(6.0)
        yield outages


async def test_after_five_seconds_away_it_is_linked_and_logged_as_alive_at_the_next_dial(tmp_path: Path) -> None:
    async with hosted_node(tmp_path) as outages:
        await outages.go_away(5.0)
        await trio.sleep(BACKOFF_S_MAX + HANDSHAKE_S)
        assert [kind for kind, _ in outages.events] == ["node.alive", "node.down", "node.alive"]


async def test_a_node_that_keeps_disconnecting_adds_two_events_a_minute(tmp_path: Path) -> None:
    async with hosted_node(tmp_path) as outages:
        for _ in range(10):
            await outages.go_away(1.0)
            await trio.sleep(6.0)
        assert [kind for kind, _ in outages.events] == ["node.alive", *["node.down", "node.alive"] * 2]
        losses = [at for kind, at in outages.events if kind == "node.down"]
        assert all(later - earlier >= DOWN_EVENT_EVERY_S for earlier, later in pairwise(losses))
