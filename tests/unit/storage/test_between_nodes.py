"""Files between real nodes: kept by two before it is said, read from whoever is left, and made whole again."""

from __future__ import annotations

import os
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing

from consensus.layout.table import COPIES
from mesh.errors import DiskError, UnavailableError
from mesh.job import Jobs
from mesh.rpc.failures import leaves_of
from storage.chunks.chunk_store import PACKED
from storage.chunks.chunks import CHUNK_BYTES, ChunkCipher, name_of
from storage.index import content as content_module
from storage.index.content import unpack_refs
from storage.maintenance import scrub as scrub_module
from storage.maintenance.scrub import Scrub
from storage.objects import objects as objects_module
from storage.replication import latency
from storage.replication import replicator as copies_module
from storage.replication.placement import WRITE_QUORUM
from tests.unit.mesh.nodes import soon
from tests.unit.storage.keepers import Keeper, Mesh, keepers

CIPHER = ChunkCipher(b"k" * 32)


async def stream(content: bytes, piece: int = 70_000) -> AsyncIterator[bytes]:
    for start in range(0, len(content), piece):
        yield content[start : start + piece]


def collector(into: bytearray) -> Callable[[bytes], Awaitable[None]]:
    async def emit(piece: bytes) -> None:
        into.extend(piece)
        await trio.lowlevel.checkpoint()

    return emit


def stray_of(made: list[Keeper], name: bytes, mesh: Mesh) -> Keeper:
    """Who is not to hold this chunk."""
    return next(keeper for keeper in made if keeper.id not in mesh.placement(keeper.id).holders(name))


async def last_copies_arrived(writer: Keeper) -> None:
    """A write returns with two copies. The third one, which may be the writer's own, is still on its way then."""
    with trio.fail_after(60):
        await trio.testing.wait_all_tasks_blocked()
        while writer.copies.late_bytes:
            await trio.testing.wait_all_tasks_blocked(0.01)


