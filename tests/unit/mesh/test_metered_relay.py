"""Real links through a hosted relay."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from mesh.errors import UnreachableError
from mesh.peers import relay
from tests.unit.mesh.methods import BEAT, ECHO, Text
from tests.unit.mesh.nodes import Node, soon, wait_unlinked
from tests.unit.mesh.test_bridge import mesh


@asynccontextmanager
async def around_a_hosted_node(folder: Path) -> AsyncIterator[list[Node]]:
    async with mesh(folder, 3) as (nodes, cuts):
        one, other, box = nodes
        cuts.cut(one, other)
        for node in nodes:
            node.knows(one.member(), other.member(), replace(box.member(), is_hosted=True))
        for node in (one, other):
            await node.peers.call(box.id, ECHO, Text("x"), deadline=soon())
        await one.peers.call(other.id, ECHO, Text("x"), deadline=soon())
        yield nodes


async def test_a_repeated_message_crosses_the_relay_once(tmp_path: Path) -> None:
    async with around_a_hosted_node(tmp_path) as (one, other, box):
        heard: list[str] = []
        other.server.register(BEAT, lambda caller, message: heard.append(message.text))
        before, text = box.peers.sent_bytes(), "x" * 3000
        with trio.fail_after(20):
            while len(heard) < 10:
                assert one.peers.repeat(other.id, BEAT, Text(text), topic=0, every_s=0.1)
                await trio.sleep(0.1)
        assert set(heard) == {text}
        assert one.peers.is_metered_relay(other.id)
        assert (box.peers.sent_bytes() - before) // len(text) < 5


async def test_a_hosted_relay_is_seldom_asked_for_a_node_that_stays_away(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay, "EAGER_S", 0.0)
    async with around_a_hosted_node(tmp_path) as (one, other, box):
        other.stop()
        await wait_unlinked(box, other)
        for _ in range(5):
            with pytest.raises(UnreachableError, match="no direct link"):
                await one.peers.relay.dial(box.id, other.id)
        assert box.peers.relay.missed == 1
