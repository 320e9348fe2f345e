"""Drains report their progress, and a removal is refused if it would leave too few copies of files."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from consensus.layout.change import Holder, next_layout
from consensus.layout.table import COPIES, PARTITIONS, Layout
from consensus.ledger.records import Member, MemberStatus
from daemon.api.cluster.leaving import _check_chunks, _check_partitions, _remaining_on, _stream_progress
from daemon.api.services import Services
from daemon.base.changes import ChangeSignal
from daemon.documents.nodes import NodeLeaving
from daemon.startup.features import FEATURES
from gossip.members import MemberState
from mesh.errors import RefusedError
from storage.maintenance.audit import RemovalCheck
from tests.unit.consensus.test_ledger_state import member

MEMBERS = [replace(member(number), trusted=True) for number in range(1, 6)]


def table_of(members: Sequence[Member], before: Layout | None = None) -> Layout:
    return next_layout(before, [Holder(each.node_id, 1000, "") for each in members], COPIES)


def services_of(
    table: Layout, members: Sequence[Member], away: Collection[Member] = (), objects: int = 1, old_versions: int = 0
) -> Services:
    """Make the services of the first of these members."""
    state = SimpleNamespace(
        layout=SimpleNamespace(table=table, capacities={}, mirrored={}),
        active_members=lambda: {each.node_id: each for each in members},
        members={each.node_id: each for each in members},
        assignments={},
        outs={},
        volumes=SimpleNamespace(apps={}, leftovers=(), retired=()),
        postgres=SimpleNamespace(server=None),
    )
    seen = {
        each.node_id: SimpleNamespace(
            state=MemberState.DOWN if each in away else MemberState.ALIVE, record=None, heard_at=0.0, is_indirect=False
        )
        for each in members
    }
    services = SimpleNamespace(
        features=FEATURES,
        ledger=SimpleNamespace(state=state),
        views=SimpleNamespace(view=lambda: seen),
        identity=SimpleNamespace(node_id=members[0].node_id),
        peers=SimpleNamespace(silent_s=lambda node_id: 0.0, since_last_frame_s=lambda node_id: 0.0),
        files=SimpleNamespace(buckets=lambda or_removed: [SimpleNamespace(kept_count=objects + old_versions)]),
        groups=SimpleNamespace(hosted={}, wait_change=trio.sleep_until),
        replica_audit=SimpleNamespace(check_removal=AsyncMock(return_value=RemovalCheck())),
        shards=SimpleNamespace(left_on=AsyncMock(return_value=0)),
        change_signal=ChangeSignal(),
    )
    return cast(Services, cast(Any, services))


def settled(members: Sequence[Member]) -> Layout:
    table = table_of(members)
    return table.finished(table.moving())


async def test_of_three_holders_one_may_go_and_the_next_when_its_copies_are_elsewhere() -> None:
    table = settled(MEMBERS)
    _check_partitions(services_of(table, MEMBERS), MEMBERS[4])
    left = MEMBERS[:4]
    moving = table_of(left, table)
    assert moving.moving()
    with pytest.raises(RefusedError, match="too few copies on other nodes") as refused:
        _check_partitions(services_of(moving, left), left[3])
    assert refused.value.stable_code == "member.files"
    assert "--wait" in refused.value.hint
    _check_partitions(services_of(moving.finished(moving.moving()), left), left[3])
    with pytest.raises(RefusedError):
        _check_partitions(services_of(moving, left, objects=0, old_versions=1), left[3])


async def test_two_nodes_that_are_removed_at_once_do_not_rely_on_each_other() -> None:
    """Each request counts the other node's copies, so the cluster state has to refuse the second one."""
    table = settled(MEMBERS)
    others = {each.node_id for each in MEMBERS[:4]}
    assert _check_partitions(services_of(table, MEMBERS), MEMBERS[4]) == others
    assert _check_partitions(services_of(table, MEMBERS, objects=0), MEMBERS[4]) == set()
    assert _check_partitions(services_of(table, MEMBERS, objects=0), MEMBERS[4], is_index_current=False) == others


async def test_a_mesh_without_files_and_one_of_two_nodes_lose_nothing() -> None:
    table = settled(MEMBERS)
    moving = table_of(MEMBERS[:4], table)
    _check_partitions(services_of(moving, MEMBERS[:4], objects=0), MEMBERS[3])
    _check_partitions(services_of(settled(MEMBERS[:2]), MEMBERS[:2]), MEMBERS[1])


