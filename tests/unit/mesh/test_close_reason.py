"""A peer sends a close reason to removed nodes and to the second of two running boots, and to no other node."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing

from mesh.errors import FreecloudError, ProtocolError, UpgradeNeeded
from mesh.link.clones import older_wins
from mesh.link.close_reason import CLOSE_REASONS, CloseReason, Reason, close_reason_frame, read_close_reason
from mesh.names import NodeId
from mesh.peers import handshake
from tests.unit.mesh.methods import ECHO, Text
from tests.unit.mesh.nodes import Node, make_nodes, running, soon, wait_linked, wait_unlinked
from tests.unit.mesh.test_peers import echo


async def told(node: Node, *words: tuple[NodeId, Reason]) -> None:
    with trio.fail_after(20):
        while not set(words) <= set(node.close_reasons):
            await trio.testing.wait_all_tasks_blocked(0.001)


async def call(caller: Node, callee: Node) -> Text:
    return await caller.peers.call(callee.id, ECHO, Text("x"), deadline=soon())


async def test_a_removed_node_is_told_on_its_links_and_whenever_it_dials(tmp_path: Path) -> None:
    first, second = make_nodes(tmp_path, 2)
    first.server.register(ECHO, echo)
    async with running([first, second]):
        await call(second, first)
        await wait_linked(first, second)
        first.knows(first.member(), removed=[second.identity.certificate])
        await wait_unlinked(second, first)
        await told(second, (first.id, Reason.REMOVED))
        second.close_reasons.clear()
        with trio.fail_after(20):
            while not second.close_reasons:
                with pytest.raises(FreecloudError):  # some of them before the next dial is due
                    await call(second, first)
                await trio.testing.wait_all_tasks_blocked(0.01)
        assert second.close_reasons == [(first.id, Reason.REMOVED)]
        assert first.strangers == 0, "a removed member is no sign that the ledger here lags"
        assert first.peers.linked() == frozenset()


async def test_a_stranger_is_told_nothing(tmp_path: Path) -> None:
    first, second = make_nodes(tmp_path, 2)
    async with running([first, second]):
        first.knows(first.member())
        with pytest.raises(FreecloudError):
            await call(second, first)
        assert not second.close_reasons


async def start_clone(nursery: trio.Nursery, original: Node, *others: Node) -> Node:
    clone = Node(original.identity, boot_counter=original.boot_counter + 1)
    await clone.start(nursery)
    clone.knows(clone.member(), *(other.member() for other in others))
    for other in others:
        clone.peers.set_addresses(other.id, (other.address,))
    return clone


@pytest.mark.parametrize("named", ["original", "twin", "neither"])
async def test_of_two_live_starts_the_one_that_the_ledger_names_keeps_its_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, named: str
) -> None:
    monkeypatch.setattr(handshake, "LIVENESS_PING_S", 20.0)  # or a stall of a second makes the original count as gone
    first, original = make_nodes(tmp_path, 2)
    first.server.register(ECHO, echo)
    async with running([first, original]) as nursery:
        await call(original, first)
        await wait_linked(first, original)
        clone = await start_clone(nursery, original, first)
        nonce = {"original": original.boot_nonce, "twin": clone.boot_nonce, "neither": b""}[named]
        first.knows(first.member(), replace(original.member(), boot_nonce=nonce))
        stays = {"original": original, "twin": clone}.get(named) or min(original, clone, key=lambda one: one.boot_nonce)
        goes = clone if stays is original else original
        with suppress(FreecloudError):
            await call(clone, first)
        await told(goes, (first.id, Reason.CLONED if named == "neither" else Reason.REPLACED))
        with trio.fail_after(20):
            while (hello := first.peers.hello_of(original.id)) is None or hello.boot_nonce != stays.boot_nonce:
                await trio.testing.wait_all_tasks_blocked(0.001)
        assert not stays.close_reasons
        clone.stop()


async def test_a_start_whose_older_one_does_not_answer_is_no_twin(tmp_path: Path) -> None:
    first, original = make_nodes(tmp_path, 2)
    first.server.register(ECHO, echo)
    async with running([first, original]) as nursery:
        await call(original, first)
        await wait_linked(first, original)
        first.knows(first.member(), replace(original.member(), boot_nonce=original.boot_nonce))
        link = first.peers._links.get(original.id)
        assert link is not None
        link._pings = Deaf()  # what is asked never leaves: so it is with a process that was stopped
        clone = await start_clone(nursery, original, first)
        assert (await call(clone, first)).text.endswith("x")
        assert not clone.close_reasons
        clone.stop()


class Deaf(list[bytes]):
    def append(self, unary_request: bytes) -> None:
        pass


def test_every_peer_chooses_the_same_of_two_that_the_ledger_does_not_name(tmp_path: Path) -> None:
    one, other = make_nodes(tmp_path, 2)
    assert older_wins(one.hello(), other.hello(), b"") is not older_wins(other.hello(), one.hello(), b"")


def test_a_last_word_of_a_later_version_or_of_an_enemy_is_no_crash() -> None:
    close_reason = CloseReason(Reason.CLONED, 3, 7)
    assert read_close_reason(close_reason_frame(close_reason)[8:]) == close_reason
    with pytest.raises(ProtocolError):
        read_close_reason(CLOSE_REASONS.encode(close_reason).replace(b"twin", b"what"))
    with pytest.raises(UpgradeNeeded):
        read_close_reason(CLOSE_REASONS.encode(close_reason).replace(b"link.last-word", b"link.last-wore"))
