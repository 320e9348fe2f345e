"""Large JSON bodies take their token's places, and keep a pace while others wait for one."""

from __future__ import annotations

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from daemon.api.body import json_of
from daemon.api.large_bodies import SMALL_BYTES_MAX, WAITING_A_PLACE, LargeBodies
from daemon.api.operations import Call
from daemon.config.limits import NodeLimits
from daemon.web.auth import OWNER, Principal
from daemon.web.validation import schema
from mesh.errors import ExhaustedError

pytestmark = pytest.mark.autojump

LIMITS = NodeLimits()
PLACES = LIMITS.api_bodies_per_token
ONE, ANOTHER = (Principal(name, frozenset(), name) for name in ("one", "another"))
PIECE = b" " * SMALL_BYTES_MAX


class Senders:
    """Bodies of blanks around an empty object."""

    def __init__(self) -> None:
        self.bodies = LargeBodies(LIMITS)
        self.read_bytes = 0

    async def send(self, who: Principal, pieces: int, *, announced: bool = False, stalls: bool = False) -> None:
        async def stream() -> AsyncIterator[bytes]:
            for piece in (b"{}" + PIECE[2:], *[PIECE] * (pieces - 1)):
                await trio.lowlevel.checkpoint()
                self.read_bytes += len(piece)
                yield piece
            if stalls:
                await trio.sleep_forever()

        headers = {"content-length": f"{pieces * len(PIECE):05000}"} if announced else {}
        services = SimpleNamespace(config=SimpleNamespace(limits=LIMITS))
        request = cast(Any, SimpleNamespace(stream=stream, headers=headers, scope={}))
        call = Call(cast(Any, services), who, request, self.bodies, cast(Any, None))
        assert await json_of(call, schema(())) == {}

    async def stall(self, nursery: trio.Nursery, count: int, *, announced: bool = False) -> None:
        for _ in range(count):
            nursery.start_soon(lambda: self.send(ONE, 15, announced=announced, stalls=True))
            await trio.sleep(0.1)

    async def seconds_for(self, count: int, who: Principal, pieces: int) -> float:
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            for _ in range(count):
                nursery.start_soon(self.send, who, pieces)
        return trio.current_time() - began


@pytest.mark.parametrize(("announced", "pieces_of_others"), [(True, 0), (False, 2)])
async def test_no_more_are_read_than_a_token_has_places(announced: bool, pieces_of_others: int) -> None:
    senders = Senders()
    async with trio.open_nursery() as nursery:
        await senders.stall(nursery, 200, announced=announced)
        assert senders.read_bytes == (PLACES * 15 + (200 - PLACES) * pieces_of_others) * len(PIECE)
        nursery.cancel_scope.cancel()


async def test_who_stalls_holds_up_the_large_bodies_of_its_token_alone_and_not_for_ever() -> None:
    senders = Senders()
    async with trio.open_nursery() as nursery:
        await senders.stall(nursery, PLACES)
        for who, pieces in ((ONE, 1), (ANOTHER, 16), (OWNER, 16)):
            assert await senders.seconds_for(1, who, pieces) == 0
        began = trio.current_time()
        with pytest.raises(ExhaustedError) as told:
            await senders.send(ONE, 2)
        assert told.value.stable_code == "limit.bodies"
        assert trio.current_time() - began == pytest.approx(LIMITS.http_body_idle_s)
        nursery.cancel_scope.cancel()
    await wait_all_tasks_blocked()
    assert await senders.seconds_for(PLACES, ONE, 16) == 0


async def test_only_so_many_wait() -> None:
    senders = Senders()
    async with trio.open_nursery() as nursery:
        await senders.stall(nursery, PLACES + PLACES * WAITING_A_PLACE, announced=True)
        with trio.fail_after(0.001), pytest.raises(ExhaustedError, match="too many large requests"):
            await senders.send(ONE, 2)
        nursery.cancel_scope.cancel()


async def test_a_place_is_free_again_after_a_refusal_while_others_keep_theirs() -> None:
    senders = Senders()
    async with trio.open_nursery() as nursery:
        await senders.stall(nursery, PLACES - 1)
        for _ in range(3):
            with pytest.raises(ExhaustedError, match="too large"):
                await senders.send(ONE, 17)
        nursery.cancel_scope.cancel()


@pytest.mark.nightly
async def test_only_a_crowd_of_large_bodies_is_paced() -> None:
    senders = Senders()
    assert await senders.seconds_for(PLACES, ONE, 16) == await senders.seconds_for(200, OWNER, 16) == 0
    assert not any(senders.bodies.reached().values())
    assert await senders.seconds_for(200, ONE, 16) == pytest.approx(200 / LIMITS.api_bodies_mib_per_second, rel=0.15)
    assert senders.bodies.reached()["api_bodies_mib_a_second"] > 0
