"""What people ask of the scheduler: deploy, deploy something broken, scale, remove, look at a plan.

Nodes drain by the `membership` workload. One client is enough: a mesh whose every app is redeployed each second has
no replica that lives long enough to tell anything.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace

from consensus.ledger.ledger_entries import Entry, PutRelease, RemoveApp, ScaleApp
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Release
from scheduler.manifest.manifest import Health, Manifest, Resources, Restart, Rollout, Spread, encode_manifest
from tests.sim.checkers.violation import Violation
from tests.sim.host import Host
from tests.sim.node import Node
from tests.sim.workloads.workload import Workload, pick_weighted

STEPS_MAX = 40
"""Of a plan for one app: each of a few replicas comes once and goes once."""

THINK_S = 1.5
"""Mean pause between two wishes."""

RESTART = Restart(backoff_max_s=5.0)
ROLLOUT = Rollout(deadline_s=6.0)
FRONT = Manifest("front", "serve", replicas=3, spread=Spread.ZONE, restart=RESTART, rollout=ROLLOUT)
BACK = Manifest(
    "back",
    "serve",
    replicas=2,
    constraints=(("disk", "ssd"),),
    spread=Spread.NODE,
    restart=replace(RESTART, give_up_after=3),
    rollout=replace(ROLLOUT, max_unavailable=1),
)
ONE = Manifest("one", "serve", exclusive=True, restart=RESTART, rollout=replace(ROLLOUT, deadline_s=40.0))
MANIFESTS = (FRONT, BACK, ONE)
NEEDS = (
    *[Resources(cpu=0.1)] * 6,
    Resources(cpu=100.0),
    Resources(memory_bytes=1 << 40),
    Resources(disk_bytes=1 << 40),
)
"""What a replica asks for; the last three have room nowhere."""

HEALTH = Health(path="/health", interval_s=1.0)


class Deployments(Workload):
    name = "deployments"

    def begin(self, names: list[str]) -> None:
        super().begin(names[:1])

    def pause(self, client: str) -> None:
        self.world.agenda.after(self.rng.expovariate(1.0 / THINK_S), self._turn, client)

    def act(self, client: str, done: Callable[[], None]) -> None:
        host = self.clients.any_host(self.rng)
        manifest = self.rng.choice(MANIFESTS)
        what = pick_weighted(self.rng, (("deploy", 0.5), ("scale", 0.25), ("plan", 0.15), ("remove", 0.1)))
        if what == "plan":
            self._ask_for_plan(host, manifest)
            done()
            return
        wish: Callable[[LedgerState], Entry | None]
        match what:
            case "deploy":
                wanted = variant(self.rng, manifest)
                wish = lambda state: deploy(state, wanted)  # noqa: E731 - one of three
            case "scale":
                replicas = self.rng.randint(0, 4)
                wish = lambda state: ScaleApp(manifest.name, replicas)  # noqa: E731
            case _:
                wish = lambda state: RemoveApp(manifest.name)  # noqa: E731
        self.clients.propose(host, self.clients.begin(client, what, manifest.name), wish, done)

    def _ask_for_plan(self, host: Host, manifest: Manifest) -> None:
        """What would come of a deployment, at this node: it has an end."""
        node = host.process
        if not isinstance(node, Node):
            return

        def show() -> None:
            told = node.scheduling.forecast(manifest)
            if len(told.steps) > STEPS_MAX:
                raise Violation("forecast", f"a plan for {manifest.name} has {len(told.steps)} steps: {told.steps[-1]}")

        self.world.later(host, 0.0, show)


def variant(rng: random.Random, manifest: Manifest) -> Manifest:
    """This app as somebody deploys it today: other needs, another behaviour, now and then another rule."""
    rollout = replace(manifest.rollout, rollback=rng.random() < 0.8)
    wanted = replace(manifest, env=behaviour(rng), resources=rng.choice(NEEDS), rollout=rollout)
    if rng.random() < 0.3:
        wanted = replace(wanted, spread=rng.choice(tuple(Spread)))
    return replace(wanted, constraints=(("disk", rng.choice(("ssd", "tape"))),)) if rng.random() < 0.2 else wanted


def behaviour(rng: random.Random) -> tuple[tuple[str, str], ...]:
    """How a release behaves: most are well, some never get healthy, some crash or fall ill now and then."""
    start = ("START_S", f"{rng.uniform(0.1, 1.0):.2f}")
    chance, well_s = rng.random(), rng.uniform(0.5, 20.0)
    if chance < 0.2:
        return (("BROKEN", "yes"), start)
    if chance < 0.5:
        return (("CRASH_S" if chance < 0.4 else "SICK_S", f"{well_s:.1f}"), start)
    return (start,)


def deploy(state: LedgerState, manifest: Manifest) -> Entry:
    """The entry of this app's next release."""
    number = max((number for name, number in state.releases if name == manifest.name), default=0) + 1
    encoded = encode_manifest(replace(manifest, health=HEALTH))
    return PutRelease(Release(manifest.name, number, f"{number:064x}", 1000, encoded, "", 0, ()), manifest.replicas)
