"""Voters changed by several at once, straight through the leader, so that joint configurations mean something.

The leader's duties change one voter at a time, whose majorities always overlap; here whole sets are exchanged, and
the duties, which want it otherwise, work against it. No set is asked for that the faults' budget could not bear; now
and then one that cannot be meant, or a node that does not lead.
"""

from __future__ import annotations

from collections.abc import Callable

from mesh.names import NodeId
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.node import Node
from tests.sim.workloads.workload import Operator

VOTERS_MIN = 3
WRONG_SHARE = 0.2


class Reconfiguration(Operator):
    name = "reconfiguration"
    pauses = 4

    def act(self, client: str, done: Callable[[], None]) -> None:
        leading = [host for host in self.world.alive() if host.process is not None and host.process.leads()]
        whole = [name for name in self.world.hosts if name not in self.world.suspects]
        size = self.rng.randint(VOTERS_MIN, 5)
        if not leading or len(whole) < VOTERS_MIN:
            done()
            return
        wanted = sorted(self.rng.sample(whole, min(size, len(whole))))
        operation = self.clients.begin(client, "voters", leading[0].name, " ".join(wanted))
        host = self.rng.choice(self.world.alive()) if self.rng.random() < WRONG_SHARE else leading[0]
        ask = self._ask_wrongly if self.rng.random() < WRONG_SHARE else self._change
        self.world.later(host, 0.0, lambda: ask(host, frozenset(wanted)))
        operation.finish(self.world.agenda.now, Outcome.NOTHING, answer="asked")
        done()

    def _ask_wrongly(self, host: Host, wanted: frozenset[str]) -> None:
        """For no voters, for voters that are learners as well, or for those that are no learners yet."""
        node = host.process
        assert isinstance(node, Node)
        ids = frozenset(node_id(name) for name in wanted)
        voters, learners = self.rng.choice(((frozenset[NodeId](), ids), (ids, ids), (ids, frozenset[NodeId]())))
        known = node.agreeing.group.configuration
        if not voters or voters & learners or voters - known.voters - known.learners:
            taken = node.agreeing.group.change_membership(node.agreeing.now(), voters, learners)
            assert not isinstance(taken, int), "nobody can mean that"  # a refusal, of whichever program
            node.agreeing.perform()

    def _change(self, host: Host, wanted: frozenset[str]) -> None:
        """Learners first, those of the wanted that are none yet; then the voters, if they have caught up."""
        node = host.process
        assert isinstance(node, Node)
        members = node.state.active_members()
        ids = {node_id(name) for name in wanted}
        if not all(known in members and not members[known].relearn for known in ids):
            return
        configuration = node.agreeing.group.configuration
        fresh = ids - configuration.voters - configuration.learners
        now = node.agreeing.now()
        if fresh:
            learners = frozenset(configuration.learners | fresh)
            node.agreeing.group.change_membership(now, configuration.voters, learners)
        else:
            node.agreeing.group.change_membership(now, frozenset(ids), frozenset(configuration.voters - ids))
        node.agreeing.perform()
