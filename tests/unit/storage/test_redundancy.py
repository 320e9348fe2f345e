"""Once a second trusted node has joined, a new object or bucket is acknowledged only when two nodes have it."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio
import trio.testing

from consensus.layout.state import Arrived, Offer, SetLayout, for_layout
from consensus.ledger.ledger_entries import ChangeMember, RemoveMember
from consensus.ledger.records import MemberStatus, Out
from mesh.errors import OutcomeUnknown, UnavailableError
from mesh.names import NodeId
from storage.chunks.chunks import CHUNK_BYTES, ChunkCipher, name_of
from storage.index.content import unpack_refs
from storage.index.index_entries import MakeBucket
from storage.objects.incoming import Upload
from storage.replication import redundancy as redundancy_module
from storage.replication.placement import ChunkPlacement, handoff_candidates_in, reserves_in
from storage.replication.redundancy import Redundancy
from tests.unit.consensus.test_leader_duties import ledger
from tests.unit.consensus.test_ledger import soon
from tests.unit.consensus.test_ledger_state import member
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.keepers import keepers
from tests.unit.storage.test_index_model import put
from tests.unit.storage.test_indexes import SLOT, Filer, filers
from tests.unit.storage.test_placement import NAME, table

CIPHER = ChunkCipher(b"k" * 32)


@asynccontextmanager
async def voter_and_observer(folder: Path, down: set[NodeId]) -> AsyncIterator[tuple[Filer, Filer]]:
    """Start two nodes, of which the second is drained, with a bucket. Gossip reports the nodes in `down` as down."""
    async with filers(folder, 2, voters=1) as (_, (one, two)):
        no_vote = replace(ChangeMember(two.member.node.id, *[None] * 8), draining=True)
        await one.member.ledger.propose(no_vote, deadline=soon())
        for filer in (one, two):
            node, own = filer.member.node, filer.member.ledger
            await own.propose(for_layout(Offer(1, True)), deadline=soon())
            filer.indexes.redundancy = Redundancy(node.id, own, node.peers, is_alive=lambda each: each not in down)
        await one.change(MakeBucket("photos", "1"))
        yield one, two


async def test_a_group_with_one_voter_waits_until_the_other_node_has_the_entry(tmp_path: Path) -> None:
    async with voter_and_observer(tmp_path, set()) as (one, two):
        assert two.files.bucket("photos").objects == 0
        for count, writer in enumerate((one, two, one), 1):
            await writer.change(put(f"key{count}", "1"))
            assert [filer.files.bucket("photos").objects for filer in (one, two)] == [count, count]
        assert len(one.groups.hosted[SLOT].group.configuration.voters) == 1


async def test_an_upload_is_refused_while_the_second_node_is_down_and_works_once_it_is_removed(tmp_path: Path) -> None:
    down: set[NodeId] = set()
    async with voter_and_observer(tmp_path, down) as (one, two):
        down.add(two.member.node.id)
        with pytest.raises(UnavailableError, match="cannot store a second copy") as refused:
            await one.change(put("refused", "1"))
        name = one.member.ledger.state.members[two.member.node.id].name
        assert f"`freecloud nodes replace {name}`" in refused.value.hint
        assert one.files.warnings()[0].startswith("uploads are refused")
        await one.member.ledger.propose(RemoveMember(two.member.node.id, "a test"), deadline=soon())
        await one.change(put("alone", "1"))
        assert await one.keys() == ["alone"]


async def test_an_entry_that_no_second_node_confirms_is_not_acknowledged(tmp_path: Path) -> None:
    async with voter_and_observer(tmp_path, set()) as (one, two):
        two.member.node.stop()
        with pytest.raises(OutcomeUnknown, match="one node only"):
            await one.indexes.change("photos", put("a", "1"), deadline=soon(3))  # the commit has to make it


async def test_a_node_that_never_becomes_a_voter_delays_one_upload_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(redundancy_module, "JOIN_S", 0.3)
    async with filers(tmp_path, 2, voters=1) as (_, (one, _)):
        node, own = one.member.node, one.member.ledger
        redundancy = Redundancy(node.id, own, node.peers, is_alive=lambda each: True)
        with trio.testing.assert_checkpoints():
            assert not await redundancy.prepare(own)
        with trio.testing.assert_no_checkpoints():
            assert not await redundancy.prepare(own)


async def test_status_warns_while_the_layout_has_one_holder(tmp_path: Path) -> None:
    async with voter_and_observer(tmp_path, set()) as (one, two):
        first = table(one.member.node.id)
        await one.member.ledger.propose(for_layout(SetLayout(first)), deadline=soon())
        assert one.files.warnings() == [], "there are no files yet"
        await one.change(put("a", "1"))
        assert "only one copy" in one.files.warnings()[0]
        moving = table(one.member.node.id, two.member.node.id, previous=first)
        await one.member.ledger.propose(for_layout(SetLayout(moving)), deadline=soon())
        assert "only one copy" in one.files.warnings()[0]
        await two.member.ledger.propose(for_layout(Arrived(tuple(moving.moving().items()))), deadline=soon())
        assert one.files.warnings() == []


@pytest.mark.parametrize(
    ("changes", "is_out", "copies"),
    [
        ({"seen_alive": False}, False, 2),
        ({}, True, 2),
        ({"status": MemberStatus.DRAINING}, False, 2),
        ({"status": MemberStatus.DRAINING}, True, 2),
        ({"status": MemberStatus.REMOVED}, False, 1),
        ({"trusted": False}, False, 1),
    ],
    ids=["joining", "down", "draining", "stopped on purpose", "removed", "untrusted"],
)
def test_which_second_node_makes_a_chunk_need_two_copies(changes: dict[str, Any], is_out: bool, copies: int) -> None:
    second = replace(member(2), **changes)
    state = ledger(second)
    if is_out:
        state._facts.outs[second.node_id] = Mock(Out)
    placement = ChunkPlacement(table(member(1).node_id), handoff_candidates_in(state), reserves=reserves_in(state))
    assert placement.quorum_size(NAME) == copies
    assert placement.handoff_nodes(NAME) == (second.node_id,) * (copies - 1)


async def test_a_chunk_waits_for_a_node_that_is_still_starting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with keepers(tmp_path, 2, holding=1) as ((one, two), mesh):
        joining = ChunkPlacement(mesh.table, mesh.others[:1], reserves=mesh.others[1:], has_newcomers=True)
        monkeypatch.setattr(mesh, "placement", lambda node_id: joining)
        monkeypatch.setattr(two.copies, "_check_copy", Mock(side_effect=[UnavailableError("starting")] * 2 + [None]))
        encrypted = CIPHER.encrypt(b"content").ciphertext
        await one.copies.replicate(name_of(encrypted), encrypted, deadline=soon())
        assert two.holds(name_of(encrypted))


async def test_an_upload_that_spans_a_join_copies_its_first_chunks_too(tmp_path: Path) -> None:
    async with keepers(tmp_path, 2, holding=1) as ((one, two), mesh):
        both, mesh.others = mesh.others, mesh.others[:1]
        files, _, _ = fake_files(tmp_path, one.objects)
        await files.make_bucket("photos", deadline=soon())
        files.indexes.redundancy = AsyncMock(copies_needed=lambda: len(mesh.others))

        async def pieces() -> AsyncIterator[bytes]:
            for _ in range(3):
                yield os.urandom(CHUNK_BYTES)
            with trio.fail_at(soon()):
                while not one.chunk_store.statistics().stored_bytes:  # noqa: ASYNC110 (the store has no event)
                    await trio.sleep(0.01)
            mesh.others = both
            yield b"end"

        stored = await files.put("photos", "a", pieces(), Upload("", size_bytes=3 * CHUNK_BYTES + 3), change_s=10)
        assert [two.holds(ref.name) for ref in unpack_refs(stored.content.refs)] == [True] * 4


async def test_a_full_node_with_an_old_layout_refuses_a_chunk_without_catching_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with keepers(tmp_path, 2) as ((one, full), mesh):
        mesh.behind[full.id] = None
        monkeypatch.setattr(full.copies, "_check_copy", Mock(side_effect=UnavailableError("the disk is full")))
        encrypted = CIPHER.encrypt(b"content").ciphertext
        with pytest.raises(UnavailableError, match="the disk is full"):
            await one.copies.store_on(full.id, name_of(encrypted), encrypted, deadline=soon())
        assert mesh.refreshed == 0, "it cannot apply the newer layout, so the sender would wait for its deadline"
