"""A simulated leader's duties: the real `Duties`, asked when a daemon would, carried out through the node's own client.

What `consensus/ledger/duty_loop.py` does with trio; entries one after another, then the step of the configuration.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from consensus.ledger.duty_loop import PROPOSE_S, RETRY_S
from consensus.ledger.leader_duties import Duties, GossipStatus, GroupFacts, KeyMaker, MemberObservation
from consensus.ledger.ledger_entries import Entry
from consensus.ledger.records import KeyGeneration, KeyShare, Member, SecretRecord
from consensus.raft.outputs import Refusal
from daemon.base.changes import ChangeSignal
from daemon.cluster.views import group_facts
from mesh.names import NodeId
from tests.sim.client import Answer
from tests.sim.gossiping import Gossiping
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.node_consensus import Agreeing
from tests.sim.waking import Waking
from tests.sim.world import World

MOVED_AFTER_S = 4.0
"""The ten minutes of the product are more than any run."""


def make_key(purpose: str, generation: int, members: Mapping[NodeId, Member], now_ms: int) -> KeyGeneration:
    """A fresh generation for all trusted members; the sealed bytes mean nothing here."""
    shares = tuple(
        KeyShare(purpose, generation, known, b"sealed") for known, member in sorted(members.items()) if member.trusted
    )
    return KeyGeneration(purpose=purpose, generation=generation, created_ms=now_ms, shares=shares, retire=False)


def reseal(secret: SecretRecord) -> SecretRecord | None:
    """Not done here: a rewritten secret would be a write that no client of the registers made."""
    return None


class LeaderDuties:
    """Alive while the node leads; forgets everything when it does not."""

    def __init__(
        self,
        world: World,
        host: Host,
        agreeing: Agreeing,
        gossip: Gossiping,
        names: Mapping[NodeId, str],
        propose: Callable[[Entry, float, Callable[[Answer], None]], None],
        change_signal: ChangeSignal,
    ) -> None:
        self._world, self._host, self._agreeing = world, host, agreeing
        self._gossip, self._names, self._propose = gossip, names, propose
        self._me = node_id(host.name)
        self._duties: Duties | None = None
        self._waking = Waking(change_signal)
        self._busy = False

    def look(self) -> None:
        """Plan and carry out, if this node leads and nothing of an earlier plan is under way."""
        if not self._agreeing.group.is_leader:
            self._duties = None
            return
        now, state = self._agreeing.now(), self._agreeing.state
        if self._busy or not self._waking.is_due(now):
            return
        self._duties = self._duties or Duties(
            self._me, KeyMaker(make_key, reseal), moved_after_s=MOVED_AFTER_S, began=now
        )
        plan = self._duties.plan(now, self._host.clock.wall_ms(), state, self._observations(), self._facts())
        self._waking.wait(plan.again_at)
        if plan.entries:
            self._busy = True
            self._execute(list(plan.entries))
        elif plan.step is not None:
            refusal = self._agreeing.group.change_membership(now, plan.step.voters, plan.step.learners, plan.step.main)
            what = "refused" if isinstance(refusal, Refusal) else "voters"
            if isinstance(refusal, Refusal):
                self._waking.wait(now + RETRY_S)
            self._world.note(self._host.name, "duty", f"{what}: {plan.step.reason}")
            self._agreeing.perform()
        elif plan.hands_over:
            self._agreeing.group.transfer(now)
            self._waking.wait(now + RETRY_S)
            self._world.note(self._host.name, "duty", "hand over")
            self._agreeing.perform()

    def _execute(self, entries: list[Entry]) -> None:
        if not entries:
            self._busy = False
            return
        entry = entries.pop(0)
        self._world.note(self._host.name, "duty", type(entry).__name__)

        def answered(answer: Answer) -> None:
            if answer.outcome is not Outcome.DONE:
                self._waking.wait(self._agreeing.now() + RETRY_S)
            # What is refused holds up nothing that follows.
            self._execute(entries if answer.outcome in (Outcome.DONE, Outcome.REFUSED) else [])

        self._propose(entry, PROPOSE_S, answered)

    def _observations(self) -> dict[NodeId, MemberObservation]:
        return {
            view.node_id: MemberObservation(GossipStatus(view.state.value), view.since)
            for view in self._gossip.swim.view().values()
        }

    def _facts(self) -> GroupFacts:
        raft = self._agreeing.group.status().raft
        assert raft is not None, "who leads is a replica"
        return group_facts(raft, self._agreeing.group.unchecked_peer)
