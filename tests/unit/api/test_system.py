"""`down` on a node that knows little of its mesh yet, and `down` whose caller leaves before its end."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
import trio
import trio.testing

from consensus.ledger.ledger_entries import Admit, ChangeMember
from consensus.ledger.records import MemberStatus
from consensus.raft.messages import Configuration
from daemon.api.cluster.system import _stop
from daemon.api.feature import Feature
from daemon.api.services import NodeHooks, Progress, Services
from daemon.base.changes import ChangeSignal
from daemon.config.home import Home
from daemon.config.limits import NodeLimits
from daemon.startup.features import FEATURES
from gossip.members import MemberState
from tests.unit.consensus.test_ledger_state import member
from tests.unit.mesh.test_bulk_connections import until
from tests.unit.scheduler.test_service import LocalLedger


async def keep_nothing(apps: object) -> None:
    await trio.lowlevel.checkpoint()


class TwoVoters(LocalLedger):
    """A ledger double with two voters, of which the other one leads."""

    is_leader = False
    leader = member(2).node_id

    pair = None

    def __init__(self) -> None:
        super().__init__()
        self.script.invite()
        self.script.say(Admit("t", member(2), ()))
        self.configuration = Configuration(frozenset(self.state.members), frozenset(), frozenset())

    def has_lost_quorum(self) -> bool:
        return False

    def quorum(self) -> Any:
        voters = tuple(self.state.members)
        return SimpleNamespace(has_leader=True, reached=voters, voters=voters, needed=2)


async def never_done(deadline: float) -> None:
    await trio.sleep_forever()


async def test_a_node_whose_copy_of_the_ledger_does_not_name_it_yet_can_be_stopped() -> None:
    first, me = member(1), member(2)
    view = SimpleNamespace(state=MemberState.ALIVE, record=None, heard_at=0.0, is_indirect=False)
    stopped: list[bool] = []
    services = SimpleNamespace(
        identity=SimpleNamespace(node_id=me.node_id),
        ledger=SimpleNamespace(
            state=SimpleNamespace(
                volumes=SimpleNamespace(apps={}, leftovers=(), retired=()),
                postgres=SimpleNamespace(server=None),
                members={first.node_id: first},
                active_members=lambda: {first.node_id: first},
            ),
            is_leader=False,
            leader=None,
            quorum=lambda: SimpleNamespace(has_leader=False, voters=(first.node_id,)),
        ),
        views=SimpleNamespace(view=lambda: {first.node_id: view}),
        peers=SimpleNamespace(since_last_frame_s=lambda node_id: 0.0),
        features=FEATURES,
        groups=None,
        stop=lambda: stopped.append(True),
    )
    told: list[dict[str, Any]] = []

    async def emit(line: dict[str, Any]) -> None:
        told.append(line)

    await _stop(cast(Services, cast(Any, services)), True, emit)
    assert (told, stopped) == ([{"text": "stopping", "stopped": True}], [True])


@pytest.mark.parametrize(
    ("by_hand", "is_ending", "after"),
    [
        (False, False, MemberStatus.ACTIVE),
        (True, False, MemberStatus.DRAINING),
        (False, True, MemberStatus.DRAINING),
    ],
    ids=["in-service", "drained-by-hand", "ended-by-another"],
)
async def test_who_leaves_before_the_node_has_stopped_leaves_it_as_it_was(
    by_hand: bool, is_ending: bool, after: MemberStatus, tmp_path: Path
) -> None:
    ledger = TwoVoters()
    me, view = ledger.script.founder.node_id, SimpleNamespace(state=MemberState.ALIVE, record=None, heard_at=0.0)
    if by_hand:
        ledger.script.say(ChangeMember(me, None, None, True, None, None, None, None, None))
    services = SimpleNamespace(
        features=FEATURES,
        home=Home(tmp_path),
        identity=SimpleNamespace(node_id=me),
        ledger=ledger,
        views=SimpleNamespace(view=lambda: {member(2).node_id: view}),
        peers=SimpleNamespace(since_last_frame_s=lambda node_id: 0.0),
        change_signal=ChangeSignal(),
        started_at=trio.current_time(),
        groups=SimpleNamespace(wait_for_handovers=never_done),
        is_ending=lambda: is_ending,
        config=SimpleNamespace(limits=NodeLimits()),
        runner=SimpleNamespace(wait_drained=trio.lowlevel.checkpoint, resume=lambda: None, replicas=tuple),
        volumes=SimpleNamespace(written=SimpleNamespace(keep_all=keep_nothing)),
    )
    view.is_indirect = False

    async def emit(line: dict[str, Any]) -> None:
        await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(_stop, cast(Services, cast(Any, services)), True, emit)
        await until(lambda: ledger.state.members[me].status is MemberStatus.DRAINING)
        await trio.testing.wait_all_tasks_blocked(0.05)
        nursery.cancel_scope.cancel()
    assert ledger.state.members[me].status is after
    assert Home(tmp_path).drained.exists() is is_ending, "the next start takes back what this one did not"


@pytest.mark.autojump
async def test_all_features_hand_over_before_any_saves_its_data(tmp_path: Path) -> None:
    ledger = TwoVoters()
    view = SimpleNamespace(state=MemberState.ALIVE, record=None, heard_at=0.0, is_indirect=False)

    async def hand_over(services: Services, show: Progress) -> None:
        await show("handing over")

    async def save(services: Services, show: Progress) -> list[str]:
        await show("saving")
        return ["not all was saved"]

    saving = NodeHooks(before_stop=save, stop_warnings=lambda services: ["its data stays here"])
    services: Any = SimpleNamespace(
        features=(
            Feature("saving", node_hooks=lambda services: saving),
            Feature("unused", node_hooks=lambda services: None),
            Feature("moving", node_hooks=lambda services: NodeHooks(hand_over=hand_over)),
        ),
        home=Home(tmp_path),
        identity=SimpleNamespace(node_id=ledger.script.founder.node_id),
        ledger=ledger,
        views=SimpleNamespace(view=lambda: {member(2).node_id: view}),
        peers=SimpleNamespace(since_last_frame_s=lambda node_id: 0.0),
        change_signal=ChangeSignal(),
        started_at=trio.current_time(),
        groups=SimpleNamespace(wait_for_handovers=AsyncMock(), groups_needing=lambda node_id, living: []),
        config=SimpleNamespace(limits=NodeLimits()),
        runner=SimpleNamespace(wait_drained=trio.lowlevel.checkpoint, resume=lambda: None),
        is_ending=lambda: False,
        stop=lambda: None,
    )
    emit = AsyncMock()
    await _stop(services, True, emit)
    lines = [each.args[0] for each in emit.await_args_list]
    assert [line["text"] for line in lines] == ["moving apps to other nodes", "handing over", "saving", "stopping"]
    assert {"not all was saved", "its data stays here"} <= set(lines[-1]["warnings"])
