"""Links over several transports between nodes in one process.

The WebSocket and WebRTC streams here are doubles: socket pairs that enter through `Peers.accept`.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing

from mesh.errors import ExhaustedError, FreecloudError, RefusedError, UnreachableError
from mesh.names import NodeId
from mesh.peers import handshake, path_finder, relay
from mesh.peers.link_report import LIST_PATHS, PATHS, ListPaths, PathReport, own_paths, register_link_report
from mesh.peers.peers import LinkClosed
from mesh.rpc.server import Caller
from mesh.security.tls import TlsContexts, TlsStream, join_context
from mesh.transports.address import is_url
from mesh.transports.kinds import Transport
from mesh.transports.stream import Stream
from mesh.transports.tcp import TcpStream, dial_tcp
from tests.unit.mesh.methods import ECHO, LARGE, Bytes, Text
from tests.unit.mesh.nodes import Node, make_nodes, running, soon, wait_unlinked
from tests.unit.mesh.test_bridge import Gate, back, echo, wait_links

ANY_ECHO = replace(ECHO, allow_untrusted=True)


class Network:
    """Nodes behind NAT: a TCP dial hangs unless its address is in `open`. A gateway's URL always works."""

    def __init__(self, nodes: list[Node], nursery: trio.Nursery) -> None:
        self.nodes = nodes
        self.open: set[str] = set()
        self.dialled: list[str] = []
        self.gates: list[Gate] = []
        self._nursery = nursery
        for node in nodes:
            node.dial = partial(self._dial, node)

    def announce_gateway(self, gateway: Node) -> None:
        for node in self.nodes:
            node.peers.set_addresses(gateway.id, (gateway.address, f"wss://{gateway.id}.example.org"))

    def distrust(self, *untrusted: Node) -> None:
        """Give each node the members that the daemon would: an untrusted node knows only the trusted ones."""
        trusted = [node.member() for node in self.nodes if node not in untrusted]
        for node in self.nodes:
            node.knows(*trusted, *(one.member(trusted=False) for one in untrusted if node not in untrusted))

    def channel(self, source: Node, to: NodeId, transport: Transport) -> Stream:
        ours, theirs = map(TcpStream, trio.socket.socketpair())
        self._nursery.start_soon(
            self._accept, next(one for one in self.nodes if one.id == to), theirs, source, transport
        )
        self.gates.append(Gate(ours))
        return self.gates[-1]

    async def _accept(self, node: Node, stream: Stream, source: Node, transport: Transport) -> None:
        async with aclosing(stream):
            with suppress(ExhaustedError):
                await node.peers.accept(stream, source.id, transport)

    async def _dial(self, node: Node, address: str) -> Stream:
        self.dialled.append(address)
        if is_url(address):
            return self.channel(node, NodeId(address[6:32]), Transport.WEBSOCKET)
        if address not in self.open:
            await trio.sleep_forever()
        self.gates.append(Gate(await dial_tcp(address)))
        return self.gates[-1]


@asynccontextmanager
async def network(folder: Path, count: int) -> AsyncIterator[tuple[list[Node], Network]]:
    nodes = make_nodes(folder, count)
    for node in nodes:
        node.server.register(ECHO, echo)
        node.server.register(LARGE, back)
        register_link_report(node.server, node.peers)
    async with running(nodes) as nursery:
        yield nodes, Network(nodes, nursery)


async def both_use(one: Node, other: Node, transport: Transport) -> None:
    await wait_links(one, lambda: one.peers.transport_of(other.id) is transport)
    await wait_links(other, lambda: other.peers.transport_of(one.id) is transport)


async def meet_at(net: Network, gateway: Node) -> None:
    net.announce_gateway(gateway)
    await wait_links(gateway, lambda: len(gateway.peers.linked()) == len(net.nodes) - 1)
    for node in net.nodes:
        await wait_links(node, partial(lambda node: node is gateway or gateway.id in node.peers.linked(), node))


async def call(caller: Node, callee: Node) -> None:
    assert await caller.peers.call(callee.id, ANY_ECHO, Text("x"), deadline=soon()) == Text(f"{caller.id[:4]} x")


@pytest.mark.parametrize("count", [10, pytest.param(20, marks=pytest.mark.nightly)])
async def test_many_nodes_behind_nat_all_meet_through_one_untrusted_gateway(tmp_path, count):
    async with network(tmp_path, count + 1) as ((gateway, *homes), net):
        net.distrust(gateway)
        await meet_at(net, gateway)
        for callee in homes:  # one at a time, because all handshakes share this process
            async with trio.open_nursery() as calls:
                for caller in homes[homes.index(callee) + 1 :]:
                    calls.start_soon(call, caller, callee)
        assert gateway.peers.statistics().relayed == count * (count - 1) // 2
        for home in homes:
            assert {path.relay for path in own_paths(home.peers).paths if path.peer != gateway.id} == {gateway.id}
            assert not home.strangers and not home.server.statistics().refused
            assert not home.peers.statistics().unauthenticated.refused


