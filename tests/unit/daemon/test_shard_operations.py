"""The overview, `pin`, `forget` and the check before a removal, on the model of `tests.sim.shard_world`."""

from __future__ import annotations

from copy import deepcopy
from functools import cache
from math import inf
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import msgpack
import pytest
import trio

from daemon.sql.shards import adopting, operations
from daemon.sql.shards.cluster import Cluster
from daemon.sql.shards.operations import Forgotten, forget, overview, pin
from daemon.sql.shards.service import Shards
from mesh.errors import MissingError, RefusedError, UnreachableError
from query.shards.keys import named_shard
from query.shards.messages import ExtraPoll, Poll, Sizes
from query.shards.placing.facts import Facts
from query.shards.transitions import Adopt, MapEntry
from tests.sim.shard_world import World

EU = named_shard("eu")


class Mesh(Cluster):
    """The real `Cluster` on doubles of the store, the transport and the other services."""

    def __init__(self, world: World) -> None:
        self.world = world
        self._calls = Mock(ask=self._answer)
        self.services = Mock(ledger=AsyncMock(), shards=Mock(between_entries=AsyncMock(return_value=self)))

    async def facts(self, *, with_marks: bool = False) -> Facts:
        return self.world.facts()

    async def _answer(self, name: str, request: object, deadline: float) -> object:
        holder = self.world.holders[name]
        if not holder.answers:
            raise UnreachableError("no route")
        if isinstance(request, ExtraPoll):
            holder.copies |= {shard: holder.older.pop(shard) for shard in request.accepted if shard in holder.older}
        if isinstance(request, Poll):
            return holder.report()
        sizes = [[shard, len(rows), 10 * len(rows)] for shard, rows in holder.copies.items() if rows]
        return Sizes(msgpack.packb(sizes), msgpack.packb([]))

    def member(self, name: str) -> Any:
        if name not in self.world.holders:
            raise MissingError(f"no node is named {name}")
        return SimpleNamespace(node_id=name, name=name)


@cache
def settled() -> World:
    world = World(1, 3)
    world.add("pg:far")
    world.write([1, 1, EU])
    world.settle()
    return world


@pytest.fixture
def mesh(monkeypatch: pytest.MonkeyPatch) -> Mesh:
    made = Mesh(deepcopy(settled()))

    async def propose(services: object, entry: MapEntry, deadline: float) -> None:
        assert made.world.apply(entry)

    monkeypatch.setattr(operations, "propose_change", propose)
    monkeypatch.setattr(adopting, "propose_change", propose)
    monkeypatch.setattr(operations, "find_member", lambda services, name: made.member(name))
    return made


async def test_the_overview_shows_sizes_and_which_holders_answer(mesh: Mesh) -> None:
    silent = mesh.world.valid(1)[0]
    mesh.world.holders[silent].is_mute = True
    found = await overview(mesh.services.shards)
    assert found is not None and sum(one.shards for one in found.holders) == 3 * len(found.shards)
    assert [(one.name, one.detail, one.rows) for one in found.holders if one.state != "ok"] == [
        (silent, "no route", None)
    ]
    assert (found.shards[1].state, found.shards[1].rows, found.shards[1].bytes) == ("degraded", 2, 20)
    assert {one.name: one.rows for one in found.shards if one.name} == {"eu": 1, "us": 0}
    assert all(one.state == "ok" for one in found.shards if silent not in one.holders)


async def test_a_pin_takes_only_holders_that_can_store_shards(mesh: Mesh) -> None:
    mesh.world.change("n3", is_eligible=False)
    for shard, holder, error in (
        ("asia", "n1", MissingError),
        ("eu", "n9", MissingError),
        ("eu", "pg:near", MissingError),
        ("eu", "n3", RefusedError),
    ):
        with pytest.raises(error):
            await pin(mesh.services, mesh.services.shards, shard, [holder], deadline=inf)
    assert mesh.world.map.pinned() == {}
    assert await pin(mesh.services, mesh.services.shards, "eu", ["n1", "far", "pg:far"], deadline=inf) == (
        "n1",
        "pg:far",
    )
    assert mesh.world.map.pinned() == {EU: ("n1", "pg:far")}
    assert (
        await pin(mesh.services, mesh.services.shards, "eu", [], deadline=inf) == () and mesh.world.map.pinned() == {}
    )


