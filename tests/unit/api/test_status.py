"""What `freecloud status` and `freecloud doctor` warn of, and what is told where little is known yet."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from cli.commands.status import _quorum
from consensus.proposals.outcomes import Quorum
from consensus.proposals.proposals import ProposalStatistics
from daemon.api.cluster.status import _app_problems, no_quorum_warning, quorum_document
from daemon.api.services import Services
from daemon.base.advice import advice_for_lost_quorum
from mesh.names import NodeId
from tests.unit.consensus.test_ledger_state import member


@pytest.mark.parametrize(
    ("state", "healthy", "says"),
    [
        ("stable", 3, []),
        ("stable", 2, ["2 of 3 replicas healthy; see `freecloud apps why web`"]),
        ("failed", 0, ["release 4 failed; see `freecloud apps why web`"]),
        ("rolling", 0, []),
    ],
)
def test_an_app_that_does_not_run_as_wanted_is_warned_of_unless_it_is_just_being_changed(
    state: str, healthy: int, says: list[str]
) -> None:
    app = {"name": "web", "state": state, "release": 4, "healthy": healthy, "asleep": 0, "replicas": 3}
    assert list(_app_problems(app)) == says


def test_a_replica_that_is_asleep_is_no_trouble() -> None:
    assert not list(_app_problems({"name": "web", "state": "stable", "healthy": 2, "asleep": 1, "replicas": 3}))


def test_a_leader_whom_the_ledger_of_this_node_does_not_name_yet_is_told_by_its_id() -> None:
    """As right after a join: it is heard before the first entry is."""
    known, leader = member(1), NodeId("l" * 26)
    ledger = SimpleNamespace(
        quorum=lambda: Quorum((known.node_id, leader), (leader,), True, False),
        leader=leader,
        state=SimpleNamespace(members={known.node_id: known}, applied=0),
        age=lambda: 0.1,
        term=1,
        proposals=SimpleNamespace(statistics=lambda: ProposalStatistics(0, 0)),
    )
    told = quorum_document(cast(Services, cast(Any, SimpleNamespace(ledger=ledger))))
    assert (told["leader"], told["voters"]) == (leader, sorted([known.name, leader]))
    assert f"leader {leader}" in _quorum(told)


def test_the_quorum_warning_counts_voters_only_when_too_few_are_reachable() -> None:
    assert "reaches 1 of 3 voters and needs 2" in no_quorum_warning(reached=1, voters=3, needed=2, advice="")
    assert "have not elected a leader" in no_quorum_warning(reached=1, voters=1, needed=1, advice="")
    assert "1 of 1" not in no_quorum_warning(reached=1, voters=1, needed=1, advice="")


def test_a_node_without_a_quorum_names_nodes_reach_before_recover_and_alone_if_it_has_moved() -> None:
    stayed, moved = (advice_for_lost_quorum("n2, n3", is_moved=is_moved) for is_moved in (False, True))
    assert stayed.index("freecloud nodes reach") < stayed.index("freecloud recover")
    assert "freecloud nodes reach" in moved and "recover" not in moved
