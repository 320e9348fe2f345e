"""Two members that do not reach each other, and those between them."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from mesh.errors import ExhaustedError, ProtocolError, RefusedError, UnreachableError
from mesh.peers import path_finder, relay
from mesh.rpc.server import Caller
from mesh.transports.stream import Losses, Stream
from mesh.transports.tcp import dial_tcp
from tests.unit.mesh.methods import COUNT, ECHO, LARGE, TRUSTED_ECHO, Bytes, Text
from tests.unit.mesh.nodes import Node, make_nodes, running, soon, wait_linked


class Cuts:
    """Who does not reach whom."""

    def __init__(self, nodes: list[Node]) -> None:
        self._nodes = nodes
        self._cut: set[tuple[str, str]] = set()
        for node in nodes:
            node.dial = self._dialler(node)

    def cut(self, one: Node, other: Node) -> None:
        self._cut |= {(one.id, other.id), (other.id, one.id)}

    def close(self, node: Node) -> None:
        """It dials, and nobody can dial it: a laptop behind somebody's router."""
        self._cut |= {(other.id, node.id) for other in self._nodes}

    def heal(self) -> None:
        self._cut.clear()

    def _dialler(self, node: Node):  # type: ignore[no-untyped-def]
        async def dial(address: str) -> Stream:
            other = next(each for each in self._nodes if each.address == address)
            if (node.id, other.id) in self._cut:
                raise UnreachableError(f"cannot connect to {address}", why="No route to host")
            return await dial_tcp(address)

        return dial