async def test_a_trusted_relay_is_preferred_to_an_untrusted_one(tmp_path, monkeypatch):
    monkeypatch.setattr(relay, "HEAD_START_S", 20.0)  # or a stall lets both relays race
    async with network(tmp_path, 4) as ((hosted, trusted, one, other), net):
        net.distrust(hosted)
        await meet_at(net, hosted)
        await meet_at(net, trusted)
        for node in (one, other):
            await both_use(node, trusted, Transport.WEBSOCKET)
        await call(one, other)
        assert one.peers.path_status(other.id).relay == other.peers.path_status(one.id).relay == trusted.id


@pytest.mark.parametrize("part_time", [0, 1])
async def test_an_always_on_relay_is_preferred_to_a_part_time_one(tmp_path, monkeypatch, part_time):
    monkeypatch.setattr(relay, "HEAD_START_S", 20.0)
    async with network(tmp_path, 4) as ((*relays, one, other), net):
        for each in relays:
            await meet_at(net, each)
            for node in (one, other):
                await both_use(node, each, Transport.WEBSOCKET)
        laptop = relays.pop(part_time)
        one.knows(replace(laptop.member(), is_part_time=True), *(node.member() for node in (*relays, one, other)))
        await call(one, other)
        assert one.peers.path_status(other.id).relay == relays[0].id


async def test_an_untrusted_node_behind_nat_is_reached_through_a_trusted_gateway_and_asks_for_no_relay(tmp_path):
    async with network(tmp_path, 3) as ((untrusted, gateway, home), net):
        net.distrust(untrusted)
        await meet_at(net, gateway)
        with pytest.raises(UnreachableError):
            await untrusted.peers.call(home.id, ECHO, Text("x"), deadline=soon(0.5))
        assert not gateway.server.statistics().refused
        await call(home, untrusted)
        assert home.peers.path_status(untrusted.id).relay == gateway.id


async def test_an_untrusted_node_gets_only_a_handshake_from_a_landing_and_only_a_join_from_a_join_tunnel(tmp_path):
    async with network(tmp_path, 3) as ((gateway, home, other), net):
        net.distrust(gateway)
        await meet_at(net, gateway)
        with pytest.raises(RefusedError, match="not allowed"):
            await gateway.peers.open_tunnel(home.id, relay.RELAY_TUNNEL, other.id.encode(), deadline=soon())
        with pytest.raises(RefusedError, match="not a trusted member"):
            await home.peers.open_join_stream(gateway.id)
        landing = await gateway.peers.open_tunnel(
            home.id, relay.RELAYED_LINK_TUNNEL, other.id.encode(), deadline=soon()
        )
        as_member = TlsContexts(other.identity, other.trust).dial(home.identity.certificate)
        for stream, context in (
            (relay.RelayedStream(landing), join_context()),
            (await gateway.peers.open_join_stream(home.id), as_member),
        ):
            async with aclosing(TlsStream(stream, context, server_side=False)) as tls:
                await tls.handshake()
                assert tls.peer_certificate() == home.identity.certificate
                assert await tls.receive_some(1) == b""
        assert home.peers.statistics().unknown_peers_refused == 2 and home.peers.linked() == {gateway.id}


async def test_a_relayed_pair_goes_direct_if_only_the_called_end_can_dial(tmp_path):
    async with network(tmp_path, 3) as ((gateway, server, home), net):
        net.open.add(server.address)
        await meet_at(net, gateway)
        await call(server, home)
        await both_use(server, home, Transport.TCP)


async def test_a_call_in_progress_survives_each_upgrade(tmp_path, monkeypatch):
    monkeypatch.setattr(path_finder, "WEBRTC_DELAY_S", 0.0)
    async with network(tmp_path, 3) as ((one, other, gateway), net):
        arrived, release, may_open = trio.Semaphore(0), trio.Event(), trio.Event()
        slow = replace(LARGE, name="test.slow")

        async def answer_late(caller: Caller, request: Bytes) -> Bytes:
            arrived.release()
            await release.wait()
            return request

        async def open_webrtc(source: Node, to: NodeId) -> Stream:
            assert source is one, "only the lower id opens a channel"
            await may_open.wait()
            return net.channel(source, to, Transport.WEBRTC)

        async def call_slowly() -> None:
            request = Bytes(os.urandom(300_000))
            assert await one.peers.call(other.id, slow, request, deadline=soon()) == request

        other.server.register(slow, answer_late)
        for node in (one, other):
            node.peers.set_webrtc(partial(open_webrtc, node))
        await meet_at(net, gateway)

        def open_port() -> None:
            address = other.address.replace("127.0.0.1", "localhost")
            net.open.add(address)
            one.peers.set_addresses(other.id, (address,))

        upgrades: list[tuple[Callable[[], None], Transport]] = [
            (may_open.set, Transport.WEBRTC),
            (partial(net.announce_gateway, other), Transport.WEBSOCKET),
            (open_port, Transport.TCP),
        ]
        async with trio.open_nursery() as calls:
            for upgrade, transport in upgrades:
                calls.start_soon(call_slowly)
                await arrived.acquire()
                upgrade()
                await both_use(one, other, transport)
            release.set()


