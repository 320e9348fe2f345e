"""The groups beside the ledger, seen from above: what faults may do to them, and what they owe in the calm.

Nobody asks them for anything then. Each has to find a leader, bring every copy in the core level, come to the voters
that are wished for and fall asleep, all by itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from consensus.groups.directory import GroupRecord
from consensus.groups.placement import desired_voters
from consensus.ledger.ledger_state import LedgerState
from tests.sim.checkers.liveness import CoreView, check_alive, unfinished
from tests.sim.core_choice import bears, is_quorum
from tests.sim.hosted import Hosted
from tests.sim.identities import node_id
from tests.sim.node import Node
from tests.sim.node_consensus import SEGMENTS_MAX
from tests.sim.oracle import Oracle
from tests.sim.recovering import Openings
from tests.sim.world import World

LOOK_S = 0.25

STUCK_S = 10.0
"""Without a leader for so long, and somebody looks whether a group lacks its majority."""

RESTING_EVERY = 8
"""Of the seeds of files, one in so many waits until all sleep: that takes as long as all the rest."""


class AllGroups:
    """Of one run.

    Args:
        ledger: The newest copy that runs.
    """

    def __init__(self, world: World, oracle: Oracle, ledger: Callable[[], LedgerState | None]) -> None:
        self._world, self._oracle, self._ledger = world, oracle, ledger
        self._seen: Counter[str] = Counter()

    def counts(self) -> dict[str, int]:
        """What they went through."""
        return dict(sum((each.seen for each in self._oracle.groups.values()), self._seen))

    # --- what faults ask --------------------------------------------------------------------------------------

    def configurations(self) -> set[frozenset[str]]:
        """As `World.configurations`, of all of them."""
        return {voters for number in self._oracle.groups for voters in self._in_force(number)}

    def doubtful(self) -> frozenset[str]:
        """Hosts whose vote may not count in one of them."""
        return frozenset(name for number in self._oracle.groups for name in self._doubtful(number))

    def bear(self, name: str) -> bool:
        """Whether each keeps a majority with whole memories without this host's."""
        return all(bears(self._in_force(number), self._doubtful(number) | {name}) for number in self._oracle.groups)

    def _in_force(self, number: int) -> set[frozenset[str]]:
        told = self._oracle.groups[number].in_force.values()
        newest = max((epoch for epoch, _ in told), default=0)
        return {voters for epoch, halves in told if epoch == newest for voters in halves}

    def _doubtful(self, number: int) -> frozenset[str]:
        """Whom the ledger has made whole again, a group has yet to enrol."""
        nodes = self._nodes(frozenset(self._world.hosts))
        newest = max(self._copies(nodes, number), key=lambda each: (each.epoch(), each.state.applied), default=None)
        stores = {} if newest is None else newest.state.stores
        enrolled = {node.name for node in nodes if stores.get(node_id(node.name)) == node.agreeing.boot.store_id}
        voters = {name for each in self._in_force(number) for name in each}
        return self._world.doubtful() | ((self._world.suspects & voters) - enrolled)

    def _nodes(self, names: frozenset[str]) -> list[Node]:
        return [node for name in sorted(names) if isinstance(node := self._world.hosts[name].process, Node)]

    def _copies(self, nodes: list[Node], number: int) -> list[Hosted]:
        return [seat for node in nodes if isinstance(seat := node.agreeing.seats.get(number), Hosted)]

    # --- the calm ---------------------------------------------------------------------------------------------

    def settle(self, core: frozenset[str], run_until: Callable[[float], None], bound_s: float) -> None:
        """Wait until each has done what it owes; raises `Violation` if that takes longer.

        As for the ledger, the core grows if what is in force has no quorum in it. If the memories of a majority are
        gone, as when a recovery of the ledger has made survivors begin anew, an operator comes.
        """
        world, openings = self._world, Openings(self._world)
        began = world.agenda.now
        while (what := self._unfinished(core)) and world.agenda.now < began + bound_s:
            run_until(world.agenda.now + LOOK_S)
            if world.agenda.now < began + STUCK_S or not self._lacks_quorum(core):
                continue
            if core != frozenset(world.hosts):
                core, began = frozenset(world.hosts), world.agenda.now
                world.calm(core)
                self._seen["cores widened"] += 1
            elif len(nodes := self._nodes(core)) == len(core) and openings.recover_groups(nodes):
                self._seen["looks of an operator in the calm"] += 1
        check_alive(what, waited_s=world.agenda.now - began)

    def _lacks_quorum(self, core: frozenset[str]) -> bool:
        nodes, ledger = self._nodes(core), self._ledger()
        assert ledger is not None, "the core runs"
        for record in ledger.directory.groups.values():
            copies = self._copies(nodes, record.number)
            if copies and not any(each.group.is_leader for each in copies):
                whole = core - self._doubtful(record.number)
                if not all(is_quorum(whole, voters) for voters in max(copies, key=Hosted.rank).configurations()):
                    return True
        return False

    def _unfinished(self, core: frozenset[str]) -> str:
        nodes, ledger = self._nodes(core), self._ledger()
        if ledger is None or len(nodes) < len(core):
            return "a node of the core does not run"
        for slot, record in sorted(ledger.directory.groups.items()):
            copies = self._copies(nodes, record.number)
            if len(copies) < len(nodes):
                return f"group {slot} is not open everywhere"
            if what := self._unlevel(record, copies) or self._restless(core, ledger, copies):
                return f"in group {slot}, {what}"
        for node in nodes if ledger.directory.groups else ():
            is_held = any(  # for who fetches a snapshot, or for the minute after one has found the disk full
                seat.group._core.outgoing.index is not None or seat.now() < seat.group._core.log._save_after
                for seat in node.agreeing.seats.values()
            )
            if (segments := node.agreeing.store.statistics().segments) > 2 * SEGMENTS_MAX and not is_held:
                return f"the log of {node.name} has {segments} segments"
        return ""

    def _unlevel(self, record: GroupRecord, copies: list[Hosted]) -> str:
        oracle = self._oracle.of(record.number)
        for each in copies:
            if not each.epoch() == record.epoch == max(oracle.branches):
                return f"{each.name} is in epoch {each.epoch()}, and the ledger knows {record.epoch}"
            if not each.state.is_in_sync:
                return f"{each.name} lacks its file"
        return unfinished(map(_view, copies), quiet_since_index=oracle.newest.log.last)

    def _restless(self, core: frozenset[str], ledger: LedgerState, copies: list[Hosted]) -> str:
        leader = max((each for each in copies if each.group.is_leader), key=lambda each: each.group.status().term)
        configuration = leader.group.configuration
        wish = desired_voters(leader.slot, ledger, configuration.voters)
        reachable = {node_id(name) for name in core}
        if not wish <= configuration.voters | reachable:
            return ""  # its leader waits for somebody who is gone, and not out
        may_return = any(member.relearn for node, member in ledger.active_members().items() if node in reachable)
        if wish and wish < configuration.voters and not is_quorum(reachable, wish) and not may_return:
            return ""  # an unwanted voter must stay, because the others have no live majority
        if wish and (configuration.voters != wish or configuration.is_joint or configuration.learners):
            return f"the voters are {sorted(leader.configurations()[0])}, and others are wished for"
        options = self._world.options
        if options.is_of_files and options.seed % RESTING_EVERY:
            return ""
        return next((f"{each.name} does not sleep" for each in copies if not each.group.is_asleep), "")


def _view(hosted: Hosted) -> CoreView:
    group, waiting = hosted.group, hosted.proposing.waiting + hosted.reading.waiting
    state = hosted.state.snapshot() + hosted.index.content()
    return CoreView(hosted.name, group.is_leader, "", group.status().term, hosted.state.applied, state, waiting)
