"""Five voters under every way in which links between them can be missing: `python -m tests.sim.cut_graphs`.

What theory allows: no write is acknowledged outside a connected part that holds a majority. Among five, such a part
always has somebody who is linked with a majority, itself included, and so can lead. So all of that part can be served,
if others bring their writes to the leader (`consensus.proposals.forwarding`), and nobody else.

What is checked: every node writes at the moment of the cut, and exactly those are acknowledged within ten election
timeouts. There is one leader, and it keeps its term for ten timeouts more; then the same nodes are served again. Where
nobody can lead, whoever asks then is told that nothing happened. Healed, all are served and agree within ten timeouts.

Real daemons also make links through a third node (mesh/peers/relay.py). That is not simulated: here all do without.

Source: Ng et al., "Omni-Paxos: Breaking the Barriers of Partial Connectivity" (EuroSys 2023), §2, for the graphs in
which Raft without PreVote and CheckQuorum never comes to rest.
"""

from __future__ import annotations

import argparse
import itertools
import multiprocessing
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial

from tests.sim.client import Answer
from tests.sim.cluster import Cluster
from tests.sim.history import Outcome
from tests.sim.network import CALM
from tests.sim.node import Node
from tests.sim.options import Options, draw
from tests.sim.workloads.registers import write

NODES = ("n1", "n2", "n3", "n4", "n5")
PAIRS = tuple(itertools.combinations(NODES, 2))
GRAPHS = 1 << len(PAIRS)
MAJORITY = 3
TIMEOUTS = 10
ELECTION_S = 1.0
"""The longest election timeout of the product."""

WITHIN_S = TIMEOUTS * ELECTION_S
BOOTSTRAP_S = 60.0
SETTLE_S = 1.0
"""For the change of voters to end everywhere: half way through it, two majorities are needed."""


@dataclass(frozen=True, slots=True)
class Told:
    """One graph: who could lead, who leads, how many were served and when the last was, and "" or what is wrong."""

    graph: int
    could_lead: int
    leader: str
    served: int
    took_s: float
    wrong: str = ""


def options(graph: int) -> Options:
    """A calm mesh of five voters with the product's times."""
    drawn = draw(1)
    times = replace(drawn.constants, heartbeat_s=0.15, election_s_min=0.5, election_s_max=ELECTION_S)
    return replace(
        drawn, seed=graph, nodes=5, voters=5, network=CALM, faults=(), workloads=(), drift=0.0, constants=times
    )


def neighbours(graph: int) -> dict[str, set[str]]:
    """Whom each node reaches, itself included; bit n of the graph is the n-th pair's link."""
    reach = {name: {name} for name in NODES}
    for place, (one, other) in enumerate(PAIRS):
        if graph >> place & 1:
            reach[one].add(other)
            reach[other].add(one)
    return reach


def around(graph: int, name: str, links: int) -> set[str]:
    """Who is at most so many links away from this node."""
    reach, found = neighbours(graph), {name}
    for _ in range(links):
        found = {other for one in found for other in reach[one]}
    return found


class Writes:
    """One write at every node, begun now: what each was told, and when those that were served were."""

    def __init__(self, cluster: Cluster, value: str, timeout_s: float) -> None:
        self._agenda = cluster.world.agenda
        self._began, self._timeout_s = self._agenda.now, timeout_s
        self.answers: dict[str, Answer] = {}
        self.served: dict[str, float] = {}
        for name, node in nodes_of(cluster).items():
            entry = write(node.state, f"{value} {name}", value)
            assert entry is not None
            node.propose(entry, timeout_s, partial(self._note, name))

    def _note(self, name: str, answer: Answer) -> None:
        self.answers[name] = answer
        if answer.outcome is Outcome.DONE:
            self.served[name] = self._agenda.now - self._began

    def wait(self) -> set[str]:
        """Until all have their answer; who was served."""
        if len(self.answers) < len(NODES):
            self._agenda.run_until(self._began + 2 * self._timeout_s, lambda: len(self.answers) == len(NODES))
        return set(self.served)


def run(graph: int) -> Told:
    """Cut, write at every node, watch the leader, write again, heal, compare."""
    cluster = Cluster(options(graph))
    cluster.bootstrap(BOOTSTRAP_S)
    agenda, network, reach = cluster.world.agenda, cluster.world.network, neighbours(graph)
    agenda.run_until(agenda.now + SETTLE_S)
    assert all(set(node.configurations()) == {frozenset(NODES)} for node in nodes_of(cluster).values())
    cuts = [(one, other) for one in NODES for other in NODES if other not in reach[one]]
    for one, other in cuts:
        network.cut(one, other)
    first = Writes(cluster, "cut", WITHIN_S)
    agenda.run_until(agenda.now + WITHIN_S, lambda: bool(first.served))
    term = max(leaders_of(cluster).values(), default=0)  # a deposed one may not know yet
    if first.served:
        agenda.run_until(agenda.now + WITHIN_S)
    later = Writes(cluster, "later", ELECTION_S)
    served = [first.wait(), later.wait()]
    leaders = leaders_of(cluster)
    took_s = max(first.served.values(), default=0.0)
    able = sum(len(each) >= MAJORITY for each in reach.values())
    told = Told(graph, able, " and ".join(leaders), len(first.served), took_s)
    if wrong := judge(graph, leaders, term=term, served=served, took_s=took_s):
        return replace(told, wrong=wrong)
    if not leaders and [answer.outcome for answer in later.answers.values()] != [Outcome.NOTHING] * len(NODES):
        return replace(told, wrong=f"not all know what became of a write that nobody could take: {later.answers}")
    for one, other in cuts:
        network.mend(one, other)
    return replace(told, wrong=judge_healed(cluster))


