"""What one replica says of terms, leaders and configurations, put before the checkers and into the trace."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.raft.outputs import BecameFollower, BecameLeader, ConfigurationChanged, LeaderReady, SteppedDown
from consensus.replica.group_effects import GroupStatus
from mesh.names import NodeId
from tests.sim.oracle import Oracle
from tests.sim.world import World


class RaftWitness:
    """Of one life of one node."""

    def __init__(self, world: World, host: str, life: str, oracle: Oracle, names: Mapping[NodeId, str]) -> None:
        self._world, self._host, self._life, self._oracle, self._names = world, host, life, oracle, names

    def see(self, event: object, status: GroupStatus) -> None:
        """One event, and how the group stands after the output that it came with was taken."""
        match event:
            case BecameLeader(term=term):
                self._oracle.leaders.leads(status.epoch, term, self._life)
                self._oracle.branch(status.epoch).log.leader_has(self._life, status.last_index, term)
                self._note("leader", term=term, index=status.last_index)
            case LeaderReady(term=term, index=index):
                self._note("ready", term=term, index=index)
            case BecameFollower(term=term, leader=leader):
                self._note("follower", f"of {'' if leader is None else self._names[leader]}", term=term)
            case SteppedDown(term=term, why=why):
                self._note("steps down", why, term=term)
            case ConfigurationChanged(index=index, configuration=configuration):
                groups = (configuration.voters, configuration.voters_outgoing, configuration.learners)
                told = [" ".join(sorted(self._names[node_id] for node_id in group)) for group in groups]
                main = "" if configuration.main is None else f" | main {self._names[configuration.main]}"
                self._note("config", " | ".join(told) + main, index=index)
                if status.leader is not None and self._life.startswith(f"{self._names[status.leader]}."):
                    voters = frozenset(self._names[node_id] for node_id in configuration.all_voters())
                    self._oracle.branch(status.epoch).voters[status.term, index] = voters
            case _:
                self._note(type(event).__name__.lower()[:12], str(event)[:90])

    def _note(self, what: str, detail: str = "", *, term: int = 0, index: int = 0) -> None:
        self._world.note(self._host, what, detail, term=term, index=index)
