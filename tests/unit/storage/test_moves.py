"""Partitions move while files are written and read: all that was kept is where it belongs afterwards."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest
import trio

from consensus.layout.table import PARTITIONS
from consensus.ledger.ledger_entries import ForPart
from consensus.log.disk import NoSpace
from mesh.errors import ConflictError, UnavailableError
from mesh.names import NodeId
from storage.chunks.chunks import ChunkCipher, name_of
from storage.maintenance import rebalance as moves_module
from storage.replication.chunk_calls import OUTDATED
from storage.replication.placement import partition_of_chunk
from storage.replication.throttle import BURST_S, Throttle
from tests.unit.mesh.nodes import soon
from tests.unit.storage.keepers import Keeper, Mesh, keepers
from tests.unit.storage.test_between_nodes import last_copies_arrived

CIPHER = ChunkCipher(b"k" * 32)
CHUNKS = {name_of(sealed): sealed for sealed in (CIPHER.encrypt(b"%d" % number).ciphertext for number in range(60))}


async def keep_all(keeper: Keeper) -> None:
    for name, encrypted in CHUNKS.items():
        await keeper.copies.replicate(name, encrypted, deadline=soon())


async def settle(made: list[Keeper], mesh: Mesh) -> None:
    """Everything goes where it belongs, and nothing is left elsewhere."""
    for keeper in made:
        while awaited := mesh.layout.awaited(keeper.id):
            assert await keeper.moves.take_over(awaited)
    assert not mesh.table.moving()
    for keeper in (*made, *made):
        assert await keeper.repair_worker.repair() == 0


def misplaced(made: list[Keeper], mesh: Mesh) -> list[bytes]:
    """Chunks that others hold than those who should."""
    return [
        name
        for name in CHUNKS
        if {keeper.id for keeper in made if keeper.holds(name)} != set(mesh.placement(made[0].id).holders(name))
    ]


async def test_a_mesh_grows_and_shrinks_and_every_piece_is_where_it_belongs(tmp_path: Path) -> None:
    async with keepers(tmp_path, 5, holding=1) as (made, mesh):
        mesh.others = mesh.others[:0]
        await keep_all(made[0])
        assert not misplaced(made, mesh)
        for holding, draining in ((2, 0), (3, 0), (5, 0), (5, 2)):
            nodes = [keeper.id for keeper in made[:holding]]
            mesh.give_to(nodes, draining=nodes[holding - draining :])
            assert mesh.table.moving()
            await settle(made, mesh)
            assert not misplaced(made, mesh), f"{holding} nodes, {draining} of them draining"
        assert not any(made[4].holds(name) for name in CHUNKS)


async def test_rationed_nodes_move_and_delete_nothing_but_serve_reads(tmp_path: Path) -> None:
    async with keepers(tmp_path, 4, holding=3) as (made, mesh):
        await keep_all(made[0])
        await last_copies_arrived(made[0])
        for keeper in made:
            keeper.copies.is_rationed = lambda node_id, me=keeper.id: node_id != me
        made[1].chunk_store.delete(lost := next(iter(CHUNKS)))
        before = [set(keeper.chunk_store.names()) for keeper in made]
        mesh.give_to([keeper.id for keeper in made], draining=[made[0].id])
        assert not await made[3].moves.take_over(mesh.layout.awaited(made[3].id))
        for keeper in made:
            await keeper.repair_worker.repair()
        assert [set(keeper.chunk_store.names()) for keeper in made] == before
        assert await made[3].copies.fetch(lost, deadline=soon()) == CHUNKS[lost]
        for keeper in made:
            keeper.copies.is_rationed = lambda node_id: False
        await settle(made, mesh)
        assert not misplaced(made, mesh)


async def test_what_is_written_while_a_partition_moves_is_there_however_the_move_ends(tmp_path: Path) -> None:
    async with keepers(tmp_path, 4, holding=3) as (made, mesh):
        nodes = [keeper.id for keeper in made]
        mesh.give_to(nodes, draining=nodes[:1])
        assert len(mesh.table.moving()) == PARTITIONS
        await keep_all(made[1])
        ended, given_up = mesh.table.finished(mesh.table.moving()), mesh.table.abandoned(mesh.table.moving())
        for name in CHUNKS:
            for table in (ended, given_up):
                holders = table.holders(partition_of_chunk(name))
                assert sum(keeper.holds(name) for keeper in made if keeper.id in holders) > len(holders) / 2


async def test_who_writes_by_an_older_table_reads_the_new_one_and_writes_again(tmp_path: Path) -> None:
    async with keepers(tmp_path, 4, holding=3) as (made, mesh):
        mesh.behind[made[0].id] = mesh.table
        mesh.give_to([keeper.id for keeper in made])
        (moving,) = [name for name in CHUNKS if mesh.placement(made[1].id).is_moving(name)][:1]
        (staying,) = [name for name in CHUNKS if not mesh.placement(made[1].id).is_moving(name)][:1]
        await made[0].copies.replicate(staying, CHUNKS[staying], deadline=soon())
        assert mesh.refreshed == 0, "a change of the members costs nobody anything who writes to what stays"
        await made[0].copies.replicate(moving, CHUNKS[moving], deadline=soon())
        assert mesh.refreshed == 1


async def test_a_write_by_an_older_table_does_not_count_if_the_newer_one_came_while_it_was_under_way(
    tmp_path: Path,
) -> None:
    """An heir may have asked for all that is here in between, and would never hear of it."""
    async with keepers(tmp_path, 4, holding=3) as (made, mesh):
        old, (writer, holder, *_) = mesh.table, made
        mesh.give_to([keeper.id for keeper in made])
        mesh.behind = {writer.id: old, holder.id: old}
        name = next(name for name in CHUNKS if mesh.placement(made[3].id).is_moving(name))
        put = holder.chunk_store.put

        def hear_of_it(chunk: bytes, encrypted: bytes) -> None:
            put(chunk, encrypted)
            del mesh.behind[holder.id]

        holder.chunk_store.put = hear_of_it  # type: ignore[method-assign]
        with pytest.raises(ConflictError) as refused:
            await writer.copies.store_on(holder.id, name, CHUNKS[name], deadline=soon())
        assert refused.value.stable_code == OUTDATED


async def test_what_is_vouched_for_while_it_is_about_to_go_stays(tmp_path: Path) -> None:
    """Somebody else may throw his copy away because of it."""
    async with keepers(tmp_path, 4) as (made, mesh):
        name, encrypted = next(iter(CHUNKS.items()))
        for keeper in made:
            keeper.chunk_store.put(name, encrypted)
        holders = mesh.placement(made[0].id).holders(name)
        stray = next(keeper for keeper in made if keeper.id not in holders)
        delete = stray.chunk_store.delete

        def vouch_first(chunk: bytes, *, generation: int | None = None) -> bool:
            stray.chunk_store.renew(chunk)
            return delete(chunk, generation=generation)

        stray.chunk_store.delete = vouch_first  # type: ignore[method-assign]
        await stray.repair_worker.repair()
        assert stray.holds(name)
        stray.chunk_store.delete = delete  # type: ignore[method-assign]
        await stray.repair_worker.repair()
        assert not stray.holds(name)


async def test_what_has_come_stays_until_the_move_has_ended(tmp_path: Path) -> None:
    """The heir holds it, is no holder yet, and all holders have it too."""
    async with keepers(tmp_path, 4, holding=3) as (made, mesh):
        mesh.others = mesh.others[:0]
        await keep_all(made[0])
        mesh.give_to([keeper.id for keeper in made])
        heir = made[3]
        coming = [name for name in CHUNKS if mesh.placement(heir.id).is_moving(name)]
        for name in coming:
            heir.chunk_store.put(name, CHUNKS[name])
        await heir.repair_worker.repair()
        assert all(heir.holds(name) for name in coming) and coming


async def test_a_partition_has_not_moved_while_too_few_holders_say_what_they_have(tmp_path: Path) -> None:
    async with keepers(tmp_path, 4, holding=3) as (made, mesh):
        await keep_all(made[0])
        mesh.give_to([keeper.id for keeper in made])
        heir = made[3]
        for keeper in made[:2]:
            keeper.node.stop()
            mesh.away.add(keeper.id)
        assert not await heir.moves.take_over(mesh.layout.awaited(heir.id))
        assert mesh.layout.awaited(heir.id)


async def test_what_is_in_the_greatest_danger_comes_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(moves_module, "REPORT_EVERY_S", 0.0)
    async with keepers(tmp_path, 5, holding=4) as (made, mesh):
        mesh.give_to([keeper.id for keeper in made])
        heir, lost = made[4], made[0]
        mesh.away.add(lost.id)
        awaited = mesh.layout.awaited(heir.id)
        in_danger = {at for at in awaited if lost.id in mesh.table.holders(at)}
        assert 0 < len(in_danger) < len(awaited) - moves_module.BATCH
        left: list[int] = []  # of those in danger, at each word of what has arrived
        say = mesh.say

        def listen(node_id: NodeId, entry: ForPart) -> None:
            say(node_id, entry)
            left.append(len(in_danger & mesh.layout.awaited(heir.id).keys()))

        mesh.say = listen  # type: ignore[method-assign]
        assert await heir.moves.take_over(awaited)
        together = moves_module.BATCH
        assert left == [max(0, len(in_danger) - together * (turn + 1)) for turn in range(len(left))]
        assert left.count(0) > 1, "the others came later"


async def test_a_piece_without_another_copy_is_given_before_those_that_have_one(tmp_path: Path) -> None:
    async with keepers(tmp_path, 3) as (made, mesh):
        giver, second, third = made
        mine = sorted(name for name in CHUNKS if mesh.placement(giver.id).holders(name)[0] == giver.id)
        for name in mine:
            giver.chunk_store.put(name, CHUNKS[name])
        for name in mine[:-1]:
            second.chunk_store.put(name, CHUNKS[name])
        seen: list[tuple[int, int, bool]] = []

        async def pay(size_bytes: int) -> None:
            seen.append(
                (
                    giver.repair_worker.missing_copies()[third.id],
                    len(third.chunk_store.has(mine)),
                    third.holds(mine[-1]),
                )
            )

        mesh.throttle.pay = pay  # type: ignore[method-assign]
        assert await giver.repair_worker.repair() == 0
        assert seen[1] == (len(mine) - 1, 1, True), "the last name has both its copies, and all others are owed"
        assert [owed for owed, _, _ in seen[2:]] == list(range(len(mine) - 1, 0, -1)), "each copy was paid for"
        assert (giver.repair_worker.missing_copies(), giver.repair_worker.left_s()) == (Counter(), 0)


async def test_who_still_finds_copies_missing_does_not_say_that_he_is_done(tmp_path: Path) -> None:
    async with keepers(tmp_path, 3) as ((giver, _, _), mesh):
        for name, encrypted in CHUNKS.items():
            giver.chunk_store.put(name, encrypted)
        told: list[float | None] = []

        async def pay(size_bytes: int) -> None:
            told.append(giver.repair_worker.left_s())

        mesh.throttle.pay = pay  # type: ignore[method-assign]
        assert await giver.repair_worker.repair() == 0
        assert set(told[2:]) == {None}, "from the second piece on"
        assert giver.repair_worker.left_s() == 0


async def test_a_move_pays_for_each_piece_and_tells_how_long_it_will_take(tmp_path: Path) -> None:
    async with keepers(tmp_path, 2, holding=1) as (made, mesh):
        mesh.others = ()
        await keep_all(made[0])
        mesh.give_to([keeper.id for keeper in made])
        moves, paid = made[1].moves, []
        assert moves.left_s() is None

        async def pay(size_bytes: int) -> None:
            paid.append((size_bytes, moves.left_s()))

        mesh.throttle.pay = pay  # type: ignore[method-assign]
        await settle(made, mesh)
        assert sum(size_bytes for size_bytes, _ in paid) == sum(map(len, CHUNKS.values()))
        assert (paid[-1][1] or 0) > moves.left_s() == 0


@pytest.mark.autojump
async def test_all_who_share_a_throttle_get_its_rate_together_and_save_up_little() -> None:
    throttle = Throttle(100)

    async def copy() -> None:
        for _ in range(10):
            await throttle.pay(50)

    for _ in range(2):
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            for _ in range(4):
                nursery.start_soon(copy)
        assert trio.current_time() - began == pytest.approx(20 - BURST_S)
        await trio.sleep(3600)


async def test_others_stand_in_for_holders_that_are_away(tmp_path: Path) -> None:
    async with keepers(tmp_path, 5) as (made, mesh):
        name, encrypted = next(iter(CHUNKS.items()))
        holders = mesh.placement(made[0].id).holders(name)
        away = [keeper for keeper in made if keeper.id in holders][:2]
        mesh.away.update(keeper.id for keeper in away)
        writer = next(keeper for keeper in made if keeper not in away)
        await writer.copies.replicate(name, encrypted, deadline=soon())
        assert sum(keeper.holds(name) for keeper in made if keeper not in away) >= 2
        await last_copies_arrived(writer)  # or a stand-in would get one after its repairs
        mesh.away.clear()
        for keeper in (*made, *made):
            assert await keeper.repair_worker.repair() == 0
        assert {keeper.id for keeper in made if keeper.holds(name)} == set(holders)


@pytest.mark.parametrize("is_known", [False, True])
async def test_one_of_three_may_die_whatever_the_table_knows_of_the_third(tmp_path: Path, is_known: bool) -> None:
    """Both holders would be needed, and for one of them nobody else is left: two copies are two copies."""
    async with keepers(tmp_path, 3, holding=2) as (made, mesh):
        if is_known:
            mesh.give_to([keeper.id for keeper in made])
        lost = next(keeper for keeper in made if keeper.id in mesh.table.holders(0))
        lost.node.stop()
        mesh.away.add(lost.id)
        writer = next(keeper for keeper in made if keeper is not lost)
        name, encrypted = next(iter(CHUNKS.items()))
        await writer.copies.replicate(name, encrypted, deadline=soon())
        assert [keeper.holds(name) for keeper in made] == [keeper is not lost for keeper in made]


async def test_who_joined_a_moment_ago_has_a_copy_before_the_table_knows_it(tmp_path: Path) -> None:
    """An acknowledged write outlives any one node as soon as there are two."""
    async with keepers(tmp_path, 2, holding=1) as (made, _):
        await keep_all(made[0])
        assert all(keeper.holds(name) for name in CHUNKS for keeper in made)


async def test_a_reader_with_an_older_table_finds_what_has_moved(tmp_path: Path) -> None:
    async with keepers(tmp_path, 5, holding=3) as (made, mesh):
        mesh.others = mesh.others[:0]
        await keep_all(made[0])
        await last_copies_arrived(made[0])  # or one would replace what is deleted below
        reader, nodes = made[0], [keeper.id for keeper in made]
        mesh.behind[reader.id] = mesh.table
        mesh.give_to(nodes, draining=nodes[:2])
        mesh.layout.table = mesh.table.finished(mesh.table.moving())
        name, encrypted = next(iter(CHUNKS.items()))
        newcomer = made[3]
        for keeper in made:
            keeper.chunk_store.delete(name)
        newcomer.chunk_store.put(name, encrypted)
        assert await reader.copies.fetch(name, deadline=soon()) == encrypted
        newcomer.chunk_store.delete(name)
        with pytest.raises(UnavailableError):
            await reader.copies.fetch(name, deadline=soon())


async def test_a_full_disk_ends_no_move_and_no_node(tmp_path: Path) -> None:
    async with keepers(tmp_path, 3, holding=2) as (made, mesh):
        mesh.others = mesh.others[:0]
        await made[0].copies.replicate(*next(iter(CHUNKS.items())), deadline=soon())
        heir = made[2]
        mesh.give_to([keeper.id for keeper in made])

        def refuse(name: bytes, encrypted: bytes) -> None:
            raise NoSpace("the disk is full")

        heir.chunk_store.put = refuse  # type: ignore[method-assign]
        assert not await heir.moves.take_over(mesh.layout.awaited(heir.id))
        assert len(mesh.layout.awaited(heir.id)) == 1, "the one that is not empty"
        assert len(mesh.table.moving()) == 1
