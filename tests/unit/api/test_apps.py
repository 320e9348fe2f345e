"""How long a deploy is followed; and how a command beside a replica fails that is out of reach."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, cast

import pytest

from consensus.ledger.records import Assignment
from daemon.api.apps.app_exec import _chosen, _execute
from daemon.api.services import Services
from daemon.deploys.steps.rollouts import _is_preparing
from gossip.members import MemberState
from gossip.record import ReplicaHealth, ReplicaReport, ReplicaStage
from mesh.errors import MissingError, UnreachableError
from mesh.names import NodeId
from scheduler.planning.model import INSTALLING
from scheduler.runtimes.messages import ExecRequest
from tests.unit.consensus.test_ledger_state import member

HERE, THERE = NodeId("a" * 52), NodeId("b" * 52)


@pytest.mark.parametrize(
    ("state", "prepares"), [(MemberState.ALIVE, True), (MemberState.SUSPECT, True), (MemberState.DOWN, False)]
)
async def test_a_node_that_died_while_it_installed_has_nobody_wait(state: MemberState, prepares: bool) -> None:
    report = ReplicaReport("web-1", "web", 1, 7, ReplicaHealth.STARTING, 0, 0, INSTALLING, stage=ReplicaStage.PREPARING)
    record = SimpleNamespace(replicas=(report,))
    view = SimpleNamespace(state=state, record=record, record_heard_at=0.0, heard_at=0.0, is_indirect=False)
    services = SimpleNamespace(
        identity=SimpleNamespace(node_id=HERE),
        ledger=SimpleNamespace(
            state=SimpleNamespace(assignments={"web-1": Assignment("web-1", "web", 1, THERE, 7, 0, "")}, members={})
        ),
        views=SimpleNamespace(view=lambda: {THERE: view}),
        peers=SimpleNamespace(since_last_frame_s=lambda node_id: 0.0),
        runner=None,
        sleep=SimpleNamespace(status=lambda node_id: None),
    )
    assert _is_preparing(cast(Services, cast(Any, services)), "web", 1) is prepares


async def test_a_node_that_no_command_can_be_sent_to_is_told_by_its_name() -> None:
    @asynccontextmanager
    async def run(node_id: NodeId, request: ExecRequest, *, deadline: float) -> AsyncIterator[None]:
        raise UnreachableError(f"{node_id} cannot be reached", why=f"nobody has heard of {node_id}")
        yield

    state = SimpleNamespace(
        assignments={"web-1": Assignment("web-1", "web", 1, THERE, 7, 0, "")}, members={THERE: member(2, "attic")}
    )
    services = SimpleNamespace(ledger=SimpleNamespace(state=state), exec=SimpleNamespace(run=run))

    async def emit(line: dict[str, Any]) -> None:
        raise AssertionError(f"nothing ran, and it said {line}")

    with pytest.raises(UnreachableError) as told:
        await _execute(cast(Services, cast(Any, services)), THERE, ExecRequest("web-1", ("true",)), emit)
    assert str(told.value) == "attic cannot be reached: nobody has heard of attic"


def test_a_command_runs_beside_the_replica_that_was_named_or_any() -> None:
    placed = [Assignment(f"web-{number}", "web", 1, THERE, 7, 0, "") for number in (2, 1)]
    chosen = [_chosen(placed, "web", wanted, lambda each: (False, False)).replica_id for wanted in ("", "web-2")]
    assert chosen == ["web-1", "web-2"]
    assert _chosen(placed, "web", "", lambda each: (each.replica_id != "web-2", False)).replica_id == "web-2"
    for assignments, wanted, says in (
        (placed, "web-9", "no replica 'web-9'"),
        ([], "", "no replica to run the command"),
    ):
        with pytest.raises(MissingError, match=says):
            _chosen(assignments, "web", wanted, lambda each: (False, False))