class Gate:
    """A connection that can be shut: what is sent waits in front of it."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._opened = trio.Event()
        self._opened.set()
        self._rest = b""

    def shut(self) -> None:
        self._opened = trio.Event()

    def open(self) -> None:
        self._opened.set()

    async def send_all(self, payload: bytes) -> None:
        payload, self._rest = self._rest + payload, b""
        await self._opened.wait()
        await self._stream.send_all(payload)

    def losses(self) -> Losses:
        return Losses()

    def try_send(self, payload: bytes) -> bool:
        self._rest += payload
        return not self._rest

    async def receive_some(self, bytes_max: int) -> bytes:
        return await self._stream.receive_some(bytes_max)

    async def receive_each(self, take: Callable[[bytes], None]) -> None:
        await self._stream.receive_each(take)

    def as_bulk_stream(self) -> None:
        return None

    async def aclose(self) -> None:
        await self._stream.aclose()


async def echo(caller: Caller, request: Text) -> Text:
    return Text(f"{caller.node_id[:4]} {request.text}")


async def back(caller: Caller, request: Bytes) -> Bytes:
    return request


@asynccontextmanager
async def mesh(folder: Path, count: int) -> AsyncIterator[tuple[list[Node], Cuts]]:
    nodes = make_nodes(folder, count)
    cuts = Cuts(nodes)
    for node in nodes:
        node.server.register(ECHO, echo)
        node.server.register(LARGE, back)
    async with running(nodes):
        yield nodes, cuts


def way(node: Node, other: Node) -> str:
    link = node.peers.link_to(other.id)
    return "none" if link is None else "bridged" if node.peers.is_relayed(other.id) else "straight"


async def wait_links(node: Node, are_so: Callable[[], bool]) -> None:
    with node.peers.watch_links() as links, trio.fail_after(20):
        while not are_so():
            await links.receive()


async def test_a_peer_out_of_reach_is_called_through_another_and_proves_who_it_is(tmp_path: Path) -> None:
    async with mesh(tmp_path, 3) as ((one, other, between), cuts):
        cuts.cut(one, other)
        await one.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        await other.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        answer = await one.peers.call(other.id, ECHO, Text("hello"), deadline=soon())
        assert answer == Text(f"{one.id[:4]} hello")
        assert way(one, other) == way(other, one) == "bridged"
        assert (await other.peers.call(one.id, ECHO, Text("back"), deadline=soon())).text.endswith("back")
        payload = os.urandom(1_000_000)
        assert (await one.peers.call(other.id, LARGE, Bytes(payload), deadline=soon())).payload == payload


async def test_what_is_urgent_on_such_a_link_does_not_wait_behind_its_own_bulk(tmp_path: Path) -> None:
    """Else a member behind a thin path hears no heartbeat while somebody sends it a bundle."""
    gates: list[Gate] = []
    ahead_bytes: list[int] = []

    async def dial(address: str) -> Stream:
        gates.append(Gate(await dial_tcp(address)))
        return gates[-1]

    async with mesh(tmp_path, 3) as ((one, other, between), cuts):

        async def note(caller: Caller, request: Text) -> Text:
            link = other.peers.link_to(one.id)
            ahead_bytes.append(0 if link is None else link.assembled_bytes)
            return request

        other.server.register(TRUSTED_ECHO, note)
        cuts.cut(one, other)
        between.dial = dial
        await one.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        await between.peers.call(other.id, ECHO, Text("x"), deadline=soon())
        await one.peers.call(other.id, TRUSTED_ECHO, Text("x"), deadline=soon())
        (gate,) = gates
        async with trio.open_nursery() as bulk:
            gate.shut()
            for _ in range(40):  # each fills the window that a new stream has
                bulk.start_soon(partial(one.peers.call, other.id, LARGE, Bytes(bytes(1_000_000)), deadline=soon()))
            await trio.testing.wait_all_tasks_blocked(0.05)
            async with trio.open_nursery() as urgent:
                urgent.start_soon(partial(one.peers.call, other.id, TRUSTED_ECHO, Text("now"), deadline=soon()))
                await trio.testing.wait_all_tasks_blocked(0.01)
                gate.open()
            bulk.cancel_scope.cancel()
    assert ahead_bytes[0] == 0 < ahead_bytes[1] <= 128 * 1024


async def test_who_can_only_dial_is_reached_over_whom_it_has_dialled(tmp_path: Path) -> None:
    async with mesh(tmp_path, 3) as ((laptop, server, other), cuts):
        cuts.close(laptop)
        await laptop.peers.call(server.id, ECHO, Text("x"), deadline=soon())
        await other.peers.call(server.id, ECHO, Text("x"), deadline=soon())
        assert (await other.peers.call(laptop.id, ECHO, Text("there"), deadline=soon())).text.endswith("there")


async def test_over_who_is_not_trusted_nobody_is_reached_and_it_is_asked_for_nothing(tmp_path: Path) -> None:
    async with mesh(tmp_path, 3) as ((one, other, untrusted_node), cuts):
        for node in (one, other):
            node.knows(one.member(), other.member(), untrusted_node.member(trusted=False))
            assert (await untrusted_node.peers.call(node.id, ECHO, Text("there"), deadline=soon())).text.endswith(
                "there"
            )
        cuts.cut(one, other)
        with pytest.raises(UnreachableError):
            await one.peers.call(other.id, ECHO, Text("x"), deadline=soon())
        with pytest.raises(RefusedError, match="cannot be sent to untrusted node"):
            await one.peers.call(untrusted_node.id, ECHO, Text("x"), deadline=soon())
        with pytest.raises(RefusedError, match="cannot be sent to untrusted node"):
            await one.peers.open_tunnel(untrusted_node.id, relay.RELAY_TUNNEL, other.id.encode(), deadline=soon())
        with pytest.raises(RefusedError, match="cannot be sent to untrusted node"):
            async with one.peers.stream(untrusted_node.id, COUNT, Text("x"), deadline=soon()):
                pass
        assert untrusted_node.id in one.peers.linked() and one.peers.link_to(untrusted_node.id) is None


async def test_who_is_not_trusted_and_cannot_be_dialled_is_reached_over_whom_it_has_dialled(tmp_path: Path) -> None:
    async with mesh(tmp_path, 3) as ((untrusted_node, server, other), cuts):
        for node in (server, other):
            node.knows(server.member(), other.member(), untrusted_node.member(trusted=False))
        cuts.close(untrusted_node)
        await untrusted_node.peers.call(server.id, ECHO, Text("x"), deadline=soon())
        await other.peers.call(server.id, ECHO, Text("x"), deadline=soon())
        checked = replace(ECHO, allow_untrusted=True)
        assert (await other.peers.call(untrusted_node.id, checked, Text("there"), deadline=soon())).text.endswith(
            "there"
        )


async def test_another_takes_over_when_the_helper_is_gone(tmp_path: Path) -> None:
    async with mesh(tmp_path, 4) as ((one, other, *helpers), cuts):
        cuts.cut(one, other)
        for helper in helpers:
            await one.peers.call(helper.id, ECHO, Text("x"), deadline=soon())
            await other.peers.call(helper.id, ECHO, Text("x"), deadline=soon())
        await one.peers.call(other.id, ECHO, Text("x"), deadline=soon())
        (carrying,) = (helper for helper in helpers if helper.peers.statistics().relayed)
        carrying.stop()
        await wait_links(one, lambda: not {carrying.id, other.id} & one.peers.linked())
        one.peers.peer_seen(other.id)  # no back-off: what is asked is whether there is a way
        await one.peers.call(other.id, ECHO, Text("x"), deadline=soon())
        assert way(one, other) == "bridged"


async def test_the_straight_way_is_taken_again_once_there_is_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(path_finder, "UPGRADE_S", 0.05)
    async with mesh(tmp_path, 3) as ((one, other, between), cuts):
        cuts.cut(one, other)
        await one.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        await other.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        await one.peers.call(other.id, ECHO, Text("x"), deadline=soon())
        cuts.heal()
        await wait_links(one, lambda: way(one, other) == "straight")
        await wait_links(other, lambda: way(other, one) == "straight")
        assert (await one.peers.call(other.id, ECHO, Text("still"), deadline=soon())).text.endswith("still")
        with trio.fail_after(20):  # what was replaced is closed at both ends, and at the helper
            while any(len(node.peers.statistics().links) > 2 for node in (one, other, between)):
                await trio.testing.wait_all_tasks_blocked(0.001)
            while between.peers.statistics().relayed:
                await trio.testing.wait_all_tasks_blocked(0.001)


async def test_whoever_has_no_way_does_not_keep_others_from_being_asked(tmp_path: Path) -> None:
    """The nearest are mostly on this side of the cut; and one may say that it has a way, and carry nothing."""
    async with mesh(tmp_path, 7) as ((one, other, useful, idle, *useless), cuts):
        cuts.cut(one, other)
        for node in useless:
            cuts.cut(node, other)

        async def carry_nothing(caller: Caller, header: bytes, tunnel: Any) -> None:
            await tunnel.accept()
            await trio.sleep_forever()

        idle.server._tunnels[relay.RELAY_TUNNEL] = (idle.server._tunnels[relay.RELAY_TUNNEL][0], carry_nothing)
        for node in (*useless, idle, useful):
            await one.peers.call(node.id, ECHO, Text("x"), deadline=soon())
        await useful.peers.call(other.id, ECHO, Text("x"), deadline=soon())
        assert (await one.peers.call(other.id, ECHO, Text("there"), deadline=soon())).text.endswith("there")


async def test_a_helper_without_a_link_has_one_the_next_time(tmp_path: Path) -> None:
    """In a large mesh not all are linked with all."""
    async with mesh(tmp_path, 3) as ((one, other, between), cuts):
        cuts.cut(one, other)
        await one.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        with pytest.raises(UnreachableError):
            await one.peers.call(other.id, ECHO, Text("x"), deadline=soon())
        await wait_links(between, lambda: other.id in between.peers.linked())
        one.peers._dialer.paths(other.id).finder.forget_failures()
        await one.peers.call(other.id, ECHO, Text("x"), deadline=soon())


async def test_another_host_at_a_peers_private_address_is_not_taken_for_its_answer(tmp_path: Path) -> None:
    async with mesh(tmp_path, 3) as ((one, other, between), _):
        for node in (one, other):
            await node.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        one.peers.set_addresses(other.id, (between.address,))
        other.peers.set_addresses(one.id, (other.address,))
        assert (await one.peers.call(other.id, ECHO, Text("x"), deadline=soon())).text.endswith("x")
        assert way(one, other) == "bridged"
        assert [node.strangers for node in (one, other, between)] == [0, 0, 0]
        assert "leads to another machine" in one.peers.path_status(other.id).obstacles[0].reason
        assert "also this node's own address" in other.peers.path_status(one.id).obstacles[0].reason


async def test_no_more_than_one_stands_between(tmp_path: Path) -> None:
    """Else a cut could have links run through links, and two nodes each bring the other's through itself."""
    async with mesh(tmp_path, 4) as ((one, two, three, four), cuts):
        for pair in ((one, three), (one, four), (two, four)):
            cuts.cut(*pair)
        for caller, callee in ((one, two), (two, three), (three, four)):
            await caller.peers.call(callee.id, ECHO, Text("x"), deadline=soon())
        await one.peers.call(three.id, ECHO, Text("by two"), deadline=soon())
        with pytest.raises(UnreachableError):
            await one.peers.call(four.id, ECHO, Text("by two and three"), deadline=soon())


