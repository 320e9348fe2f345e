"""Autoscaled apps at the ingress, under virtual time and on streams in memory: demand, holding and waking."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from typing import Any

import pytest
import trio
import trio.testing

from daemon.edge.gateway.demand_reports import REQUESTS_MAX, DemandReport, count_report, report_of
from gossip.record import ReplicaHealth
from mesh.errors import FreecloudError, NoQuorumError, OutcomeUnknown, UnavailableError, UnreachableError
from mesh.http.exchange import Exchange
from mesh.http.messages import Endpoints, Via
from mesh.http.server import HttpServer
from mesh.http.streams import ByteStream
from mesh.names import NodeId
from scheduler.ingress import request_queues
from scheduler.ingress.context import WAKE_HOLD_S, IngressConfig
from scheduler.ingress.demand import Demand
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.routes import AppRoute, ReportedReplicas, RouteTable, Scaling, Target, build_routes
from scheduler.ingress.serving import ProxyRequest
from scheduler.ingress.untrusted import AUTOSCALED, GatewayProxyRequest, trusted_target
from tests.unit.http.client import ClientConnection
from tests.unit.ingress.replicas import field_of, table_of, target_of
from tests.unit.ingress.test_gateway import Answer
from tests.unit.ingress.test_routes import APPS, A, assignment, report

ONE, TWO = target_of("web-1"), target_of("web-2")
TRUSTED = trusted_target(NodeId("trusted"))
CLIENT = Endpoints("http", ("127.0.0.1", 1))
HANDSHAKE = {
    "connection": "Upgrade",
    "upgrade": "websocket",
    "sec-websocket-version": "13",
    "sec-websocket-key": "dGhlIHNhbXBsZSBub25jZQ==",
}

virtual_time = pytest.mark.autojump


@dataclass
class Node:
    """An ingress with the app `web`, whose replicas are doubles. Each request names its duration in its path."""

    nursery: trio.Nursery
    places: int
    serving: type[ProxyRequest] = ProxyRequest
    running: set[Target] = field(default_factory=set)
    behind: Node | None = None  # the trusted node of a gateway
    wakes: int = 0
    wake_errors: list[FreecloudError] = field(default_factory=list)
    bodies: list[bytes] = field(default_factory=list)
    busy: int = 0
    busiest: int = 0

    def __post_init__(self) -> None:
        self.ingress = Ingress(IngressConfig(in_flight_max=self.places), self, random.Random(1), serving=self.serving)
        self.ingress.wake_app = self._wake
        self._replica = HttpServer(self._answer)

    def publish(self, *ready: Target, wanted: int | None = None, maximum: int = 1, **more: Any) -> None:
        self.running = set(ready)
        scaling = Scaling(len(ready) if wanted is None else wanted, maximum)
        apps = {"web": replace(AppRoute("web", ready, (), 0, scaling=scaling), **more)}
        self.ingress.set_routes(RouteTable(apps, apps, (TRUSTED,) if self.behind else ()))

    def demand(self) -> Demand:
        return self.ingress.demands.take(trio.current_time())["web"]

    def is_local(self, target: Target) -> bool:
        return target != TRUSTED

    def open_now(self, target: object, reactor: object) -> None:
        return None

    async def open(self, target: Target, *, deadline: float) -> ByteStream:
        await trio.lowlevel.checkpoint()
        if target == TRUSTED and self.behind is not None:
            return self.behind.connect(replace(CLIENT, via=Via.GATEWAY))
        if target not in self.running:
            raise UnreachableError(f"{target.replica_id} is not running")
        ours, theirs = trio.testing.memory_stream_pair()
        self.nursery.start_soon(self._replica.serve_stream, theirs, CLIENT)
        return ours

    def connect(self, endpoints: Endpoints = CLIENT) -> ByteStream:
        ours, theirs = trio.testing.memory_stream_pair()
        self.nursery.start_soon(self.ingress.serve_tunnel, theirs, endpoints)
        return ours

    async def ask(self, path: str = "/0", body: bytes = b"x", **headers: str) -> Answer:
        fields = [(name.encode(), value.encode()) for name, value in headers.items()]
        async with ClientConnection(self.connect()) as client:
            method, deadline = "POST" if body else "GET", trio.current_time() + 200
            got = await client.request(method, path, host="web.localhost", headers=fields, body=body, deadline=deadline)
            return Answer(got.status, dict(got.headers), b"" if got.status == 101 else await got.read(10_000))

    def send(self, count: int, path: str = "/0", body: bytes = b"x", **headers: str) -> list[Answer]:
        """Start requests, and return the list that collects their responses."""
        answers: list[Answer] = []

        async def one() -> None:
            answers.append(await self.ask(path, body, **headers))

        for _ in range(count):
            self.nursery.start_soon(one)
        return answers

    async def _wake(self, app: str) -> None:
        self.wakes += 1
        await trio.sleep(0.5)
        if self.wake_errors:
            raise self.wake_errors.pop()
        self.publish(wanted=1)

    async def _answer(self, exchange: Exchange) -> None:
        if exchange.request.upgrade:
            stream = await exchange.upgrade([(b"connection", b"Upgrade"), (b"upgrade", b"websocket")])
            await stream.receive_some(1)
            return
        self.busy += 1
        self.busiest = max(self.busiest, self.busy)
        body = b""
        while piece := await exchange.receive():
            body += piece
        self.bodies.append(body)
        if exchange.request.query == b"stream":
            await exchange.start(200, [(b"content-type", b"text/event-stream")], b"data: 1\n\n")
        await trio.sleep(float(exchange.request.path[1:]))
        self.busy -= 1
        await (exchange.finish() if exchange.started else exchange.respond(200, [], b"done"))


@asynccontextmanager
async def node_of(places: int = 100, **more: Any) -> AsyncIterator[Node]:
    trio.lowlevel.current_clock().autojump_threshold = 0  # nothing here waits for the kernel
    async with trio.open_nursery() as nursery:
        node = Node(nursery, places, **more)
        await nursery.start(node.ingress.run, await trio.open_tcp_listeners(0, host="127.0.0.1"))
        node.publish()
        yield node
        assert not any(each.in_flight for each in node.ingress.target_statistics()), "a place was not given back"
        nursery.cancel_scope.cancel()


def statuses(answers: list[Answer]) -> list[int]:
    return sorted(each.status for each in answers)


@virtual_time
async def test_a_thousand_requests_at_zero_cause_one_wake_and_share_the_first_replica() -> None:
    async with node_of() as node:
        answers = node.send(1_000, "/1")
        await trio.sleep(3)
        late = await node.ask()
        assert (late.status, late.json["code"], answers) == (503, "ingress.waking", [])
        assert "1,000 requests" in late.json["title"]
        node.publish(ONE)
        await trio.sleep(10.01)  # ten rounds of a hundred, without a pause
        assert (statuses(answers), node.wakes, node.busiest, len(node.bodies)) == ([200] * 1_000, 1, 100, 1_000)
        assert node.demand() == (pytest.approx(1_000 * (3 + 5.5)), 1, 1_001, 0)


@virtual_time
async def test_held_requests_are_served_in_the_order_of_their_arrival() -> None:
    async with node_of(places=1) as node:
        for number in range(8):
            node.send(1, "/1", b"%d" % number)
            await trio.sleep(0.2)
        node.publish(ONE, maximum=2)
        await trio.sleep(2)
        node.send(1, "/1", b"8")
        await trio.sleep(8)
        assert node.bodies == [b"%d" % number for number in range(9)]


@virtual_time
async def test_large_bodies_and_a_websocket_handshake_are_held() -> None:
    async with node_of(places=5) as node:
        upload = random.Random(1).randbytes(200_000)
        uploads, sockets = node.send(12, "/1", upload), node.send(1, "/0", b"", **HANDSHAKE)
        await trio.sleep(20)
        node.publish(ONE)
        await trio.sleep(9)
        assert (statuses(uploads), statuses(sockets), node.bodies) == ([200] * 12, [101], [upload] * 12)


@virtual_time
async def test_the_wake_is_repeated_when_the_leader_dies() -> None:
    async with node_of(wake_errors=[NoQuorumError("no leader")] * 9 + [OutcomeUnknown("the leader died")]) as node:
        answers = node.send(5)
        await trio.sleep(10)
        assert node.wakes == 11
        node.publish(ONE)
        await trio.sleep(1)
        assert statuses(answers) == [200] * 5


@virtual_time
@pytest.mark.parametrize(
    ("error", "code", "words"),
    [
        (NoQuorumError("node-b is down"), "ingress.no-quorum", "no quorum"),
        (UnavailableError("node-b is full", code="disk.full"), "ingress.start-failed", "disk.full"),
    ],
)
async def test_a_wake_that_no_leader_accepts_gives_a_503_that_says_why(error, code: str, words: str) -> None:
    async with node_of(wake_errors=[error] * 1_000) as node:
        answer = await node.ask("/0", b"", accept="text/html")
        assert (answer.status, answer.json["code"], answer.headers[b"retry-after"]) == (503, code, b"5")
        assert words in answer.json["title"] and b"node-b" not in answer.body
        assert trio.current_time() == pytest.approx(request_queues.NO_QUORUM_S, abs=0.2)
        wakes = node.wakes
        await trio.sleep(60)
        assert node.wakes == wakes, "nothing is proposed while no request waits"


@virtual_time
async def test_an_app_that_keeps_crashing_releases_its_requests_at_once() -> None:
    async with node_of() as node:
        answers = node.send(40)
        await trio.sleep(2)
        node.publish(wanted=1, is_failing=True)
        await trio.sleep(0.01)
        answers.append(await node.ask())
        assert [(each.status, each.json["code"]) for each in answers] == [(503, "ingress.start-failed")] * 41
        assert trio.current_time() < 2.1


@pytest.mark.parametrize(
    ("health", "restarts", "is_failing"),
    [("starting", 5, False), ("backing-off", 1, False), ("backing-off", 2, True), ("failed", 0, True)],
)
def test_one_crash_is_not_a_failure_to_start(health: str, restarts: int, is_failing: bool) -> None:
    nodes = {A: ReportedReplicas((replace(report("web-1"), health=ReplicaHealth(health), restarts=restarts),), False)}
    placed = {"web-1": assignment("web-1", A)}
    assert build_routes(APPS, placed, nodes).apps["web"].is_failing is is_failing
    assert not build_routes(APPS, {**placed, "web-2": assignment("web-2", A)}, nodes).apps["web"].is_failing


@virtual_time
async def test_a_slow_start_ends_in_a_503_or_a_page_that_reloads() -> None:
    async with node_of() as node:
        pages = node.send(1, "/0", b"", accept="text/html")
        answer = await node.ask()
        assert (answer.json["code"], trio.current_time()) == ("ingress.waking", pytest.approx(WAKE_HOLD_S))
        await trio.sleep(0.01)
        assert b'http-equiv="refresh"' in pages[0].body


@virtual_time
async def test_a_request_whose_client_has_left_is_not_delivered() -> None:
    async with node_of() as node:
        with trio.move_on_after(3):
            await node.ask()
        await trio.sleep(1)
        node.publish(ONE)
        await trio.sleep(1)
        assert (node.bodies, node.demand()) == ([], (pytest.approx(3), 0, 1, 0))


@virtual_time
async def test_a_request_that_races_with_the_scale_down_to_zero_wakes_the_app() -> None:
    async with node_of() as node:
        node.publish(ONE)
        node.running.clear()  # this node has not heard yet that the replica has stopped
        answers = node.send(3)
        await trio.sleep(7)
        node.publish()
        await trio.sleep(1)
        node.publish(TWO)
        await trio.sleep(0.01)
        assert (statuses(answers), node.wakes, len(node.bodies)) == ([200] * 3, 1, 3)


@virtual_time
async def test_a_request_that_races_with_a_scale_down_waits_for_the_replica_that_stays() -> None:
    async with node_of(places=2) as node:
        node.publish(ONE, TWO, maximum=3)
        node.running.remove(TWO)
        answers = node.send(6, "/2")
        await trio.sleep(8)
        assert statuses(answers) == [200] * 6


@virtual_time
async def test_full_replicas_hold_requests_also_at_the_maximum() -> None:
    async with node_of(places=2) as node:
        node.publish(ONE, maximum=2)
        answers = node.send(4, "/40")
        await trio.sleep(5)
        node.publish(ONE, TWO, maximum=2)
        await trio.sleep(1)
        refused = await node.ask()
        assert (refused.json["code"], trio.current_time()) == ("ingress.busy", pytest.approx(6 + WAKE_HOLD_S))
        assert "autoscale.max" in refused.json["hint"]
        await trio.sleep(10)
        assert (statuses(answers), node.demand().refused) == ([200] * 4, 1)


@virtual_time
@pytest.mark.parametrize("body", [b"", b"x", bytes(100_000)], ids=["GET", "POST", "upload"])
async def test_a_burst_waits_for_an_app_without_autoscale(body: bytes) -> None:
    async with node_of(places=10) as node:
        node.publish(ONE, scaling=None)
        answers = node.send(35, "/4", body)
        await trio.sleep(16.01)  # four rounds: a free place is taken at once
        assert (statuses(answers), node.busiest, node.ingress.demands.on_room) == ([200] * 35, 10, {})


@virtual_time
async def test_the_queue_of_an_app_without_autoscale_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_queues, "HELD_PER_APP_MAX", 3)
    async with node_of(places=1) as node:
        node.publish(ONE, scaling=None)
        answers = node.send(6, "/50")
        await trio.sleep(1)
        assert [answer.json["code"] for answer in answers] == ["ingress.busy"] * 2
        await trio.sleep(WAKE_HOLD_S)
        assert [answer.json["code"] for answer in answers] == ["ingress.busy"] * 5
        await trio.sleep(20)
        assert answers[-1].status == 200


@virtual_time
async def test_waiting_requests_follow_a_rollout_and_leave_when_no_replica_is_left() -> None:
    async with node_of(places=1) as node:
        node.publish(ONE, scaling=None)
        answers = node.send(3, "/20")
        await trio.sleep(10)
        node.publish(scaling=None, coming=1)
        await trio.sleep(1)
        node.publish(TWO, scaling=None)
        await trio.sleep(1)
        node.publish(scaling=None)
        await trio.sleep(1)
        assert [answer.json["code"] for answer in answers] == ["ingress.no-replica"]
        await trio.sleep(20)
        assert statuses(answers).count(200) == 2


@virtual_time
async def test_a_burst_waits_on_an_untrusted_gateway() -> None:
    async with node_of(places=2) as back, node_of(places=2, serving=GatewayProxyRequest) as front:
        front.behind = back
        back.publish(ONE, scaling=None)
        front.publish(scaling=None)
        answers = front.send(6, "/4")
        await trio.sleep(13)
        assert statuses(answers) == [200] * 6


@virtual_time
async def test_removing_the_app_releases_its_requests() -> None:
    async with node_of() as node:
        answers = node.send(2)
        await trio.sleep(2)
        node.ingress.set_routes(RouteTable())
        await trio.sleep(0.01)
        assert (statuses(answers), node.ingress.demands.take(trio.current_time())) == ([503] * 2, {})


@virtual_time
async def test_a_held_request_wakes_the_node_that_has_the_replica() -> None:
    async with node_of() as node:
        woken = set()
        node.ingress.set_wake(lambda node_id, app: woken.add((node_id, app)) is None)
        node.publish(wanted=1, sleeping=(ONE.node,))
        answers = node.send(1)
        await trio.sleep(20)
        node.publish(ONE)
        await trio.sleep(0.01)
        assert (statuses(answers), woken) == ([200], {(ONE.node, "web")})


@virtual_time
async def test_demand_is_split_between_intervals_and_a_stream_is_open_without_waiting() -> None:
    async with node_of() as node:
        node.publish(ONE)
        node.send(3, "/3")
        node.send(1, "/7?stream", b"")
        seen = []
        for _ in range(5):
            await trio.sleep(2)
            seen.append(node.demand())
        assert seen == [(6, 0, 4, 4), (3, 0, 0, 1), (0, 0, 0, 1), (0, 0, 0, 0), (0, 0, 0, 0)]


@virtual_time
async def test_an_untrusted_gateway_holds_what_its_trusted_node_has_no_room_for() -> None:
    async with node_of(places=4) as back, node_of(places=3, serving=GatewayProxyRequest, behind=back) as front:
        front.publish(scaling=AUTOSCALED)
        answers = front.send(10, "/1")
        await trio.sleep(5)
        await count_report(back.ingress, None, report_of(front.ingress.demands.take(trio.current_time())))
        assert back.demand().waiting_s == pytest.approx(50), "each request is counted once"
        back.publish(ONE)
        await trio.sleep(5)
        assert (statuses(answers), back.wakes, front.wakes) == ([200] * 10, 1, 0)


@virtual_time
async def test_a_gateway_reports_what_its_own_replica_serves_and_only_public_apps_count() -> None:
    async with node_of() as back, node_of(serving=GatewayProxyRequest, behind=back) as front:
        front.publish(ONE, scaling=AUTOSCALED)
        assert (await front.ask("/2")).status == 200
        await count_report(back.ingress, None, report_of(front.ingress.demands.take(trio.current_time())))
        assert back.demand() == (2, 0, 1, 0)
        assert report_of(front.ingress.demands.take(trio.current_time())).apps == ()
        await count_report(back.ingress, None, DemandReport((("web", 1 << 60, -5),) * 3 + (("other", 1, 1),)))
        assert back.demand() == (REQUESTS_MAX, 0, 1, 0)
        back.ingress.set_routes(replace(back.ingress.context.routes, public={}))
        await count_report(back.ingress, None, DemandReport((("web", 1_000, 1),)))
        assert back.demand() == Demand()


async def test_the_fast_path_counts_only_autoscaled_apps() -> None:
    async def answer(exchange: Exchange) -> None:
        await exchange.respond(200, [], b"done")

    other = target_of("shop-1", app="shop")
    async with field_of() as site:
        apps = {**table_of(other).apps, "web": AppRoute("web", (ONE,), (), 0, scaling=Scaling(1, 1))}
        site.ingress.set_routes(RouteTable(apps))
        for target in (ONE, other):
            await site.replica(target, answer)
        async with ClientConnection(await site.connect()) as client:
            for host in ("web.localhost", "shop.localhost") * 20:
                response = await client.request("GET", "/", host=host, deadline=trio.current_time() + 30)
                assert await response.read(10) == b"done"
        await site.ingress.drain(trio.current_time() + 30)
        demands = site.ingress.demands.take(trio.current_time())
        assert (list(demands), demands["web"][1:]) == (["web"], (0, 20, 0))
        assert site.ingress.demands.take(trio.current_time() + 100) == {"web": Demand()}
