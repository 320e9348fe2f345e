"""Copies on untrusted nodes are stored, audited and deleted, and are found when all other copies are lost."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
import trio

from mesh.errors import RefusedError, UnavailableError
from mesh.job import Jobs
from mesh.names import NodeId
from storage.chunks.chunks import ChunkCipher, name_of
from storage.chunks.lazy_store import LazyChunkStore
from storage.maintenance.untrusted_copies import FAILURES_MAX, UntrustedCopies
from storage.replication.chunk_calls import FETCH, ChunkContent, FetchChunk
from storage.replication.placement import ChunkPlacement
from storage.replication.rendezvous import Holder
from storage.replication.untrusted_calls import UNTRUSTED_FETCH, ProveChunk, proof_of
from storage.replication.untrusted_store import UntrustedStore
from tests.unit.mesh.nodes import Node, make_nodes, running, soon
from tests.unit.storage.chunk_stores import chunk_store_at
from tests.unit.storage.keepers import Keeper, keepers

SEALED = [ChunkCipher(b"k" * 32).encrypt(random.Random(number).randbytes(5000)).ciphertext for number in range(8)]
NAMES = [name_of(sealed) for sealed in SEALED]


@dataclass
class Scene:
    """A trusted node that holds everything, and guests; the tests say what is needed."""

    keeper: Keeper
    copies: UntrustedCopies
    untrusted: list[Node]
    shelves: list[LazyChunkStore]
    placement: ChunkPlacement
    needed: set[bytes] = field(default_factory=lambda: set(NAMES))
    notes: list[str] = field(default_factory=list)
    distrusted: list[NodeId] = field(default_factory=list)

    def held(self) -> list[bytes]:
        return sorted(name for chunk_store in self.shelves for name in chunk_store.has(NAMES))


@asynccontextmanager
async def scene(folder: Path, count: int = 1, *, is_full: bool = False) -> AsyncIterator[Scene]:
    async with keepers(folder / "trusted", 1) as ([keeper], mesh):
        untrusted = make_nodes(folder / "guests", count)
        shelves = []
        for number, untrusted_node in enumerate(untrusted):
            (folder / f"{number}").mkdir()
            shelves.append(chunk_store_at(folder / f"{number}"))
            UntrustedStore(shelves[-1], untrusted_node.server, refuse if is_full else lambda: None)
        async with running(untrusted):
            for untrusted_node in untrusted:
                untrusted_node.knows(keeper.node.member())
                keeper.node.peers.set_addresses(untrusted_node.id, (untrusted_node.address,))
            keeper.node.knows(
                keeper.node.member(), *(untrusted_node.member(trusted=False) for untrusted_node in untrusted)
            )
            placement = ChunkPlacement(
                mesh.table, mesh.others, tuple(Holder(untrusted_node.id, "") for untrusted_node in untrusted)
            )
            made: Scene

            async def needed() -> set[bytes]:
                await trio.lowlevel.checkpoint()
                return made.needed

            async def distrust(untrusted_node: NodeId) -> None:
                await trio.lowlevel.checkpoint()
                made.distrusted.append(untrusted_node)

            repair_worker: Any = SimpleNamespace(needed=needed, was_unreferenced=lambda name: name not in made.needed)
            copies = UntrustedCopies(
                keeper.id,
                keeper.chunk_store,
                keeper.node.peers,
                repair_worker,
                placement=lambda: placement,
                is_alive=lambda node_id: True,
                distrust=distrust,
                every_s=600.0,
                wait=trio.sleep_until,
                jobs=Jobs(),
                note=lambda kind, text: made.notes.append(kind),
                rng=random.Random(1),
            )
            made = Scene(keeper, copies, untrusted, shelves, placement)
            for name, encrypted in zip(NAMES, SEALED, strict=True):
                keeper.chunk_store.put(name, encrypted)
            yield made


def refuse() -> None:
    raise UnavailableError("the disk is full")


async def test_each_chunk_has_one_copy_more_and_its_proofs_are_right(tmp_path: Path) -> None:
    async with scene(tmp_path, 3) as made:
        assert await made.copies.round()
        assert (made.held(), made.copies.held) == (sorted(NAMES), len(NAMES))
        assert len([chunk_store for chunk_store in made.shelves if chunk_store.has(NAMES)]) > 1
        await made.copies.round()
        assert (made.held(), made.copies.held, made.notes) == (sorted(NAMES), len(NAMES), [])


async def test_what_no_file_needs_is_not_given_and_goes_and_so_does_what_another_guest_is_to_have(
    tmp_path: Path,
) -> None:
    async with scene(tmp_path, 2) as made:
        made.needed.remove(NAMES[0])
        await made.copies.round()
        assert made.held() == sorted(NAMES[1:])
        made.needed.remove(NAMES[1])
        for chunk_store in made.shelves:
            chunk_store.put(NAMES[2], SEALED[2])
        await made.copies.clean()
        assert made.held() == sorted(NAMES[2:])


async def test_the_last_copy_stays_with_a_guest_that_is_not_to_have_it(tmp_path: Path) -> None:
    async with scene(tmp_path, 2) as made:
        for chunk_store in made.shelves:
            chunk_store.put(NAMES[0], SEALED[0])
        made.keeper.chunk_store.delete(NAMES[0])
        await made.copies.clean()
        assert made.held() == [NAMES[0]] * 2


async def test_a_guest_that_is_full_takes_nothing_and_is_no_liar(tmp_path: Path) -> None:
    async with scene(tmp_path, is_full=True) as made:
        assert not await made.copies.round()
        assert (made.held(), made.notes, made.distrusted) == ([], [], [])


async def test_what_a_guest_has_lost_it_is_given_anew(tmp_path: Path) -> None:
    async with scene(tmp_path) as made:
        await made.copies.round()
        for name in NAMES[:3]:
            made.shelves[0].delete(name)
        await made.copies.round()
        assert (made.held(), made.distrusted) == (sorted(NAMES), [])


@pytest.mark.parametrize("is_put_anew", [False, True], ids=["a long upload", "deleted and uploaded again and again"])
async def test_a_guest_is_no_liar_for_what_it_was_told_to_throw_away(tmp_path: Path, is_put_anew: bool) -> None:
    async with scene(tmp_path) as made:
        made.copies._repair_worker.was_unreferenced = lambda name: False  # type: ignore[method-assign]  # no sweep has seen it
        for _ in range(2 * FAILURES_MAX):
            await made.copies.round()
            assert made.held() == sorted(NAMES)
            made.needed.clear()
            await made.copies.clean()
            assert made.held() == []
            for name, encrypted in zip(NAMES, SEALED, strict=True) if is_put_anew else ():
                made.keeper.chunk_store.put(name, encrypted)
                made.needed.add(name)
        assert made.distrusted == []


async def test_one_loss_counts_once_however_often_the_guest_then_refuses(tmp_path: Path) -> None:
    async with scene(tmp_path) as made:
        await made.copies.round()
        for name in NAMES:
            made.shelves[0].delete(name)
        for room in (4, 2, 1, 0, 0, 0):
            with room_for(room, made.shelves[0]):
                assert not await made.copies.round()
        assert made.distrusted == []


@contextmanager
def room_for(count: int, chunk_store: LazyChunkStore) -> Iterator[None]:
    """It takes so many more, and refuses the next."""
    put, left = chunk_store.put, iter(range(count))
    with patch.object(chunk_store, "put", lambda *told: refuse() if next(left, None) is None else put(*told)):
        yield


@pytest.mark.parametrize("trick", ["refuses the last one", "is silent in between", "says that it has them"])
async def test_no_trick_has_a_guest_fed_for_ever_that_keeps_nothing(tmp_path: Path, trick: str) -> None:
    async with scene(tmp_path) as made:
        (chunk_store,) = made.shelves
        if trick == "says that it has them":
            chunk_store.has = lambda names: dict.fromkeys(names, 0)  # type: ignore[method-assign]
        for _ in range(FAILURES_MAX + 1):
            assert made.distrusted == []
            if trick == "is silent in between":
                with patch.object(chunk_store, "has", lambda names: refuse()):
                    await made.copies.round()
            with room_for(len(NAMES) - (trick == "refuses the last one"), chunk_store):
                await made.copies.round()
            for name in NAMES:
                chunk_store.delete(name)
        assert made.distrusted == [made.untrusted[0].id]
        await made.copies.round()
        assert len(made.distrusted) == 1, "who is let in again has a new chance"


async def test_a_mesh_that_cannot_be_told_of_a_liar_now_is_told_in_the_next_round(tmp_path: Path) -> None:
    async def no_quorum(untrusted_node: NodeId) -> None:
        raise UnavailableError("no leader")

    async with scene(tmp_path) as made:
        made.shelves[0].put = lambda *told: None  # type: ignore[method-assign]
        with patch.object(made.copies, "_distrust", no_quorum):
            for _ in range(FAILURES_MAX + 1):
                await made.copies.round()
        await made.copies.round()
        assert (made.distrusted, made.notes) == ([made.untrusted[0].id], ["guest.lied", "guest.failed", "guest.lied"])


@pytest.mark.parametrize("silent", [0, 1])
async def test_a_guest_that_does_not_answer_keeps_no_other_from_being_cleaned(tmp_path: Path, silent: int) -> None:
    async with scene(tmp_path, 2) as made:
        for chunk_store in made.shelves:
            chunk_store.put(NAMES[0], SEALED[0])
        made.needed.clear()
        with patch.object(made.shelves[silent], "names", lambda after: refuse()):
            await made.copies.clean()
        assert made.held() == NAMES[:1]


def nothing_but_the_hash(encrypted: bytes, asked: ProveChunk) -> bytes:
    return proof_of(asked.name, asked)


def the_first_half(encrypted: bytes, asked: ProveChunk) -> bytes:
    return proof_of(encrypted[: len(encrypted) // 2], asked)


@pytest.mark.parametrize("answer", [nothing_but_the_hash, the_first_half])
async def test_a_guest_that_claims_what_it_has_not_is_found_in_one_round(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: Callable[[bytes, ProveChunk], bytes]
) -> None:
    async with scene(tmp_path) as made:
        await made.copies.round()
        asked: list[bytes] = []

        def lie(encrypted: bytes, question: ProveChunk) -> bytes:
            asked.append(question.nonce)
            return answer(encrypted, question)

        monkeypatch.setattr("storage.replication.untrusted_store.proof_of", lie)
        await made.copies.round()
        assert made.distrusted == [made.untrusted[0].id]
        assert (made.notes, made.copies.held) == (["guest.lied"], 0)
        assert len(set(asked)) == len(asked) >= FAILURES_MAX


async def test_a_guest_that_takes_all_and_keeps_nothing_is_not_fed_for_ever(tmp_path: Path) -> None:
    async with scene(tmp_path) as made:
        for _ in range(FAILURES_MAX + 1):
            assert made.distrusted == []
            await made.copies.round()
            for name in NAMES:
                made.shelves[0].delete(name)
        assert (made.distrusted, made.notes) == ([made.untrusted[0].id], ["guest.lied"])


async def test_when_all_others_are_lost_a_guest_has_it_and_nobody_believes_it_unchecked(tmp_path: Path) -> None:
    async with scene(tmp_path) as made:
        await made.copies.round()
        keeper, (untrusted_node,) = made.keeper, made.untrusted
        keeper.copies._placement = lambda: made.placement
        keeper.chunk_store.delete(NAMES[0])
        assert await keeper.copies.fetch(NAMES[0], deadline=soon()) == SEALED[0]
        with pytest.raises(RefusedError, match="untrusted node"):
            await keeper.node.peers.call(untrusted_node.id, FETCH, FetchChunk(NAMES[0]), deadline=soon())

        async def lie(caller: object, asked: FetchChunk) -> ChunkContent:
            await trio.lowlevel.checkpoint()
            return ChunkContent(SEALED[2])

        untrusted_node.server._methods[UNTRUSTED_FETCH.name] = (UNTRUSTED_FETCH, lie)
        keeper.chunk_store.delete(NAMES[1])
        with pytest.raises(UnavailableError):
            await keeper.copies.fetch(NAMES[1], deadline=soon())
