"""T5: a majority of the voters' homes is destroyed at once; an operator recovers the mesh on a survivor.

The operator does what `freecloud recover` asks for: waits until every survivor answers and none hears a leader, has all
note the next epoch and the best one open it, begins anew if that is lost as well, and brings the lost machines back
when all survivors live in it. Some of them come back with their old homes after all.

Groups beside the ledger that are lost go on first, each from its own best survivor. Where one has other voters than
the ledger, it may be its majority alone that is destroyed. Of two nodes, the main node is destroyed.
"""

from __future__ import annotations

import random
from dataclasses import dataclass

from consensus.ledger.ledger_entries import OpenEpoch
from consensus.ledger.main_node import pair_of
from tests.sim.client import Answer
from tests.sim.core_choice import bears
from tests.sim.faults.chance import outage
from tests.sim.identities import node_id
from tests.sim.node import Node
from tests.sim.platter import Platter
from tests.sim.recovering import Openings, knows_epochs
from tests.sim.world import World

LOOK_S = 0.25
PROPOSE_S = 5.0
VOTERS_MIN = 3


@dataclass(slots=True)
class Recovery:
    """One operator at work."""

    world: World
    rng: random.Random
    victims: tuple[str, ...]
    returning: frozenset[str]  # of the victims: with their old homes
    given_up: int  # the epoch whose majority is lost; 0: the ledger has kept its own
    openings: Openings
    asked: str = ""  # the life that was asked to tell everyone


def strike(world: World, rng: random.Random) -> str | None:
    configurations = world.configurations()
    if world.operators or world.copies or len(configurations) != 1:
        return None
    voters = sorted(next(iter(configurations)))
    main = _main_node(world)
    if (len(voters) < VOTERS_MIN and not main) or any(host.faults.lying for host in world.hosts.values()):
        return None
    victims = main or tuple(rng.sample(voters, len(voters) // 2 + 1))
    given_up = max(host.epoch for host in world.hosts.values())
    if not main and (spared := _majority_of_a_group(world, rng)):
        victims, given_up = spared, 0
    if not set(world.hosts) - set(victims) - world.suspects:
        return None  # where nobody is left who remembers the mesh, there is nothing to recover
    returning = frozenset(rng.sample(victims, rng.randint(0, len(victims))))
    for name in victims:
        world.hosts[name].gone = True
        world.suspects.add(name)
        world.kill(world.hosts[name], "destroyed")
    world.operators += 1
    recovery = Recovery(world, rng, victims, returning, given_up, Openings(world))
    world.agenda.after(outage(world, rng), _look, recovery)
    return f"{' '.join(victims)}; old homes of {' '.join(sorted(returning)) or 'none'} are found again"


def _main_node(world: World) -> tuple[str, ...]:
    """The node whose loss ends a mesh of two, if it runs; () in another mesh."""
    newest = max(host.epoch for host in world.hosts.values())
    for host in world.alive():
        if not isinstance(host.process, Node):
            continue
        pair = pair_of(host.process.state, host.process.agreeing.group.configuration)
        if pair is not None and pair.main == node_id(host.name) and host.epoch == newest:
            return (host.name,)
    return ()


def _majority_of_a_group(world: World, rng: random.Random) -> tuple[str, ...]:
    """One that the ledger can do without; () if the one that is drawn is none such."""
    nodes = [host.process for host in world.alive() if isinstance(host.process, Node)]
    hosted = [each for node in nodes if node.groups is not None for each in node.groups.hosted.values()]
    if not hosted:
        return ()
    voters = sorted(rng.choice(hosted).configurations()[0])
    victims = tuple(rng.sample(voters, len(voters) // 2 + 1))
    return victims if bears(world.configurations(), world.doubtful().union(victims)) else ()


def _survivors(recovery: Recovery) -> list[Node]:
    """Those that answer, if all do."""
    hosts = [host for host in recovery.world.hosts.values() if host.name not in recovery.victims]
    nodes = [host.process for host in hosts if isinstance(host.process, Node) and not host.frozen]
    return nodes if len(nodes) == len(hosts) else []


def _look(recovery: Recovery) -> None:
    survivors = _survivors(recovery)
    has_lost_groups = recovery.openings.recover_groups(survivors)
    is_told = not recovery.given_up or all(_is_told(node, recovery.given_up) for node in survivors)
    if survivors and is_told and not has_lost_groups and knows_epochs(survivors):
        _bring_back(recovery)
        return
    leading = [node for node in survivors if node.agreeing.group.is_leader and node.epoch() > recovery.given_up]
    if not recovery.given_up or has_lost_groups:
        pass  # the groups first: a copied home takes part in them again as soon as the ledger has named it
    elif leading and recovery.asked != leading[0].life:
        recovery.asked = leading[0].life
        recovery.world.later(recovery.world.hosts[leading[0].name], 0.0, lambda: _tell(recovery, leading[0]))
    elif survivors and all(node.agreeing.group.leader is None for node in survivors):
        recovery.openings.go_on([node.agreeing for node in survivors])
    recovery.world.agenda.after(LOOK_S, _look, recovery)


def _is_told(node: Node, given_up: int) -> bool:
    """Whether it lives in a later epoch, and its ledger names that."""
    return node.epoch() > given_up and node.state.mesh is not None and node.state.mesh.epoch == node.epoch()


def _tell(recovery: Recovery, node: Node) -> None:
    """Have the ledger itself name the epoch, as the command does until it is agreed."""

    def answered(answer: Answer) -> None:
        recovery.asked = ""

    node.agreeing.catch_up()
    node.propose(OpenEpoch(node.epoch(), "the majority of the voters was lost"), PROPOSE_S, answered)


def _bring_back(recovery: Recovery) -> None:
    world = recovery.world
    for name in recovery.victims:
        host = world.hosts[name]
        host.gone = False
        if name not in recovery.returning:
            world.replace_disk(host, Platter(), "destroyed")
        world.start_later(host, outage(world, recovery.rng))
    world.operators -= 1
