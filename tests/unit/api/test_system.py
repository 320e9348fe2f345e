"""`down` on a node that knows little of its mesh yet, and `down` whose caller leaves before its end."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
import trio.testing

from consensus.ledger.ledger_entries import Admit, ChangeMember
from consensus.ledger.records import MemberStatus
from consensus.raft.messages import Configuration
from daemon.api.cluster.system import _stop
from daemon.api.services import Services
from daemon.base.changes import ChangeSignal
from daemon.config.home import Home
from daemon.config.limits import NodeLimits
from gossip.members import MemberState
from tests.unit.consensus.test_ledger_state import member
from tests.unit.mesh.test_bulk_connections import until
from tests.unit.scheduler.test_service import LocalLedger


class TwoVoters(LocalLedger):
    """A ledger double with two voters, of which the other one leads."""

    is_leader = False
    leader = member(2).node_id

    def __init__(self) -> None:
        super().__init__()
        self.script.invite()
        self.script.say(Admit("t", member(2), ()))
        self.configuration = Configuration(frozenset(self.state.members), frozenset(), frozenset())

    def quorum(self) -> Any:
        return SimpleNamespace(has_leader=True, reached=tuple(self.state.members), voters=tuple(self.state.members))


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
                volumes=SimpleNamespace(apps={}),
                postgres=SimpleNamespace(server=None),
                members={first.node_id: first},
                active_members=lambda: {first.node_id: first},
            ),
            is_leader=False,
            leader=None,
            quorum=lambda: SimpleNamespace(has_leader=False, voters=(first.node_id,)),
        ),
        views=SimpleNamespace(view=lambda: {first.node_id: view}),
        peers=SimpleNamespace(heard_s=lambda node_id: 0.0),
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
        home=Home(tmp_path),
        identity=SimpleNamespace(node_id=me),
        ledger=ledger,
        views=SimpleNamespace(view=lambda: {member(2).node_id: view}),
        peers=SimpleNamespace(heard_s=lambda node_id: 0.0),
        pulse=ChangeSignal(),
        started_at=trio.current_time(),
        groups=SimpleNamespace(until_others_lead=never_done),
        is_ending=lambda: is_ending,
        config=SimpleNamespace(limits=NodeLimits()),
        runner=SimpleNamespace(wait_drained=trio.lowlevel.checkpoint),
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
