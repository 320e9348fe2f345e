"""The owner of two machines: chooses the main node, switches the waiting, restarts nodes, and adds or retires one."""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger_entries import Entry, MarkLeaving, SetMainNode
from consensus.ledger.ledger_state import LedgerState
from tests.sim.faults.chance import outage
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.tales.telling import change
from tests.sim.workloads.workload import Operator, pick_weighted

CHOICES = (("main", 0.3), ("wait", 0.1), ("restart", 0.3), ("always-on", 0.3))
STOP_S_MAX = 2.0
"""The daemon waits until it is no voter. This node may stop earlier, as when that wait times out."""


class Pairing(Operator):
    name = "pairing"
    pauses = 8

    def act(self, client: str, done: Callable[[], None]) -> None:
        host = self.clients.any_host(self.rng)
        subject = node_id(self.rng.choice(list(self.world.hosts)))
        what = pick_weighted(self.rng, CHOICES)
        is_rare = self.rng.random() < 0.3

        def entry(state: LedgerState) -> Entry | None:
            if what == "main":
                return SetMainNode(subject)
            if what == "wait":
                return SetMainNode(waits_for_both=is_rare)
            if what == "always-on":
                return change(subject, may_vote=not is_rare)
            return self._restart(host, state)

        self.clients.propose(host, self.clients.begin(client, what, host.name), entry, done)

    def _restart(self, host: Host, state: LedgerState) -> Entry | None:
        if host.process is None or host.name in self.world.copies or self.world.operators:
            return None
        self.world.agenda.after(self.rng.uniform(0.0, STOP_S_MAX), self._stop, host)
        return MarkLeaving(host.process.start_mark().counter)

    def _stop(self, host: Host) -> None:
        self.world.kill(host, "stopped")
        self.world.start_later(host, 0.1 if self.world.calm_core else outage(self.world, self.rng))
