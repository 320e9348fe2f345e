"""Service connections over real links: to a local replica, to a remote one, and through a third node."""

import random
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from mesh.errors import ExhaustedError, MissingError, UnavailableError
from mesh.stream_copy import abort, join_streams
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.local import LocalReplicas
from scheduler.ingress.routes import AppRoute, Endpoint, RouteTable, Scaling, Target
from scheduler.ingress.tunnel_handler import register_landing
from scheduler.ingress.upstreams import MeshUpstreams
from scheduler.services import tunnels
from scheduler.services.connector import ServiceConnector
from scheduler.services.tunnels import ServiceTunnels
from tests.unit.mesh.nodes import make_nodes, running


async def read_all(stream):
    received = bytearray()
    while piece := await stream.receive_some(65536):
        received += piece
    return bytes(received)


async def listen(nursery, handler):
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, handler, listeners)
    return listeners[0].socket.getsockname()[1]


def answering(name):
    """A service that answers only after the client's half-close, and resets the connection when it is told to."""

    async def serve(stream):
        with suppress(trio.BrokenResourceError):
            request = await read_all(stream)
            await stream.send_all(name + request)
            if request == b"reset":
                abort(stream)

    return serve


@asynccontextmanager
async def three_nodes(folder):
    here, there, helper = make_nodes(folder, 3)
    async with running([here, there, helper]) as nursery:
        world = SimpleNamespace(nursery=nursery, cut_off=False, is_upgraded=True)
        world.local, world.remote = Target("cache", "cache-1", 7, here.id), Target("cache", "cache-2", 8, there.id)
        ports = {("cache-1", 7): await listen(nursery, answering(b"here:"))}
        ports["cache-2", 8] = await listen(nursery, answering(b"there:"))
        for node in (there, helper, here):
            opener = ServiceTunnels(
                node.id,
                node.peers,
                lambda *replica: ports.get(replica),
                lambda _: helper.id if world.cut_off else None,
                lambda _: world.is_upgraded,
            )
            opener.register(node.server)
        world.ports, world.landing = ports, LocalReplicas(lambda *replica: ports.get(replica))
        register_landing(there.server, world.landing)
        world.ingress = Ingress(IngressConfig(), MeshUpstreams(here.id, here.peers, world.landing), random.Random(1))
        world.connector = ServiceConnector(world.ingress, opener, random.Random(1))
        yield world
        nursery.cancel_scope.cancel()


def route(world, *ready, **fields):
    found = replace(AppRoute("cache", ready, (), 0), **fields)
    endpoint = Endpoint(found, (6379,), is_service=True, is_metered=found.scaling is not None)
    worker = AppRoute("mailer", (), (), 0, is_worker=True)
    world.ingress.set_routes(RouteTable({"mailer": worker}, endpoints={"cache": endpoint}))


async def ask(world, request=b"?"):
    async with world.connector.connect("cache", 6379) as stream:
        await stream.send_all(request)
        await stream.send_eof()
        return await read_all(stream)


async def test_a_local_replica_is_preferred_and_a_stale_one_is_skipped(tmp_path):
    async with three_nodes(tmp_path) as world:
        route(world, world.remote, world.local)
        assert {await ask(world) for _ in range(8)} == {b"here:?"}
        assert world.connector.direct_port(world.connector.check("cache", 6379)) == world.ports["cache-1", 7]
        del world.ports["cache-1", 7]
        assert await ask(world) == b"there:?"
        assert world.connector.direct_port(world.connector.check("cache", 6379)) is None
        del world.ports["cache-2", 8]
        with pytest.raises(UnavailableError, match="no replica of cache could be reached"):
            await ask(world)


@pytest.mark.parametrize("cut_off", [False, True])
async def test_a_joined_client_sees_half_closes_and_resets_of_a_remote_replica(tmp_path, cut_off):
    async with three_nodes(tmp_path) as world:
        world.cut_off = cut_off
        route(world, world.remote)

        async def forward(client):
            async with world.connector.connect("cache", 6379) as stream:
                await join_streams(client, stream)

        port = await listen(world.nursery, forward)

        async def through(request):
            async with await trio.open_tcp_stream("127.0.0.1", port) as client:
                await client.send_all(request)
                await client.send_eof()
                return await read_all(client)

        large = random.Random(1).randbytes(2_000_000)
        assert await through(large) == b"there:" + large
        with pytest.raises(trio.BrokenResourceError):
            await through(b"reset")
        assert world.landing.tunnels == 0, "a replica or a node that stops would wait for an ingress tunnel"


async def test_a_node_without_service_tunnels_gets_an_ingress_tunnel(tmp_path):
    async with three_nodes(tmp_path) as world:
        world.is_upgraded = False
        route(world, world.remote)
        assert await ask(world) == b"there:?"
        assert world.landing.tunnels == 1


async def test_a_starting_container_is_reached_only_once_it_listens(tmp_path):
    async with three_nodes(tmp_path) as world:
        starting = AppRoute("cache", (), (), 1, coming=1, starting=(world.remote,))
        world.ingress.set_routes(RouteTable(endpoints={"cache": Endpoint(starting, (6379,), is_container=True)}))
        port = world.ports.pop(("cache-2", 8))
        await world.connector.probe("cache", 6379)
        with pytest.raises(UnavailableError, match="no healthy replica"):
            world.connector.check("cache", 6379)
        world.ports["cache-2", 8] = port
        await world.connector.probe("cache", 6379)
        assert await ask(world) == b"there:?"
        with pytest.raises(UnavailableError, match="no healthy replica"):
            world.connector.check("cache", 6380)


async def test_errors_name_the_cause(tmp_path):
    async with three_nodes(tmp_path) as world:
        route(world)
        for app, port, error, words in [
            ("nothing", 80, MissingError, "app nothing not found"),
            ("mailer", 80, MissingError, "is a worker"),
            ("cache", 80, MissingError, "its port is 6379"),
            ("cache", 6379, UnavailableError, "cache has no healthy replica"),
        ]:
            with pytest.raises(error, match=words):
                async with world.connector.connect(app, port):
                    pass


async def test_connections_wake_an_app_once_and_count_as_requests(tmp_path):
    async with three_nodes(tmp_path) as world:
        woken = []

        async def wake(app):
            woken.append(app)
            await trio.sleep(0.05)
            route(world, world.local, scaling=Scaling(1, 3))

        world.ingress.wake_app = wake
        route(world, scaling=Scaling(0, 3))
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(ask, world)
        assert woken == ["cache"]
        assert world.connector.direct_port(world.connector.check("cache", 6379)) is None
        async with world.connector.connect("cache", 6379):
            world.ingress.demands.take(now := trio.current_time())
            demand = world.ingress.demands.take(now + 10)["cache"]
            assert (demand.open, demand.waiting_s) == (1, pytest.approx(10))
        assert world.ingress.demands.meters["cache"].open == 0


async def test_one_app_gets_half_of_a_links_share(tmp_path, monkeypatch):
    monkeypatch.setattr(tunnels, "TUNNELS_MAX", 6)
    async with three_nodes(tmp_path) as world:
        route(world, world.remote)
        async with AsyncExitStack() as stack:
            for _ in range(3):
                await stack.enter_async_context(world.connector.connect("cache", 6379))
            with pytest.raises(ExhaustedError) as raised:
                await ask(world)
            assert raised.value.stable_code == "limit.service-connections"
        assert await ask(world) == b"there:?"
