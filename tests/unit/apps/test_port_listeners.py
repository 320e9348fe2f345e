"""One node's listeners for published ports, on real sockets, with doubles of the node and of the replicas."""

import errno
import socket
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from cli.commands.proxy import parse_ports
from daemon.apps.ports import listeners
from daemon.apps.ports.listeners import Listeners
from daemon.apps.ports.publications import Publication
from daemon.base.changes import ChangeSignal
from daemon.config.config import load_config
from daemon.config.limits import NodeLimits
from daemon.local.refusals import Refusals
from mesh.errors import UsageError


class NodeDouble:
    def __init__(self, monkeypatch, *, replica_ports=(), settings=None, ingress="127.0.0.1:6781", **limits):
        self.published, self.failures, self.change_signal = {}, {}, ChangeSignal()
        self.events = []
        self.refusals = Refusals(lambda kind, text: None)
        monkeypatch.setattr(listeners, "publications", lambda state: self.published)
        core = SimpleNamespace(
            addresses={"ingress": ingress, "sql": "127.0.0.9:6782"},
            config=replace(load_config({"home": "/nonexistent", **(settings or {})}, {}), limits=NodeLimits(**limits)),
            ledger=SimpleNamespace(state=None),
            events=SimpleNamespace(add=lambda *event: self.events.append(event)),
            headroom=SimpleNamespace(refusal=lambda: None),
            identity=SimpleNamespace(node_id="n1"),
            change_signal=self.change_signal,
            refusals=self.refusals,
        )
        self.listeners = Listeners(core, self, lambda: replica_ports, self._report)

    def _report(self, failures):
        self.failures = failures

    @asynccontextmanager
    async def connect(self, app, port, client):
        near, far = trio.testing.memory_stream_pair()
        await far.send_all(app.encode())
        yield near

    async def publish(self, ports, app="a", *, is_public=False):
        self.published = dict.fromkeys(ports, Publication(app, 7, is_public))
        self.change_signal.notify()
        await trio.sleep(0.1)

    @asynccontextmanager
    async def running(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.listeners.run)
            yield self
            nursery.cancel_scope.cancel()


@pytest.fixture
def port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


@asynccontextmanager
async def greeted(port, source="127.0.0.1"):
    """Connect, and yield the name of the app that answers; b"" if the node closes the connection."""
    with trio.socket.socket() as sock:
        await sock.bind((source, 0))
        await sock.connect(("127.0.0.1", port))
        yield await sock.recv(10), sock


async def test_a_busy_port_is_reported_and_tried_again(monkeypatch, port):
    monkeypatch.setattr(listeners, "RETRY_S", 0.2)
    async with NodeDouble(monkeypatch).running() as node:
        with socket.create_server(("127.0.0.1", port)):
            await node.publish([port])
            assert node.failures == {port: "another process on its machine uses the port"}
        await trio.sleep(0.3)
        async with greeted(port) as (name, _):
            assert (name, node.failures) == (b"a", {})


async def test_a_port_that_passes_to_another_app_loses_its_connections(monkeypatch, port):
    async with NodeDouble(monkeypatch).running() as node:
        await node.publish([port])
        async with greeted(port) as (_, old):
            await node.publish([port], "b")
            with pytest.raises(ConnectionResetError):
                await old.recv(1)
        async with greeted(port) as (name, _):
            assert name == b"b"


async def test_ports_that_apps_may_reach_by_number_stay_closed(monkeypatch, port):
    async with NodeDouble(monkeypatch, replica_ports=[port]).running() as node:
        await node.publish([53, 6782, port])
        assert [reason.partition(";")[0] for reason in node.failures.values()] == [
            "only a container can publish the DNS port", "it is the node's sql port", "a replica uses it"
        ]  # fmt: skip


async def test_a_gateway_opens_only_the_ports_of_public_apps(monkeypatch, port):
    async with NodeDouble(monkeypatch, settings={"public_url": "http://127.0.0.1:6781"}).running() as node:
        await node.publish([port])
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", port))
        await node.publish([port], is_public=True)
        async with greeted(port) as (name, _):
            assert name == b"a"


@pytest.mark.parametrize("settings", [{}, {"public_url": "http://127.0.0.1:6781"}])
async def test_the_port_of_a_private_app_is_only_for_inside_clients(monkeypatch, port, settings):
    async with NodeDouble(monkeypatch, settings=settings | {"inside": "127.0.0.1"}).running() as node:
        for is_public, expected in ((False, b""), (True, b"a"), (False, b"")):
            await node.publish([port], is_public=is_public)
            async with greeted(port) as (inside, _), greeted(port, "127.0.0.2") as (outside, _):
                assert (inside, outside) == (b"a", expected)


@pytest.mark.parametrize("code", ["limit.published-connections", "limit.connections-an-address"])
async def test_connections_are_bounded(monkeypatch, port, code):
    monkeypatch.setattr(listeners, "CONNECTIONS_MAX", 1 if code == "limit.published-connections" else 9)
    monkeypatch.setattr(listeners, "counted_address", lambda endpoints: "a client")  # loopback is exempt
    async with NodeDouble(monkeypatch, connections_per_address=1).running() as node:
        await node.publish([port])
        async with greeted(port) as (first, _), greeted(port) as (second, _):
            assert (first, second, node.refusals.limits_hit()) == (b"a", b"", {code: 1})


async def test_a_manifest_cannot_open_an_address_that_the_ingress_lacks(monkeypatch, port):
    async with NodeDouble(monkeypatch).running() as node:
        node.published = {port: Publication("a", 7, False, host="192.0.2.1")}
        node.change_signal.notify()
        await trio.sleep(0.1)
        assert node.failures[port].startswith("the node opens ports only at 127.0.0.1")


def test_a_privileged_port_is_explained():
    assert "higher" not in listeners._explain(PermissionError(errno.EACCES, "denied"), 53, "::")
    assert "ip_unprivileged_port_start=25" in listeners._explain(PermissionError(errno.EACCES, "denied"), 25, "::")


def test_the_ports_of_a_proxy():
    assert list(map(parse_ports, (None, "7", "0:7", "8080:"))) == [(None, None), (None, 7), (0, 7), (8080, None)]
    for text in ("", ":", ":7", "0", "65536", "70000:7", "1:2:3", "-1", "http", "\u0667"):
        with pytest.raises(UsageError):
            parse_ports(text)
