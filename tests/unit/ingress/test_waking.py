"""Requests for an app whose only replica is on a node that sleeps."""

from __future__ import annotations

import random

import pytest
import trio
import trio.testing

from scheduler.ingress import context, serving
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.routes import AppRoute, RouteTable
from tests.unit.ingress.replicas import Field, Ports, table_of
from tests.unit.ingress.test_gateway import SHOP, describe, start, visit

ASLEEP = RouteTable({"shop": AppRoute("shop", (), (), 1, sleeping=(SHOP.node,))})


async def asleep(nursery: trio.Nursery, wake: context.Wake) -> Field:
    ports = Ports()
    ingress = Ingress(IngressConfig(connect_s=0.2, hold_s=0.01), ports, random.Random(1))
    ingress.set_routes(ASLEEP)
    ingress.set_wake(wake)
    return await start(nursery, ingress, ports)


def test_a_request_wakes_the_node_and_outlasts_the_usual_wait() -> None:
    clock = trio.testing.MockClock()  # time passes only while the node comes up: `connect_s` also limits connecting
    asked = []

    async def main() -> None:
        async with trio.open_nursery() as nursery:

            async def come_up() -> None:
                clock.jump(0.3)
                await trio.testing.wait_all_tasks_blocked()  # a request that gives up does so now
                field.ingress.set_routes(table_of(SHOP))

            def wake(node: str, app: str) -> bool:
                asked.append((node, app))
                nursery.start_soon(come_up)
                return True

            field = await asleep(nursery, wake)
            await field.replica(SHOP, describe)
            assert ((await visit(field, "/apps/shop/")).status, asked) == (200, [(SHOP.node, "shop")])
            nursery.cancel_scope.cancel()

    trio.run(main, clock=clock)


@pytest.mark.parametrize(("module", "limit", "value"), [(serving, "WAKE_HOLD_S", 0.05), (context, "HELD_MAX", 0)])
async def test_beyond_a_limit_a_browser_gets_a_page_that_reloads(monkeypatch, module, limit, value) -> None:
    monkeypatch.setattr(module, limit, value)
    async with trio.open_nursery() as nursery:
        field = await asleep(nursery, lambda node, app: True)
        page, problem = await visit(field, "/apps/shop/", accept="text/html,*/*"), await visit(field, "/apps/shop/")
        assert {(each.status, each.headers[b"retry-after"]) for each in (page, problem)} == {(503, b"5")}
        assert (b'http-equiv="refresh"' in page.body, problem.json["code"]) == (True, "ingress.waking")
        nursery.cancel_scope.cancel()


async def test_a_node_that_has_failed_to_wake_is_not_waited_for() -> None:
    async with trio.open_nursery() as nursery:
        field = await asleep(nursery, lambda node, app: False)
        assert (await visit(field, "/apps/shop/")).json["code"] == "ingress.no-replica"
        nursery.cancel_scope.cancel()
