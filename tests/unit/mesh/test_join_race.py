"""Joining over several routes, on a simulated clock. Each route's behaviour is a double."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from math import inf

import pytest
import trio

from mesh.errors import FreecloudError, InviteRefused, NoQuorumError, UnreachableError
from mesh.peers.join_race import STAGGER_S, JoinRace, SendRequest
from mesh.security.invite import InvitePin, Route
from mesh.transports.dial import URL_DIAL_S, GatewayNotReadyError

pytestmark = pytest.mark.autojump

URL, PRIVATE, LOOPBACK = "wss://gateway.example", "192.168.1.10:6700", "127.0.0.1:6700"
NOT_READY = GatewayNotReadyError("cannot connect", why="the edge responded with 503", hint="check the node")
OTHER_NODE = InviteRefused("it is not the node named in the invite token", code="invite.foreign")


@dataclass
class Place:
    connect_s: float = 0.01
    failure: FreecloudError | None = None
    fails_until: float = inf
    answer_s: float = 0.01
    answer: bytes | FreecloudError = b"welcome"


class Network:
    def __init__(self, places: dict[str, Place]) -> None:
        self.places = places
        self.asked: list[str] = []
        self.progress: list[str] = []
        self.open = 0

    async def join(self) -> bytes:
        pins = {address: InvitePin(address.encode(), b"", (address,)) for address in self.places}
        routes = [Route(pin, address) for address, pin in pins.items()]
        try:
            return await JoinRace(routes, self._connect, request_s=13, progress=self.progress.append).run(
                URL_DIAL_S + 15
            )
        finally:
            assert self.open == 0

    @asynccontextmanager
    async def _connect(self, route: Route) -> AsyncIterator[SendRequest]:
        place = self.places[route.address]

        async def ask() -> bytes:
            self.asked.append(route.address)
            await trio.sleep(place.answer_s)
            if isinstance(place.answer, FreecloudError):
                raise place.answer
            return place.answer

        await trio.sleep(place.connect_s)
        if place.failure is not None and trio.current_time() < place.fails_until:
            raise place.failure
        self.open += 1
        try:
            yield ask
        finally:
            self.open -= 1


async def test_silent_addresses_and_another_node_on_loopback_do_not_delay_the_url() -> None:
    network = Network({PRIVATE: Place(connect_s=inf), LOOPBACK: Place(failure=OTHER_NODE), URL: Place()})
    assert await network.join() == b"welcome"
    assert trio.current_time() < 2 * STAGGER_S
    assert (network.asked, network.progress) == ([URL], [])


async def test_only_one_member_is_asked_while_it_may_still_answer() -> None:
    network = Network({PRIVATE: Place(connect_s=1, answer_s=5), URL: Place(connect_s=1)})
    assert await network.join() == b"welcome"
    assert network.asked == [PRIVATE]


async def test_a_route_that_had_to_wait_is_used_when_the_first_member_has_no_quorum() -> None:
    undecided = Place(connect_s=1, answer_s=8, answer=NoQuorumError("no leader"))
    network = Network({PRIVATE: undecided, URL: Place(connect_s=1)})
    assert await network.join() == b"welcome"
    assert network.asked == [PRIVATE, URL]


async def test_a_refusal_ends_the_join_at_once() -> None:
    network = Network({URL: Place(connect_s=inf), PRIVATE: Place(answer=InviteRefused("used up"))})
    with pytest.raises(InviteRefused, match="used up"):
        await network.join()
    assert trio.current_time() < 1


@pytest.mark.parametrize(
    ("host", "cause"),
    [(Place(connect_s=110), "its host may be starting"), (Place(failure=NOT_READY, fails_until=110), NOT_READY.why)],
)
async def test_a_slow_host_is_waited_for_with_progress(host: Place, cause: str) -> None:
    network = Network({LOOPBACK: Place(failure=OTHER_NODE), URL: host})
    assert await network.join() == b"welcome"
    assert len(network.progress) == 11
    assert network.progress[1] == f"waiting for https://gateway.example (13 of 120 s): {cause}"


async def test_the_gateways_failure_is_reported_and_not_the_private_addresses() -> None:
    refused = Place(failure=UnreachableError("connection refused"))
    network = Network({LOOPBACK: Place(failure=OTHER_NODE), PRIVATE: refused, URL: Place(failure=NOT_READY)})
    with pytest.raises(UnreachableError) as failed:
        await network.join()
    assert failed.value is NOT_READY
    assert URL_DIAL_S - 5 < trio.current_time() <= URL_DIAL_S


async def test_a_mesh_without_a_quorum_is_reported_without_waiting_for_the_gateway() -> None:
    network = Network({PRIVATE: Place(answer=NoQuorumError("no leader")), URL: Place(failure=NOT_READY)})
    with pytest.raises(NoQuorumError):
        await network.join()
    assert trio.current_time() < 5
