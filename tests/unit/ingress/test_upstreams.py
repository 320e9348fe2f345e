"""Connections at rest: used again while they are fresh, closed when their time or their replica is over."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from mesh.errors import UnreachableError
from mesh.http.relay import RelayLimits
from scheduler.ingress.routes import Target
from scheduler.ingress.upstreams import (
    IDLE_LOCAL_MAX,
    IDLE_S,
    IDLE_TUNNELS_MAX,
    IDLE_TUNNELS_MIN,
    TUNNELS_MAX,
    UpstreamPool,
)
from tests.unit.ingress.replicas import target_of

ONE, TWO = target_of("web-1"), target_of("web-2")


class Memory:
    """Streams in memory; keeps the far ends."""

    def __init__(self, *, local: bool = True) -> None:
        self.local = local
        self.far_ends: list[trio.StapledStream] = []

    def is_local(self, target: object) -> bool:
        return self.local

    def open_now(self, target: object, reactor: object) -> None:
        return None

    async def open(self, target: object, *, deadline: float) -> trio.StapledStream:
        near, far = trio.testing.memory_stream_pair()
        self.far_ends.append(far)
        return near


async def closed(stream: trio.StapledStream) -> bool:
    with trio.move_on_after(0.001):
        return await stream.receive_some(1) == b""
    return False


@pytest.mark.autojump
async def test_a_rested_connection_is_closed_when_its_time_is_over() -> None:
    memory = Memory()
    pool = UpstreamPool(memory, RelayLimits(), idle_s=15)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pool.expire)
        await pool.put_back(ONE, await pool.open(ONE, deadline=1))
        await trio.sleep(14)
        assert not await closed(memory.far_ends[0])
        await trio.sleep(2)
        assert await closed(memory.far_ends[0])
        assert pool.take(ONE) is None
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_connections_to_a_replica_that_is_gone_rest_no_longer() -> None:
    memory = Memory()
    pool = UpstreamPool(memory, RelayLimits())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pool.expire)
        for target in (ONE, TWO):
            await pool.put_back(target, await pool.open(target, deadline=1))
        pool.drop_others([TWO])
        await trio.testing.wait_all_tasks_blocked()
        assert [await closed(far) for far in memory.far_ends] == [True, False]
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
@pytest.mark.parametrize(("local", "limit"), [(True, IDLE_LOCAL_MAX), (False, IDLE_TUNNELS_MAX)])
async def test_only_so_many_rest(local: bool, limit: int) -> None:
    memory = Memory(local=local)
    pool = UpstreamPool(memory, RelayLimits())
    upstreams = [await pool.open(ONE, deadline=1) for _ in range(limit + 1)]
    for upstream in upstreams:
        await pool.put_back(ONE, upstream)
    assert [await closed(far) for far in memory.far_ends] == [False] * limit + [True]


@pytest.mark.autojump
async def test_the_freshest_is_taken_and_the_unusable_is_closed() -> None:
    memory = Memory()
    pool = UpstreamPool(memory, RelayLimits())
    first, second, third = [await pool.open(ONE, deadline=1) for _ in range(3)]
    third.reusable = False
    for upstream in (first, second, third):
        await pool.put_back(ONE, upstream)
    assert await closed(memory.far_ends[2])
    assert [pool.take(ONE), pool.take(ONE), pool.take(ONE)] == [second, first, None]


async def test_an_app_that_takes_tunnels_leaves_as_many_to_the_others() -> None:
    pool = UpstreamPool(Memory(local=False), RelayLimits())
    neighbour = target_of("other-1", app="other", node=ONE.node)
    taken = []
    while pool.has_room(ONE):
        taken.append(await pool.open(ONE, deadline=1))
    assert len(taken) == TUNNELS_MAX // 2
    assert pool.has_room(neighbour) and pool.has_room(TWO)
    for upstream in taken[:2]:
        await upstream.aclose()
    assert pool.has_room(ONE)


@pytest.mark.autojump
async def test_the_replicas_of_a_node_share_its_idle_tunnels() -> None:
    pool = UpstreamPool(Memory(local=False), RelayLimits())
    neighbour = target_of("other-1", app="other", node=ONE.node)

    async def kept(target: Target) -> int:
        return sum([pool.keep(0, target, await pool.open(target, deadline=1)) for _ in range(IDLE_TUNNELS_MAX + 1)])

    counts = [await kept(each) for each in (ONE, neighbour, TWO)]
    assert counts == [IDLE_TUNNELS_MAX, IDLE_TUNNELS_MIN, IDLE_TUNNELS_MAX]
    assert all(pool.take(ONE) for _ in range(10))
    assert await kept(neighbour) == 10 - IDLE_TUNNELS_MIN
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pool.expire)
        await trio.sleep(IDLE_S + 1)
        nursery.cancel_scope.cancel()
    assert await kept(neighbour) == IDLE_TUNNELS_MAX


@pytest.mark.autojump
@pytest.mark.parametrize("app", ["web", "other"])
async def test_idle_tunnels_are_closed_to_make_room(app: str) -> None:
    memory = Memory(local=False)
    pool, idle = UpstreamPool(memory, RelayLimits()), target_of("idle-1", app=app, node=ONE.node)
    for upstream in [await pool.open(idle, deadline=1) for _ in range(IDLE_TUNNELS_MAX)]:
        await pool.put_back(idle, upstream)
    busy = 0
    while pool.has_room(ONE):
        await pool.open(ONE, deadline=1)
        busy += 1
    assert busy == TUNNELS_MAX // 2
    assert [await closed(far) for far in memory.far_ends] == [True] * IDLE_TUNNELS_MAX + [False] * busy


async def test_a_tunnel_that_could_not_be_opened_takes_no_room() -> None:
    class Unreachable(Memory):
        async def open(self, target: object, *, deadline: float) -> trio.StapledStream:
            raise UnreachableError("it is gone")

    pool = UpstreamPool(Unreachable(local=False), RelayLimits())
    for _ in range(TUNNELS_MAX):
        with pytest.raises(UnreachableError):
            await pool.open(ONE, deadline=1)
    assert pool.has_room(ONE)
