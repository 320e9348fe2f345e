"""The limit on unauthenticated connections: which are admitted, and which are evicted."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import cycle, islice

import pytest
import trio
from trio.testing import MockClock

from mesh.names import NodeId
from mesh.security.handshake_limits import (
    FAILED_S,
    SLOTS_PER_SECOND,
    HandshakeLimits,
    HandshakeSlot,
    Progress,
    Reputation,
    UnauthenticatedBudget,
)

pytestmark = pytest.mark.autojump

LIMITS = HandshakeLimits()
MEMBER = NodeId("m" * 26)
MANY = [f"10.0.{number >> 8}.{number & 255}" for number in range(1000)]


def placed(budget: UnauthenticatedBudget, address: str) -> HandshakeSlot:
    place = budget.acquire(address)
    assert place is not None
    return place


def flood(budget: UnauthenticatedBudget, addresses: Iterable[str]) -> int:
    """A thousand within a second, each of which goes as far as a stranger can; returns how many got a place."""
    count, clock = 0, trio.lowlevel.current_clock()
    assert isinstance(clock, MockClock)
    for address in islice(cycle(addresses), 1000):
        if (place := budget.acquire(address)) is not None:
            place.progress = Progress.SECURED
            count += 1
        assert budget.statistics().now <= LIMITS.total_max
        clock.jump(0.001)
    return count


async def test_an_address_has_only_so_many_places_but_for_the_loopback() -> None:
    budget = UnauthenticatedBudget(LIMITS)
    places = [placed(budget, "192.0.2.1") for _ in range(8)]
    assert budget.acquire("192.0.2.1") is None
    assert all(budget.acquire(address) for address in ("::1", "::ffff:127.0.0.1") * 9)
    budget.release(places[0])
    assert budget.acquire("192.0.2.1")
    assert budget.statistics().by_limit == (("limit.handshakes-an-address", 1),)


async def test_an_ipv6_host_counts_once_however_many_addresses_it_speaks_from() -> None:
    budget = UnauthenticatedBudget(LIMITS)
    assert [bool(budget.acquire(f"2001:db8:1:2::{number:x}")) for number in range(9)] == [True] * 8 + [False]
    assert budget.acquire("2001:db8:1:3::1")


async def test_of_equals_the_oldest_of_those_that_have_come_least_far_gives_way() -> None:
    budget = UnauthenticatedBudget(HandshakeLimits(total_max=3))
    places = [placed(budget, "::1") for _ in range(3)]
    places[0].progress = Progress.DATA_RECEIVED
    placed(budget, "::1")
    assert [place.scope.cancel_called for place in places] == [False, True, False]
    budget.release(places[1])
    assert (budget.statistics().now, budget.statistics().by_limit) == (3, (("limit.handshakes", 1),))


@pytest.mark.parametrize("addresses", [["127.0.0.1"], MANY[:8], MANY[:200]], ids=len)
async def test_a_joiner_from_far_away_keeps_its_place_in_a_flood(addresses: list[str]) -> None:
    budget = UnauthenticatedBudget(LIMITS)
    for _ in range(2):
        flood(budget, addresses)
    joiner = placed(budget, "192.0.2.1")
    joiner.progress = Progress.DATA_RECEIVED  # its hello comes with the connection, however far away it is
    flood(budget, addresses)
    assert not joiner.scope.cancel_called


async def test_joiners_behind_one_address_do_not_give_way_to_silent_sockets() -> None:
    budget = UnauthenticatedBudget(LIMITS)
    joiners = [placed(budget, "192.0.2.1") for _ in range(2)]
    for joiner in joiners:
        joiner.progress = Progress.SECURED
    await trio.sleep(1)
    for address in MANY[: LIMITS.total_max]:
        placed(budget, address)
    assert not any(joiner.scope.cancel_called for joiner in joiners)


async def test_a_stranger_is_refused_while_members_have_all_places() -> None:
    budget = UnauthenticatedBudget(HandshakeLimits(total_max=1))
    members = placed(budget, "::1")
    assert budget.acquire("192.0.2.1") is None
    assert not members.scope.cancel_called


async def test_those_who_failed_get_few_handshakes_until_that_is_forgotten() -> None:
    budget = UnauthenticatedBudget(LIMITS)
    for address in MANY[:50]:
        budget.release(placed(budget, address))
    assert flood(budget, MANY[:50]) <= LIMITS.total_max + SLOTS_PER_SECOND[Reputation.FAILED] + 1
    await trio.sleep(FAILED_S)
    assert flood(budget, MANY[:50]) > LIMITS.total_max + SLOTS_PER_SECOND[Reputation.FAILED] + 1


async def test_ever_new_addresses_take_no_place_of_a_member_until_it_is_removed() -> None:
    budget = UnauthenticatedBudget(LIMITS)
    budget.expect(MEMBER, ["[2001:db8::1]:6700"])
    budget.authenticated(placed(budget, "192.0.2.1"), MEMBER)
    flood(budget, MANY)
    places = [placed(budget, address) for address in ("2001:db8::2", "192.0.2.1", MEMBER) * 8]
    flood(budget, (address.replace("10.0", "10.1") for address in MANY))
    assert not any(place.scope.cancel_called for place in places)
    budget.keep_only(lambda member: False)
    flood(budget, (address.replace("10.0", "10.2") for address in MANY))
    assert all(place.scope.cancel_called for place in places)


async def test_who_proves_nothing_in_time_is_counted() -> None:
    budget = UnauthenticatedBudget(LIMITS)
    began, place = trio.current_time(), placed(budget, "192.0.2.1")
    with place.scope:
        await trio.sleep_forever()
    budget.release(place)
    assert trio.current_time() - began == LIMITS.time_s
    assert budget.statistics().by_limit == (("limit.handshake-time", 1),)