def judge(graph: int, leaders: dict[str, int], *, term: int, served: list[set[str]], took_s: float) -> str:
    """What is wrong, or "".

    Args:
        leaders: Who leads in the end, in which term.
        term: In which the first write was acknowledged.
        served: Who was, in each round of writes.
        took_s: From the cut to the last acknowledgement of the first round.
    """
    connected = {name for name in NODES if len(around(graph, name, len(NODES))) >= MAJORITY}
    if outside := {name for each in served for name in each} - connected:
        return f"{sorted(outside)} acknowledged a write without a majority"
    if len(leaders) != 1:
        return f"{len(leaders)} lead: {sorted(leaders)}" if connected or leaders else ""
    (leader,) = leaders
    if len(around(graph, leader, 1)) < MAJORITY:
        return f"{leader} leads without a majority"
    if leaders[leader] != term:
        return f"the leader of term {term} did not stay: {leader} leads in term {leaders[leader]}"
    if any(each != connected for each in served):
        return f"{sorted(connected)} have a way to {leader}, and {[sorted(each) for each in served]} were served"
    return f"served only after {took_s:.1f} s" if took_s > WITHIN_S else ""


def judge_healed(cluster: Cluster) -> str:
    """What is wrong once all links are back, or ""."""
    agenda, nodes = cluster.world.agenda, nodes_of(cluster).values()
    limit = agenda.now + WITHIN_S
    writes = Writes(cluster, "healed", WITHIN_S)
    if writes.wait() != set(NODES):
        return f"healed, and not all are served: {writes.answers}"
    last = max(answer.revision for answer in writes.answers.values())
    is_level = agenda.run_until(
        limit, lambda: len(at := {node.state.applied for node in nodes}) == 1 and min(at) >= last
    )
    return "" if is_level and len({node.state.digest() for node in nodes}) == 1 else "healed, and not all agree"


def nodes_of(cluster: Cluster) -> dict[str, Node]:
    nodes = {name: node for name in NODES if (node := cluster.node(name)) is not None}
    assert len(nodes) == len(NODES), "nobody died"
    return nodes


def leaders_of(cluster: Cluster) -> dict[str, int]:
    """Who leads by its own account, and in which term."""
    groups = {name: node.agreeing.group for name, node in nodes_of(cluster).items()}
    return {name: group.status().term for name, group in groups.items() if group.is_leader}


def kinds() -> Iterator[int]:
    """One graph of each kind: of those that differ in names alone the largest, where n1, who leads, has few links."""
    orders = list(itertools.permutations(range(len(NODES))))
    place = {pair: number for number, pair in enumerate(itertools.combinations(range(len(NODES)), 2))}
    moved = [[place[min(o[a], o[b]), max(o[a], o[b])] for a, b in place] for o in orders]
    for graph in range(GRAPHS):
        bits = [number for number in range(len(PAIRS)) if graph >> number & 1]
        if all(sum(1 << to[number] for number in bits) <= graph for to in moved):
            yield graph


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.cut_graphs", description=__doc__)
    parser.add_argument("--kinds", action="store_true", help="one of each kind, 34, instead of all 1,024")
    arguments = parser.parse_args()
    graphs = list(kinds()) if arguments.kinds else list(range(GRAPHS))
    with multiprocessing.get_context("forkserver").Pool() as pool:
        told = pool.map(run, graphs, chunksize=4)
    able = [one for one in told if one.could_lead]
    right = [one for one in able if not one.wrong]
    linked, near, connected = (sum(len(around(one.graph, one.leader, far)) for one in right) for far in (1, 2, 4))
    print(
        f"{len(told)} graphs of five voters; {len(able)} have a connected majority, {len(right)} of them serve rightly"
    )
    print(f"nodes served: {sum(one.served for one in told)} of {len(NODES) * len(told)}; theory allows {connected}")
    print(f"of these {near - linked} are two links from the leader, and {connected - near} three")
    print(
        f"slowest acknowledgement: {max(one.took_s for one in told):.1f} s after the cut, of {WITHIN_S:.0f} s allowed"
    )
    for one in told:
        if one.wrong:
            links = " ".join(f"{a}-{b}" for place, (a, b) in enumerate(PAIRS) if one.graph >> place & 1)
            print(f"WRONG graph {one.graph} ({links}): {one.wrong}")
    return 1 if any(one.wrong for one in told) else 0


if __name__ == "__main__":
    sys.exit(main())