async def test_who_is_down_may_go_unless_all_others_with_its_copies_are_down_too() -> None:
    table = settled(MEMBERS)
    _check_partitions(services_of(table, MEMBERS, away=MEMBERS[3:]), MEMBERS[4])
    with pytest.raises(RefusedError):
        _check_partitions(services_of(table, MEMBERS, away=MEMBERS[2:]), MEMBERS[4])


@pytest.mark.autojump
async def test_whoever_waits_is_told_each_change_until_nothing_is_left() -> None:
    table = settled(MEMBERS)
    services = services_of(table, MEMBERS)
    layout: Any = services.ledger.state.layout
    told: list[NodeLeaving] = []

    async def emit(line: NodeLeaving) -> None:
        await trio.lowlevel.checkpoint()
        told.append(line)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(_stream_progress, services, MEMBERS[4], emit)
        await trio.sleep(1)
        services.change_signal.notify()
        await trio.sleep(1)
        layout.table = settled(MEMBERS[:4])
        services.change_signal.notify()
    assert [line["empty"] for line in told] == [False, True]
    assert told[0]["partitions"] == pytest.approx(COPIES * PARTITIONS / 5, rel=0.05)
    assert (await _remaining_on(services, MEMBERS[4]))[0] == told[-1]


@pytest.mark.autojump
async def test_a_node_is_not_empty_while_a_group_moves_away_from_it() -> None:
    drained = replace(MEMBERS[4], status=MemberStatus.DRAINING)
    services: Any = services_of(settled(MEMBERS[:4]), [*MEMBERS[:4], drained])
    voters, emit = [MEMBERS[0].node_id, drained.node_id], AsyncMock()
    services.groups.hosted[1] = asleep = Mock(wake_up=voters.pop)
    asleep.group.configuration.all_voters.return_value = voters
    with trio.fail_after(10):
        await _stream_progress(services, drained, emit)
    assert [(each.args[0]["groups"], each.args[0]["empty"]) for each in emit.await_args_list] == [(1, False), (0, True)]


@pytest.mark.autojump
async def test_pieces_that_others_lack_hold_a_node_back_though_the_layout_does_not() -> None:
    services: Any = services_of(settled(MEMBERS[:4]), [*MEMBERS[:4], replace(MEMBERS[4], status=MemberStatus.DRAINING)])
    services.replica_audit.check_removal, emit = (
        AsyncMock(side_effect=[RemovalCheck(3), RemovalCheck(3), RemovalCheck()]),
        AsyncMock(),
    )
    with pytest.raises(RefusedError, match="chunks affected: 3"):
        await _check_chunks(services, MEMBERS[4])
    await _stream_progress(services, MEMBERS[4], emit)
    assert [each.args[0]["chunks"] for each in emit.await_args_list] == [3, 0]
    assert [(each.args[0]["pieces"], each.args[0]["empty"]) for each in emit.await_args_list] == [(3, False), (0, True)]

    async def endless(member: object) -> None:
        await trio.sleep_forever()

    services.replica_audit.check_removal = endless
    with pytest.raises(RefusedError, match="took longer than"):
        await _check_chunks(services, MEMBERS[4])


async def test_a_node_that_is_full_is_not_waited_for() -> None:
    services: Any = services_of(settled(MEMBERS[:3]), MEMBERS[:4])
    assert (await _remaining_on(services, MEMBERS[2]))[0]["partitions"] == PARTITIONS
    services.ledger.state.layout.capacities[MEMBERS[3].node_id] = SimpleNamespace(has_room=False)
    assert (await _remaining_on(services, MEMBERS[2]))[0]["empty"]


@pytest.mark.parametrize(("is_down", "replicas"), [(False, 1), (True, 0)])
async def test_a_replica_that_is_still_stopping_is_waited_for(is_down: bool, replicas: int) -> None:
    services = services_of(settled(MEMBERS[:4]), MEMBERS, away=MEMBERS[4:] if is_down else ())
    seen: Any = services.views.view()[MEMBERS[4].node_id]
    seen.record, seen.record_heard_at = SimpleNamespace(replicas=[SimpleNamespace(replica_id="web-1")]), 0.0
    assert (await _remaining_on(services, MEMBERS[4]))[0]["replicas"] == replicas


@pytest.mark.autojump
async def test_a_drain_polls_a_feature_until_it_has_nothing_left() -> None:
    services: Any = services_of(settled(MEMBERS[:4]), MEMBERS)
    services.shards.left_on, emit = AsyncMock(side_effect=[2, 2, 1, 0]), AsyncMock()
    with trio.fail_after(10):
        await _stream_progress(services, MEMBERS[4], emit)
    lines = [each.args[0] for each in emit.await_args_list]
    assert [(line["shards"], line["empty"]) for line in lines] == [(2, False), (1, False), (0, True)]
