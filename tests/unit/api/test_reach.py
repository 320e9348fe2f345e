"""`nodes reach`: a node that has moved is found where a person says, and a slip of theirs loses nothing."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from consensus.ledger.records import Member
from daemon.api.cluster.nodes import _is_reachable, _probe_address
from daemon.api.services import Services
from daemon.cluster.discovery.address_book import AddressBook
from gossip.messages import StreamAnswer, StreamProbe
from gossip.stream_probe import STREAM_PROBE
from mesh.errors import UnreachableError
from mesh.names import NodeId
from mesh.rpc.server import Caller
from tests.unit.consensus.test_ledger_state import member
from tests.unit.mesh.nodes import Node, make_nodes, running, soon

NOBODY = "127.0.0.1:1"
PROBE = StreamProbe(0)


async def answer(caller: Caller, request: StreamProbe) -> StreamAnswer:
    return StreamAnswer(request.sequence, 1)


def services_of(node: Node, other: Member, gossiped: dict[NodeId, tuple[str, ...]]) -> Services:
    def publish(node_id: NodeId, addresses: tuple[str, ...]) -> None:
        gossiped[node_id] = addresses
        node.peers.set_addresses(node_id, addresses)

    book = AddressBook(publish)
    book.set_recorded(other.node_id, other.addresses)
    ledger = SimpleNamespace(state=SimpleNamespace(members={other.node_id: other}))
    services = SimpleNamespace(identity=node.identity, peers=node.peers, address_book=book, ledger=ledger)
    return cast(Services, cast(Any, services))


def as_member(node: Node) -> Member:
    return replace(member(1), node_id=node.id, addresses=(node.address,))


async def test_who_answers_already_is_left_where_it_is_and_a_wrong_address_is_forgotten(tmp_path: Path) -> None:
    here, there = make_nodes(tmp_path, 2)
    there.server.register(STREAM_PROBE, answer)
    gossiped: dict[NodeId, tuple[str, ...]] = {}
    async with running([here, there]):
        other = as_member(there)
        services = services_of(here, other, gossiped)
        assert not await _is_reachable(services, other)
        with pytest.raises(UnreachableError, match=f"{other.name} cannot be reached") as told:
            await _probe_address(services, other, NOBODY)
        assert there.id not in str(told.value), "a person knows it by its name"
        assert gossiped == {there.id: (there.address,)}
        await here.peers.call(there.id, STREAM_PROBE, PROBE, deadline=soon())
        assert await _is_reachable(services, other)


async def test_a_node_that_has_moved_is_found_where_a_person_says(tmp_path: Path) -> None:
    here, there = make_nodes(tmp_path, 2)
    there.server.register(STREAM_PROBE, answer)
    async with running([here, there]):
        here.peers.set_addresses(there.id, (NOBODY,))
        other = replace(as_member(there), addresses=(NOBODY,))
        published: dict[NodeId, tuple[str, ...]] = {}
        services = services_of(here, other, published)
        await _probe_address(services, other, there.address)
        assert published == {there.id: (NOBODY, there.address)}
        assert await _is_reachable(services, other)
