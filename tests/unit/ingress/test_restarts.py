"""Requests for an app whose only replica is on a node whose daemon restarts."""

from __future__ import annotations

import random
from math import inf

import pytest
import trio

from scheduler.ingress import context
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.routes import AppRoute, RouteTable
from scheduler.ingress.serving import RESTART_POLL_S
from tests.unit.ingress.replicas import Field, Ports
from tests.unit.ingress.test_gateway import SHOP, start


def routes(until, *ready) -> RouteTable:
    return RouteTable({"shop": AppRoute("shop", ready, (), 1 - len(ready), restart_until=until)})


async def restarting(nursery, until) -> Field:
    ports = Ports()
    ingress = Ingress(IngressConfig(), ports, random.Random(1))
    ingress.set_routes(routes(until))
    return await start(nursery, ingress, ports)


async def post(field) -> int:
    async with field.ask(method="POST", host="shop.localhost", body=b"order") as response:
        return response.status


async def test_a_post_waits_until_the_daemon_serves_again_and_arrives_once() -> None:
    arrived = []

    async def answer(exchange) -> None:
        arrived.append(exchange.request.method)
        await exchange.respond(200, [], b"")

    async def come_back() -> None:
        await trio.sleep(0.1)
        field.ingress.set_routes(routes(inf, SHOP))  # the node is alive, but refuses tunnels
        await trio.sleep(2.5 * RESTART_POLL_S)
        assert field.upstreams.opened
        await field.replica(SHOP, answer)

    async with trio.open_nursery() as nursery:
        field = await restarting(nursery, inf)
        nursery.start_soon(come_back)
        assert (await post(field), len(arrived)) == (200, 1)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("hold_s", "held_max"), [(0.3, 10), (inf, 0)])
async def test_the_wait_is_limited_in_time_and_number(monkeypatch, hold_s, held_max) -> None:
    monkeypatch.setattr(context, "HELD_MAX", held_max)
    async with trio.open_nursery() as nursery:
        field = await restarting(nursery, trio.current_time() + hold_s)
        assert await post(field) == 503
        nursery.cancel_scope.cancel()