async def test_an_object_comes_back_through_a_node_that_holds_none_of_it(tmp_path: Path) -> None:
    content = os.urandom(5 * CHUNK_BYTES // 2)
    async with keepers(tmp_path, 5) as (made, _):
        written = await made[0].objects.write(stream(content), CIPHER)
        refs = unpack_refs(written.content.refs)
        assert written.content.size_bytes == len(content)
        assert [ref.size_bytes for ref in refs] == [CHUNK_BYTES, CHUNK_BYTES, CHUNK_BYTES // 2]
        assert all(sum(keeper.holds(ref.name) for keeper in made) >= WRITE_QUORUM for ref in refs)
        for keeper in made:
            found = bytearray()
            await keeper.objects.read(written.content, CIPHER, collector(found))
            assert found == content
            found.clear()
            first, end = CHUNK_BYTES - 1, CHUNK_BYTES + 1
            await keeper.objects.read(written.content, CIPHER, collector(found), first=first, end=end)
            assert found == content[first:end]


async def test_a_large_object_is_listed_in_chunks_of_their_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With lists of three instead of thousands, so that a few MiB are as deep as petabytes."""
    for module in (objects_module, content_module):
        monkeypatch.setattr(module, "LIST_REFS", 3)
        monkeypatch.setattr(module, "INLINE_REFS_MAX", 2)
    content = os.urandom(1000) * (11 * CHUNK_BYTES // 1000)
    async with keepers(tmp_path, 3) as (made, _):
        written = await made[0].objects.write(stream(content, CHUNK_BYTES), CIPHER)
        assert written.content.depth == 2
        found = bytearray()
        await made[1].objects.read(written.content, CIPHER, collector(found))
        assert found == content
        found.clear()
        first, end = 4 * CHUNK_BYTES + 7, 7 * CHUNK_BYTES + 9
        await made[2].objects.read(written.content, CIPHER, collector(found), first=first, end=end)
        assert found == content[first:end]
        every = [ref.name async for ref in made[0].objects.refs_of(written.content, CIPHER)]
        assert len(every) == 11 + 4 + 2
        await last_copies_arrived(made[0])
        assert all(made[0].holds(name) for name in every)


async def test_a_dead_holder_costs_nothing_and_its_copies_are_made_anew(tmp_path: Path) -> None:
    content = os.urandom(3 * CHUNK_BYTES)
    async with keepers(tmp_path, 4) as (made, mesh):
        written = await made[0].objects.write(stream(content), CIPHER)
        names = [ref.name for ref in unpack_refs(written.content.refs)]
        await last_copies_arrived(made[0])
        victim = next(keeper for keeper in made[1:] if any(keeper.holds(name) for name in names))
        victim.node.stop()
        mesh.away.add(victim.node.id)
        rest = [keeper for keeper in made if keeper is not victim]
        found = bytearray()
        await rest[1].objects.read(written.content, CIPHER, collector(found))
        assert found == content
        mesh.give_to([keeper.id for keeper in rest])
        for keeper in rest:
            assert await keeper.moves.take_over(mesh.layout.awaited(keeper.id))
        assert all(sum(keeper.holds(name) for keeper in rest) == COPIES for name in names)


async def test_a_copy_leaves_where_it_does_not_belong_once_the_others_have_it(tmp_path: Path) -> None:
    async with keepers(tmp_path, 4) as (made, mesh):
        encrypted = CIPHER.encrypt(b"content").ciphertext
        name = name_of(encrypted)
        stray = stray_of(made, name, mesh)
        stray.chunk_store.put(name, encrypted)
        assert await stray.repair_worker.repair() == 0
        assert [keeper.holds(name) for keeper in made] == [True] * 4, "it gave them what they lacked"
        assert await stray.repair_worker.repair() == 0
        assert [keeper.holds(name) for keeper in made] == [keeper is not stray for keeper in made]


async def test_what_only_one_node_took_is_not_said_to_be_safe(tmp_path: Path) -> None:
    async with keepers(tmp_path, 3) as (made, mesh):
        for keeper in made[1:]:
            keeper.node.stop()
            mesh.away.add(keeper.node.id)
        encrypted = CIPHER.encrypt(b"content").ciphertext
        with pytest.raises(UnavailableError, match="only 1 of 2 nodes"):
            # Its own disk has to make it.
            await made[0].copies.replicate(name_of(encrypted), encrypted, deadline=soon(3))


async def test_one_slow_node_does_not_fill_the_memory_of_all(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copies_module, "LATE_BYTES_MAX", 50_000)
    async with keepers(tmp_path, 3) as (made, _):
        slow, begun, rest = made[2], 0, threading.Event()

        def put(name: bytes, encrypted: bytes) -> None:
            nonlocal begun
            begun += 1
            rest.wait(20)

        slow.chunk_store.put = put  # type: ignore[method-assign]
        try:
            for _ in range(40):
                encrypted = CIPHER.encrypt(os.urandom(4000)).ciphertext
                await made[0].copies.replicate(name_of(encrypted), encrypted, deadline=soon())
            await trio.testing.wait_all_tasks_blocked()
            assert begun == 1
            assert 0 < made[0].copies.late_bytes <= copies_module.LATE_BYTES_MAX
        finally:
            rest.set()


async def test_the_last_copy_is_made_when_a_chunk_is_safe(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(latency, "HEDGE_S_MIN", 1000.0)
    async with keepers(tmp_path, 3) as (made, _):
        held: list[int] = []
        for keeper in made:

            def put(
                name: bytes, encrypted: bytes, put: Callable[[bytes, bytes], None] = keeper.chunk_store.put
            ) -> None:
                held.append(sum(each.holds(name) for each in made))
                put(name, encrypted)

            keeper.chunk_store.put = put  # type: ignore[method-assign]
        for _ in range(5):
            encrypted = CIPHER.encrypt(os.urandom(4000)).ciphertext
            await made[0].copies.replicate(name_of(encrypted), encrypted, deadline=soon())
            await last_copies_arrived(made[0])
        assert held[2::3] == [WRITE_QUORUM] * 5


async def test_who_has_not_answered_is_not_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with keepers(tmp_path, 3) as (made, _):
        rest = threading.Event()

        def put(name: bytes, encrypted: bytes) -> None:
            rest.wait(20)

        made[2].chunk_store.put = put  # type: ignore[method-assign]
        try:
            for _ in range(5):
                encrypted = CIPHER.encrypt(os.urandom(4000)).ciphertext
                await made[0].copies.replicate(name_of(encrypted), encrypted, deadline=soon())
                monkeypatch.setattr(latency, "HEDGE_S_MIN", 1000.0)  # the first may have gone there
        finally:
            rest.set()


async def test_a_disk_that_failed_ends_the_node(tmp_path: Path) -> None:
    """What it holds is in doubt until it is read anew; those who ask are told, and go elsewhere."""

    def fail(name: bytes, encrypted: bytes) -> None:
        raise DiskError("cannot write")

    encrypted = CIPHER.encrypt(b"content").ciphertext
    with pytest.raises(BaseExceptionGroup) as ended:
        async with keepers(tmp_path, 3) as (made, _):
            made[2].chunk_store.put = fail  # type: ignore[method-assign]
            await made[0].copies.replicate(name_of(encrypted), encrypted, deadline=soon())
            assert all(keeper.holds(name_of(encrypted)) for keeper in made[:2])
            await trio.sleep_until(soon())
    assert all(isinstance(leaf, DiskError) for leaf in leaves_of(ended.value))


async def test_a_rotten_copy_is_never_served(tmp_path: Path) -> None:
    content = b"what was written"
    async with keepers(tmp_path, 3) as (made, _):
        written = await made[0].objects.write(stream(content), CIPHER)
        (ref,) = unpack_refs(written.content.refs)
        await last_copies_arrived(made[0])
        encrypted = made[0].chunk_store.get(ref.name)
        for path in (tmp_path / "chunks0" / PACKED).iterdir():
            path.write_bytes(path.read_bytes().replace(encrypted, encrypted[:-1] + bytes((encrypted[-1] ^ 1,))))
        found = bytearray()
        await made[0].objects.read(written.content, CIPHER, collector(found))
        assert found == content
        assert made[0].chunk_store.statistics().damaged == 1
        await last_copies_arrived(made[0])
        assert made[0].chunk_store.get(ref.name) == encrypted, "what was fetched is kept in place of the damaged copy"


async def test_who_comes_back_after_long_throws_nothing_away(tmp_path: Path) -> None:
    """For a moment it is no holder yet, all others have what it has, and one of them may be the next to die."""
    async with keepers(tmp_path, 4, holding=3) as (made, _):
        encrypted = CIPHER.encrypt(b"content").ciphertext
        name = name_of(encrypted)
        for keeper in made:
            keeper.chunk_store.put(name, encrypted)
        assert await made[3].repair_worker.repair() == 0
        assert made[3].holds(name)


async def test_where_there_are_too_few_holders_no_copy_is_one_too_many(tmp_path: Path) -> None:
    async with keepers(tmp_path, 3, holding=2) as (made, mesh):
        encrypted = CIPHER.encrypt(b"content").ciphertext
        name = name_of(encrypted)
        for keeper in made:
            keeper.chunk_store.put(name, encrypted)
        mesh.layout.table = replace(mesh.table, nodes=tuple(sorted(keeper.id for keeper in made)))
        stray = stray_of(made, name, mesh)
        assert await stray.repair_worker.repair() == 0
        assert stray.holds(name)


async def test_a_copy_stays_where_it_does_not_belong_while_another_is_only_said_to_be_there(tmp_path: Path) -> None:
    async with keepers(tmp_path, 4) as (made, mesh):
        encrypted = CIPHER.encrypt(b"content").ciphertext
        name = name_of(encrypted)
        for keeper in made:
            keeper.chunk_store.put(name, encrypted)
        stray = stray_of(made, name, mesh)
        number = next(number for number, keeper in enumerate(made) if keeper is not stray)
        for path in (tmp_path / f"chunks{number}" / PACKED).iterdir():
            path.unlink()
        assert made[number].holds(name), "as far as it knows"
        await stray.repair_worker.repair()
        assert stray.holds(name)
        for keeper in (*made, *made):
            await keeper.repair_worker.repair()
        assert [keeper.holds(name) for keeper in made] == [keeper is not stray for keeper in made]
        held = next(keeper for keeper in made if keeper is not stray and keeper is not made[number])
        assert held.chunk_store.has([name])[name] > 0, (
            "it counts as new: who was about to throw it away begins to wait anew"
        )


async def test_who_takes_no_copy_is_not_sent_all_of_them(tmp_path: Path) -> None:
    """Each try costs a whole chunk, and there may be a million."""
    async with keepers(tmp_path, 3) as (made, _):
        full, tries = made[2], 0

        def refuse(name: bytes, encrypted: bytes) -> None:
            nonlocal tries
            tries += 1
            raise UnavailableError("it is shutting down")

        full.chunk_store.put = refuse  # type: ignore[method-assign]
        for number in range(5):
            encrypted = CIPHER.encrypt(bytes([number])).ciphertext
            made[0].chunk_store.put(name_of(encrypted), encrypted)
            made[1].chunk_store.put(name_of(encrypted), encrypted)
        assert await made[0].repair_worker.repair() + await made[1].repair_worker.repair() == 5
        assert tries <= 2, "one by each who gives"
        assert made[0].repair_worker.missing_copies() + made[1].repair_worker.missing_copies() == {full.id: 5}
        assert None in (made[0].repair_worker.left_s(), made[1].repair_worker.left_s()), (
            "nobody knows when it will take them"
        )


@pytest.mark.parametrize("others_have_it", [True, False])
async def test_what_has_rotten_unread_is_replaced_by_anothers_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, others_have_it: bool
) -> None:
    monkeypatch.setattr(scrub_module, "EVERY_S", -60)  # all is due
    told: list[str] = []
    async with keepers(tmp_path, 3) as (made, _):
        written = await made[0].objects.write(stream(os.urandom(2 * CHUNK_BYTES)), CIPHER)
        names = [ref.name for ref in unpack_refs(written.content.refs)]
        await last_copies_arrived(made[0])  # or one would replace what is spoilt or deleted below
        for keeper in made:  # the third copy may not be durable yet
            keeper.chunk_store.put(names[0], await made[0].copies.fetch(names[0], deadline=soon()))
        (rotten,) = (tmp_path / "chunks0").rglob(f"{names[0].hex()}*")
        stored = rotten.read_bytes()
        rotten.write_bytes(bytes([stored[0] ^ 1]) + stored[1:])
        if not others_have_it:
            for keeper in made[1:]:
                keeper.chunk_store.delete(names[0])
        scrub = Scrub(made[0].chunk_store, made[0].copies, Jobs(), lambda kind, text: told.append(kind))
        assert await scrub.round() == 1
        assert told == ["files.mended" if others_have_it else "files.damaged"]
        assert made[0].holds(names[0]) == others_have_it
        assert await scrub.round() == 0
