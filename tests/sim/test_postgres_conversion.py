"""A stored chain becomes a star under faults; `postgres.World` checks each tick for lost commits."""

from __future__ import annotations

from itertools import product
from math import inf

import pytest

from consensus.ledger.features.postgres_records import LEVEL, STAR_LEVEL, ChangeChain, ForceRecovery, Origin
from consensus.ledger.features.replica_sets import Member, Step
from scheduler.postgres.health import Health
from scheduler.postgres.recovery import sources, why_not_needed
from tests.sim.postgres import TICK_S, World
from tests.sim.test_postgres_chain import check_healed, commits_within
from tests.tiers import simulator_seeds

STATES = {
    "being created": lambda world: world.server.origin is Origin.EMPTY,
    "alone": lambda world: world.server.is_alone and world.server.in_sync and not world.server.joiner,
    "copying the standby": lambda world: world.server.is_alone and world.server.joiner,
    "admitted": lambda world: world.last_step is Step.ADMIT and not world.server.in_sync,
    "no spare": lambda world: len(world.server.members) == len(world.server.chain) == 2 and world.server.in_sync,
    "copying the spare": lambda world: world.server.standby and world.server.joiner,
    "complete": lambda world: world.server.spare and world.server.in_sync,
    "spare behind": lambda world: world.server.spare and not world.is_complete(world.server.spare),
    "swapped": lambda world: world.last_step is Step.SWAP and not world.server.in_sync,
    "promoted": lambda world: world.last_step is Step.PROMOTE and not world.server.in_sync,
    "standby removed": lambda world: world.last_step is Step.REMOVE and not world.server.in_sync,
    "no standby": lambda world: not world.server.standby and not world.server.is_alone,
}
"""The states in which a chain can be stored."""


class ChainWorld(World):
    """A server that was created as a chain. While one of `old_nodes` leads, it goes on changing as a chain."""

    def __init__(self, seed, size):
        self.last_step = None
        self.dies_at, self.dying_place = inf, None
        super().__init__(seed, size, level=LEVEL)
        self.old_nodes = list(self.nodes)

    def commit(self, change, proposer):
        is_done = super().commit(change, proposer)
        if is_done and isinstance(change, ChangeChain):
            self.last_step = change.step
            if change.step is Step.CONVERT and self.dying_place is not None:
                self.dies_at = self.now + TICK_S * self.rng.randrange(8)
        return is_done

    def strike(self):
        if self.now >= self.dies_at:
            self.dies_at = inf
            self.kill_member(self.dying_place)
        super().strike()

    def kill_member(self, place):
        member = self.server.chain[min(place, len(self.server.chain) - 1)]
        self.kill(self.node_of(member), self.now + self.rng.choice([5, 30, 80]))

    def plan(self, server):
        if server.is_star or self.leader not in self.old_nodes:
            change = super().plan(server)
            assert server.is_star or change.step is Step.CONVERT
            return change
        return self.change_chain(server)

    def change_chain(self, server):
        """Choose among the steps of a chain without waiting for a reason, which covers those of any planner."""
        running = [each for each in server.members if self.node_of(each).process is not None]
        steps = [(Step.COPY, Member(self.new_id(), self.rng.choice(self.staying()).id))]
        if server.joiner in running:
            steps.append((Step.ADMIT, server.joiner))
        if server.spare is not None:
            steps.append((Step.SWAP, server.spare))
        if server.standby in running and self.rng.random() < 0.2:
            steps.append((Step.PROMOTE, server.standby))
        if server.primary in running and len(server.members) > 1 and self.rng.random() < 0.2:
            steps.append((Step.REMOVE, self.rng.choice(server.members[1:])))
        if self.rng.random() < 0.8:
            return None
        return ChangeChain(server.id, server.revision, *self.rng.choice(steps), "")


def stored_chain(seed, is_wanted):
    """Run chains under faults until one is in the wanted state, and then raise the level."""
    for attempt in range(200):
        world = ChainWorld(f"{seed} {attempt}", 3 + attempt % 2)
        while world.now < 120 and not is_wanted(world):
            world.run(TICK_S)
        if is_wanted(world):
            world.raise_level(STAR_LEVEL)
            return world
    pytest.fail("no chain reached the state")


def upgrade_all_at_once(world):
    world.old_nodes.clear()
    for node in world.nodes:
        world.kill(node, world.now + world.rng.randrange(1, 8))


def upgrade_node_by_node(world):
    while world.old_nodes:
        node = world.old_nodes.pop(world.rng.randrange(len(world.old_nodes)))
        world.kill(node, world.now + world.rng.randrange(1, 8))
        world.run(15)


@pytest.mark.nightly_except("complete", "swapped", "promoted")
@pytest.mark.parametrize("state", STATES)
def test_no_commit_is_lost_and_the_chain_becomes_a_star(state):
    """The primary or the standby is dead before the upgrade, or dies within moments of the conversion."""
    cases = list(product((upgrade_all_at_once, upgrade_node_by_node), (0, 1), (False, True)))
    for seed in range(max(simulator_seeds(), len(cases))):
        upgrade, place, dies_during = cases[seed % len(cases)]
        world = stored_chain(seed, STATES[state])
        try:
            if dies_during:
                world.dying_place = place
            else:
                world.kill_member(place)
            upgrade(world)
            world.run(60)
            world.heal()
            world.run(75)
            check_healed(world)
            assert world.server.is_star and world.steps[Step.CONVERT] == 1
        except AssertionError as error:
            error.add_note(f"seed {seed}: {world.server}")
            raise


def quiet_chain(seed):
    """Return a complete chain whose nodes have all been upgraded and restarted, and have no more faults."""

    def is_intact(world):
        server = world.server
        has_folders = all(map(world.folder_of, server.chain)) and len(world.staying()) == len(world.nodes)
        return STATES["complete"](world) and has_folders and not world.in_flight

    world = stored_chain(seed, is_intact)
    world.is_faulty = False
    for node in world.nodes:
        node.until.clear()
    upgrade_all_at_once(world)
    return world


@pytest.mark.parametrize("dead_place", [None, 1, 2])
def test_a_chain_keeps_its_copies_and_commits_without_either_replica(dead_place):
    world = quiet_chain(0)
    chain = world.server.chain
    if dead_place is not None:
        world.kill(world.node_of(chain[dead_place]), inf)
    world.run(20)
    assert world.server.in_sync and world.server.synchronous == chain[1:] and commits_within(world, 2)


def test_a_dead_primary_is_replaced_only_by_a_recovery_which_loses_no_commit():
    for seed in range(simulator_seeds()):
        world = quiet_chain(seed)
        primary = world.server.primary
        world.kill(world.node_of(primary), inf)
        world.run(90)
        server = world.server
        assert server.is_star and server.primary == primary
        health = Health(server, world.hosts, {each.id: each.report() for each in world.nodes if each.is_awake})
        assert not why_not_needed(health, has_choice=False) and "freecloud nodes replace" in health.guarantee()
        ends = {each.id: world.end_of(world.folder_of(each).wal) for each in server.replicas}
        best = next(sources(health, (), ends, ends)).member
        assert world.commit(ForceRecovery(server.id, server.revision, best), best.node)
        world.run(30)
        assert commits_within(world, 2)
