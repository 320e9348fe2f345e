"""A member that says what is not so: a broken build, or a machine that somebody else has taken over.

It speaks with its own key in datagrams, asks, and answers. Nobody may believe of a third what the third never signed
(`checkers/gossip_signatures.py`), no answer may be longer than a control message, and no call may go on for ever.
"""

from __future__ import annotations

from collections.abc import Callable

from gossip.messages import GOSSIP, PushPullReply
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.lies import Liar
from tests.sim.node import Node
from tests.sim.workloads.workload import Operator

LIES_FOR_S = 2.0
FLOOD = 400
FLOOD_SHARE = 0.01
ENDLESS_S = 20.0
ENDLESS_SHARE = 0.02
"""Both are dear: many messages that move nothing."""


class Liars(Operator):
    name = "liars"
    pauses = 4

    def act(self, client: str, done: Callable[[], None]) -> None:
        hosts = [host for host in self.world.alive() if not host.frozen]
        if len(hosts) > 1:
            host, other = self.rng.sample(hosts, 2)
            self.world.note(client, "liar", f"{host.name} to {other.name}")
            self.world.later(host, 0.0, lambda: self._lie(host, other))
        done()

    def _lie(self, host: Host, other: Host) -> None:
        """In a datagram, by a call, and in what it answers for a while."""
        node = host.process
        assert isinstance(node, Node)
        gossip, known = node.gossip, node.gossip.swim._push_pull_state
        liar = Liar(self.rng, node_id(host.name), [known.facts(one) for one in known.ids()])
        target = node_id(other.name)
        gossip.send_datagram(other.name, liar.packet(target))
        if self.rng.random() < FLOOD_SHARE:
            for _ in range(FLOOD):
                gossip.send_datagram(other.name, liar.flood())
        gossip.ask(target, liar.request(), self._answered)
        endless = self.rng.random() < ENDLESS_SHARE
        gossip.answers = liar.answer_for_ever if endless else liar.answer
        self.world.agenda.after(ENDLESS_S if endless else LIES_FOR_S, setattr, gossip, "answers", None)

    def _answered(self, reply: object) -> None:
        """The honest one's answer passes on the control lane, whatever it was asked."""
        if isinstance(reply, PushPullReply):
            GOSSIP.encode(reply)
