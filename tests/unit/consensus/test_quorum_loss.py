"""When a node stops waiting for a leader."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from consensus.proposals.outcomes import Quorum
from consensus.proposals.quorum_loss import LEADERLESS_S, QuorumLoss
from consensus.raft.messages import configuration_of
from consensus.replica.group_effects import Mode

pytestmark = pytest.mark.autojump


def node_of(voters="abc", reached="a", is_mesh_lost=False):
    """Return a double of node a's group, and its `QuorumLoss`."""
    group = SimpleNamespace(
        leader=None, mode=Mode.REPLICA, reached=reached, configuration=configuration_of(frozenset(voters))
    )

    def quorum():
        return Quorum(tuple(voters), tuple(group.reached), group.leader is not None, False)

    return group, QuorumLoss(group, quorum, lambda: is_mesh_lost)


async def test_the_quorum_is_lost_after_the_wait_and_only_while_too_few_voters_answer():
    group, loss = node_of()
    await trio.sleep(10 * LEADERLESS_S)  # as during a suspend
    assert not loss.is_lost()
    await trio.sleep(LEADERLESS_S - 0.1)
    assert not loss.is_lost()
    await trio.sleep(0.2)
    assert loss.is_lost()
    group.reached = "ab"
    assert not loss.is_lost()


async def test_each_election_gets_the_whole_wait():
    group, loss = node_of()
    for leader in (None, "b", None):
        group.leader = leader
        assert not loss.is_lost()
        await trio.sleep(LEADERLESS_S - 0.1)
    assert not loss.is_lost()


async def test_an_index_group_follows_the_cluster_state_unless_its_own_voters_answer():
    group, loss = node_of(is_mesh_lost=True)
    group.leader = "a"  # a leader that sleeps has not noticed anything
    assert loss.is_lost()
    group.reached = "ab"
    assert not loss.is_lost()


@pytest.mark.parametrize(("main", "is_lost"), [("a", False), ("b", True), (None, True)])
async def test_the_main_node_of_two_keeps_waiting_until_it_goes_on_alone(main, is_lost):
    group, loss = node_of(voters="ab")
    group.configuration = replace(group.configuration, main=main)
    loss.note_leader()
    await trio.sleep(2 * LEADERLESS_S)
    assert loss.is_lost() == is_lost


async def test_a_node_that_knows_no_voters_yet_keeps_waiting():
    assert not node_of(voters="", reached="", is_mesh_lost=True)[1].is_lost()
