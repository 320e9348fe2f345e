"""People and their machines: stopped for good, restarted, put to sleep, carried elsewhere; each said beforehand.

Who said that it goes is nobody's casualty: the observers' own checkers see to that. Here every story that
`nodes why` tells is compared with what `nodes` shows.
"""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger_state import LedgerState
from tests.sim.client import Clients
from tests.sim.host import Host
from tests.sim.node import Node
from tests.sim.workloads.workload import Workload, pick_weighted
from tests.sim.world import World

GAP_S = 3.0
"""Between two things that somebody does with a machine."""

GOODBYE_S = 3.0
"""Nobody waits longer until the others have heard it."""

DRAIN_S = 0.5
"""For answers under way, in the mean; meanwhile it is still there."""

HABITS = (("ask", 0.3), ("down", 0.15), ("restart", 0.15), ("sleep", 0.15), ("carry", 0.15), ("night", 0.1))
BACK_AGAIN_S = 2.0
NIGHT_S = 25 * 3600.0
"""Long enough for a key that was replaced to be dropped."""


class Partings(Workload):
    name = "partings"
    sends_away = True

    def __init__(self, world: World, clients: Clients) -> None:
        super().__init__(world, clients)
        self._moves = 0

    def begin(self, names: list[str]) -> None:
        """One person; two would have a quorum of machines off at once too often."""
        super().begin(names[:1])

    def pause(self, client: str) -> None:
        self.world.agenda.after(self.rng.expovariate(1.0 / GAP_S), self._turn, client)

    def act(self, client: str, done: Callable[[], None]) -> None:
        hosts = [host for host in self.world.alive() if not host.frozen]
        if not hosts or self.world.calm_core:
            done()
            return
        host = self.rng.choice(hosts)
        what = pick_weighted(self.rng, HABITS)
        self.world.note(client, "owner", f"{what} {host.name}")
        match what:
            case "ask":
                self.world.later(host, 0.0, self._node(host).gossip.tell_stories)
            case "carry":
                self._carry(host)
            case "night":
                # All machines sleep through it together, which to them is the same as a day in which nothing happens.
                for each in self.world.hosts.values():
                    each.clock.step_wall(NIGHT_S)
            case _:
                self._part(host, what, done)
                return
        done()

    def _node(self, host: Host) -> Node:
        assert isinstance(host.process, Node)
        return host.process

    def _carry(self, host: Host) -> None:
        """Into another network; now and then the next one there gets the address that it had."""
        self._moves += 1
        network = self.world.network
        left = network.address_of(host.name)
        network.move(host.name, f"{host.name}-{self._moves}")
        incoming = [other for other in self.world.hosts if other != host.name]
        if self.rng.random() < 0.5:
            network.move(self.rng.choice(incoming), left)

    def _part(self, host: Host, what: str, done: Callable[[], None]) -> None:
        """Say so, wait until it is heard, go, and come back when it was said, or somewhat later."""
        node, life = self._node(host), host.lives
        seconds = 1.0 + self.rng.expovariate(1.0 / self.world.options.outage_s)
        late = self.rng.choice((0.5, 1.0, 1.5))
        gone: list[bool] = []

        def go() -> None:
            if gone:
                return
            gone.append(True)
            if host.lives == life and host.process is node:
                if what != "sleep":
                    self.world.kill(host, "stopped")
                    self.world.start_later(host, 0.05 if self.world.calm_core else seconds * late)
                elif not self.world.calm_core:
                    self.world.sleep(host, seconds * late)
                    # It may have woken before its time, and nobody but itself knows.
                    self.world.agenda.after(seconds * late, self._say_back, host, life)
                else:
                    self._say_back(host, life)
            done()

        until_ms = None if what == "down" else host.clock.wall_ms() + int(seconds * 1000)
        drain = self.rng.expovariate(1.0 / DRAIN_S)
        self.world.later(host, 0.0, lambda: node.gossip.part(until_ms, lambda: self.world.agenda.after(drain, go)))
        self.world.agenda.after(GOODBYE_S, go)

    def _say_back(self, host: Host, life: int) -> None:
        """At once, or after its clock has had the time to say it."""
        delay = self.rng.choice((0.0, BACK_AGAIN_S))

        def back() -> None:
            if host.lives == life:
                self.world.later(host, 0.0, lambda: self._node(host).gossip.part(0, lambda: None))

        self.world.agenda.after(delay, back)

    def check(self, final: LedgerState) -> None:
        """In the end everyone's stories still fit."""
        for host in self.world.alive():
            self._node(host).gossip.tell_stories()