async def test_only_a_shard_without_a_copy_is_forgotten_and_its_only_holder_is_not_removed(mesh: Mesh) -> None:
    world = mesh.world
    assert await mesh.check_removal(mesh.member("n1")) == {"n2", "n3"}
    await pin(mesh.services, mesh.services.shards, "eu", ["n1"], deadline=inf)
    world.settle()
    with pytest.raises(RefusedError, match="too few copies") as refused:
        await mesh.check_removal(mesh.member("n1"))
    assert refused.value.stable_code == "member.shards" and "pin shard eu" in refused.value.hint
    with pytest.raises(RefusedError, match="cannot forget shard eu"):
        await forget(mesh.services, mesh.services.shards, ["eu"], deadline=inf)
    with pytest.raises(MissingError):
        await forget(mesh.services, mesh.services.shards, ["1024"], deadline=inf)
    del world.holders["n1"], world.rows[EU]
    with pytest.raises(RefusedError, match="cannot forget shard 1"):
        await forget(mesh.services, mesh.services.shards, ["eu", "1"], deadline=inf)
    assert world.map.place(EU).floor
    assert await forget(mesh.services, mesh.services.shards, None, deadline=inf) == Forgotten((EU,), ())
    assert not world.map.place(EU).floor


async def test_forget_continues_from_an_older_extra_copy_and_recovery_names_what_is_lost(mesh: Mesh) -> None:
    world = mesh.world
    laptop = world.add("laptop")
    world.set_role("laptop", is_part_time=True)
    await pin(mesh.services, mesh.services.shards, "eu", ["n1"], deadline=inf)
    world.settle()
    with pytest.raises(RefusedError, match="cannot make n1 part-time"):
        await mesh.check_part_time(mesh.member("n1"))
    found = await overview(mesh.services.shards)
    assert found is not None and [(one.name, one.state, one.shards) for one in found.extras] == [
        ("laptop", "current", 1025)
    ]
    assert await adopting.preview_recovery(mesh, ["laptop", "n1"]) == ""
    laptop.older[1] = laptop.extra.pop(1)
    for name in ("n1", "n2", "n3", "pg:far"):
        world.holders[name].is_mute = True
    assert "no reachable node has a copy of SQL shards eu:" in await adopting.preview_recovery(mesh, ["laptop"])
    world.rows.clear()
    assert await forget(mesh.services, mesh.services.shards, ["1", "eu"], deadline=inf) == Forgotten((EU,), (1,))
    assert world.valid(1) == ["laptop"] and not world.map.place(EU).floor


def with_only_a_laptop(mesh: Mesh) -> Any:
    world = mesh.world
    laptop = world.add("laptop")
    world.set_role("laptop", is_part_time=True)
    world.change("pg:far", is_detaching=True)
    world.settle()
    for name in ("n1", "n2", "n3"):
        world.holders[name].is_mute = True
    return laptop


@pytest.mark.autojump
@pytest.mark.parametrize("stale_reads", [0, 3])
async def test_recovery_reports_no_loss_if_the_leader_adopts_the_copies_during_its_poll(
    mesh: Mesh, stale_reads: int
) -> None:
    world, laptop = mesh.world, with_only_a_laptop(mesh)
    before = [world.facts()] * (1 + stale_reads)  # this node may apply the leader's entry later than the laptop

    async def facts() -> Facts:
        return before.pop() if before else world.facts()

    assert world.apply(Adopt(world.map.version, "laptop", tuple(sorted(laptop.extra)), laptop.report().as_of, False))
    world._work("laptop", laptop)
    assert not laptop.extra and set(laptop.report().complete) >= set(range(1024))
    mesh.facts = facts
    assert await adopting.finish_recovery(mesh.services, mesh, ["laptop"], trio.current_time() + 15) == ("", "")


@pytest.mark.autojump
async def test_recovery_reports_no_loss_if_a_busy_survivor_misses_a_poll(mesh: Mesh) -> None:
    laptop = with_only_a_laptop(mesh)
    laptop.is_mute = True

    async def answer_later() -> None:
        await trio.sleep(1)
        laptop.is_mute = False

    async with trio.open_nursery() as nursery:
        nursery.start_soon(answer_later)
        assert await adopting.preview_recovery(mesh, ["laptop"]) == ""


def test_shard_numbers_are_listed_as_a_bounded_number_of_ranges() -> None:
    assert adopting.listed([9, 0, 1, 2, 7, 10]) == "0-2, 7, 9-10"
    assert adopting.listed(range(0, 100, 2)).endswith(", 38 and 30 more")


@pytest.mark.autojump
async def test_a_nodes_shards_are_counted_after_the_entry_that_is_being_applied(mesh, monkeypatch):
    mesh.world.change("n1", is_part_time=True, is_eligible=False)
    monkeypatch.setattr(Cluster, "_read", lambda self, with_marks: mesh.world.facts())
    monkeypatch.setattr(Cluster, "_nodes", lambda self: {})
    store = MagicMock(applied=1, required_entry=0, in_transaction=True)

    async def finish_entry():
        await trio.sleep(1)
        store.in_transaction = False

    async with trio.open_nursery() as nursery:
        nursery.start_soon(finish_entry)
        left = await Shards(Mock(), store, Mock()).left_on(mesh.member("n1"))
    assert left == len(mesh.world.map.assigned("n1")) > 0