async def test_it_leads_to_members_alone_and_not_for_everybody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Attack 15: coturn's relay reached the loopback of its host."""
    async with mesh(tmp_path, 3) as ((one, other, between), _):
        await other.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        for wanted, error in ((b"127.0.0.1:22", UnreachableError), (b"\xff", ProtocolError)):
            with pytest.raises(error):
                await one.peers.open_tunnel(between.id, relay.RELAY_TUNNEL, wanted, deadline=soon())
        with pytest.raises(RefusedError, match="itself"):
            await one.peers.open_tunnel(between.id, relay.RELAY_TUNNEL, one.id.encode(), deadline=soon())
        for limit in ("RELAYED_MAX", "RELAYED_PER_CALLER_MAX"):
            with monkeypatch.context() as patched:
                patched.setattr(relay, limit, 0)
                with pytest.raises(ExhaustedError):
                    await one.peers.open_tunnel(between.id, relay.RELAY_TUNNEL, other.id.encode(), deadline=soon())
        between.knows(between.member(), other.member(), one.member(trusted=False))
        with pytest.raises(RefusedError):
            await one.peers.open_tunnel(between.id, relay.RELAY_TUNNEL, other.id.encode(), deadline=soon())


async def test_a_stranger_is_no_less_strange_for_having_come_through_a_member(tmp_path: Path) -> None:
    async with mesh(tmp_path, 3) as ((one, other, between), cuts):
        cuts.cut(one, other)
        await one.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        await other.peers.call(between.id, ECHO, Text("x"), deadline=soon())
        other.knows(other.member(), between.member())
        with pytest.raises((UnreachableError, RefusedError)):
            await one.peers.call(other.id, ECHO, Text("x"), deadline=soon())
        assert other.strangers and way(other, one) == "none"
        await wait_linked(other, between)