async def test_the_end_of_a_websocket_does_not_suggest_that_the_peer_died(tmp_path):
    async with network(tmp_path, 2) as ((home, gateway), net), trio.open_nursery() as nursery:
        await meet_at(net, gateway)

        async def expect_close(node: Node, other: Node) -> None:
            assert await wait_unlinked(node, other) == LinkClosed(other.id, by_kernel=False)

        nursery.start_soon(expect_close, gateway, home)
        await trio.testing.wait_all_tasks_blocked()
        home.peers.link_to(gateway.id).close("as an edge that reloads")
        await wait_unlinked(home, gateway)
        await both_use(home, gateway, Transport.WEBSOCKET)  # without a call


@pytest.mark.parametrize("is_cut", [False, True])
async def test_a_worse_link_replaces_a_better_one_only_if_that_does_not_answer(tmp_path, monkeypatch, is_cut):
    monkeypatch.setattr(handshake, "LIVENESS_PING_S", 0.1 if is_cut else 20.0)
    async with network(tmp_path, 2) as ((one, other), net):
        net.open.add(other.address)
        await call(one, other)
        if is_cut:
            net.gates[0].shut()
        stream = net.channel(one, other.id, Transport.WEBSOCKET)
        tls = TlsStream(
            stream, TlsContexts(one.identity, one.trust).dial(other.identity.certificate), server_side=False
        )
        await tls.handshake()
        link = await one.peers._handshaker.handshake(tls, other.member(), True, Transport.WEBSOCKET, "")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(one.peers._run_link, link)
            if is_cut:
                await both_use(one, other, Transport.WEBSOCKET)
                await call(one, other)
                link.close("the test is over")
        if not is_cut:  # the new link has ended by itself
            assert one.peers.transport_of(other.id) is other.peers.transport_of(one.id) is Transport.TCP


async def test_a_hosted_node_dials_no_private_address(tmp_path):
    hosted, home = make_nodes(tmp_path, 2)
    hosted = Node(hosted.identity, dial_private=False)
    async with running([hosted, home]) as nursery:
        net = Network([hosted, home], nursery)
        with pytest.raises(UnreachableError, match="can dial none of its addresses"):
            await call(hosted, home)
        assert not net.dialled


async def test_the_report_says_why_each_better_transport_is_not_in_use(tmp_path, monkeypatch):
    monkeypatch.setattr(path_finder, "WEBRTC_DELAY_S", 0.0)
    async with network(tmp_path, 4) as ((one, other, gateway, away), net):
        tried = trio.Event()

        async def open_webrtc(to: NodeId) -> Stream:
            tried.set()
            raise FreecloudError(f"{to} sent \x1b[2J" + "é" * 600, hint="name a STUN server")

        one.peers.set_webrtc(open_webrtc)
        net.nodes = [one, other, gateway]
        await meet_at(net, gateway)
        (path,) = (await gateway.peers.call(one.id, LIST_PATHS, ListPaths(other.id), deadline=soon())).paths
        assert (path.transport, path.relay, path.address, path.dialled) == (Transport.RELAY, gateway.id, "", True)
        await tried.wait()
        report = await gateway.peers.call(one.id, LIST_PATHS, ListPaths(), deadline=soon())
        paths = {path.peer: path for path in report.paths}
        tcp, websocket, webrtc = paths[other.id].obstacles
        assert other.address in tcp.reason
        assert websocket.reason == f"{other.id[:6]} has no public URL" and "--public-url" in websocket.hint
        assert webrtc.reason.startswith(f"{other.id[:6]} sent ?[2J") and webrtc.hint == "name a STUN server"
        assert paths[gateway.id].address.startswith("wss://")
        assert [obstacle.transport for obstacle in paths[away.id].obstacles] == list(Transport)
        assert PATHS.decode(PATHS.encode(report), PathReport) == report
        one.peers.link_to(gateway.id).close("as an edge that fails")
        assert f"nodes why {gateway.id[:6]}" in one.peers.path_status(away.id).obstacles[-1].hint


async def test_a_paused_gateway_is_dialled_on_no_path_until_it_is_resumed(tmp_path: Path) -> None:
    async with network(tmp_path, 2) as ((home, gateway), net):
        home.peers.set_paused(gateway.id, True)
        gateway.peers.set_paused(home.id, True)
        net.announce_gateway(gateway)
        home.peers.connect_soon(gateway.id)
        home.peers.peer_seen(gateway.id)
        with pytest.raises(UnreachableError, match="is asleep"):
            await home.peers.call(gateway.id, ECHO, Text("a"), deadline=soon())
        await trio.testing.wait_all_tasks_blocked()
        assert not net.dialled
        home.peers.set_paused(gateway.id, False)
        await home.peers.wait_for_link(gateway.id, deadline=soon())
        home.peers.set_paused(gateway.id, True)
        dials = len(net.dialled)
        home.peers.disconnect(gateway.id, "it sleeps")
        await wait_unlinked(gateway, home)
        await trio.testing.wait_all_tasks_blocked()
        assert len(net.dialled) == dials
