"""Apps in the calm: what is deployed now has to run within a bound, and then be replaced without a gap.

First every app gets a release that behaves; whatever the faults have left of earlier ones must go by itself. Then come
planned changes, during which no more replicas may be missing than the manifest allows.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

from consensus.ledger.ledger_entries import Entry
from consensus.ledger.ledger_state import LedgerState
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, Resources
from tests.sim.checkers.gossip import disagreements
from tests.sim.checkers.placed import able_nodes, difference
from tests.sim.checkers.violation import Violation
from tests.sim.client import Answer
from tests.sim.cluster import Cluster
from tests.sim.history import Outcome
from tests.sim.identities import node_id
from tests.sim.own_record import takes_apps
from tests.sim.shims import Run
from tests.sim.workloads.deployments import FRONT, MANIFESTS, deploy
from tests.sim.workloads.membership import change

SETTLED_S_MAX = 180.0
"""An exclusive app may have to wait for a node that has flapped: 96 s, then 15 s, and a start."""

LOOK_S = 0.1
STEADY_S = 2.0
PROPOSE_S = 5.0
WELL = (("START_S", "0.2"),)

ROLLOUT_S = 40.0
"""Long enough for a slow start. A rollback would bring back a release that may fail by itself."""


class CalmApps:
    """The last act of a run in which apps are followed.

    Args:
        run_until: Lets the world go on to this time.
    """

    def __init__(self, cluster: Cluster, core: frozenset[str], run_until: Callable[[float], None]) -> None:
        self._cluster, self._core, self._run_until = cluster, core, run_until
        self._world = cluster.world

    def follow(self) -> None:
        """Raises `Violation` for what is not as it was wanted when the bound has passed."""
        self._welcome_back()
        for manifest in MANIFESTS:
            self._deploy(manifest)
        self._settle("after a deployment")
        deaths = dict(self._world.deaths)
        self._deploy(FRONT)
        self._settle("after a rolling update", deaths)
        nodes = sorted(one.node for one in self._state().assignments.values() if one.app == FRONT.name)
        self._agree(lambda state: change(nodes[0], draining=True))
        self._settle("after a drain", deaths)

    def _state(self) -> LedgerState:
        return self._cluster.final_state()

    def _welcome_back(self) -> None:
        """Wait until nobody is out or suspected for a while: who is gets nothing, and nothing moves there later."""
        end = self._world.agenda.now + SETTLED_S_MAX
        steady_since = self._world.agenda.now
        while self._world.agenda.now < steady_since + STEADY_S:
            if self._world.agenda.now >= end:
                raise Violation("placed", "a node is back for long and still out or suspected")
            self._run_until(self._world.agenda.now + LOOK_S)
            if not self._is_everybody_there():
                steady_since = self._world.agenda.now

    def _is_everybody_there(self) -> bool:
        views = self._cluster.gossip_views(self._core)
        others = set(self._world.hosts) - self._core
        are_out = any(node in self._state().outs for node in self._nodes())
        return not are_out and not disagreements(views, self._core & set(views), others)

    def _deploy(self, manifest: Manifest) -> None:
        rollout = replace(manifest.rollout, deadline_s=ROLLOUT_S)
        wanted = replace(manifest, env=WELL, resources=Resources(cpu=0.01), rollout=rollout)
        self._agree(lambda state: deploy(state, wanted))

    def _agree(self, entry: Callable[[LedgerState], Entry]) -> None:
        """Propose it until it is done: an app that is being removed refuses its successor."""
        end = self._world.agenda.now + SETTLED_S_MAX
        while self._world.agenda.now < end:
            answers: list[Answer] = []
            node = next(node for name in sorted(self._core) if (node := self._cluster.node(name)) is not None)
            node.propose(entry(node.state), PROPOSE_S, answers.append)
            while not answers and self._world.agenda.now < end:
                self._run_until(self._world.agenda.now + LOOK_S)
            if answers and answers[0].outcome is Outcome.DONE:
                return
        raise Violation("placed", "in the calm, no change of an app gets through")

    def _settle(self, when: str, deaths: dict[str, int] | None = None) -> None:
        end = self._world.agenda.now + SETTLED_S_MAX
        what = "not looked at yet"
        while what and self._world.agenda.now < end:
            self._run_until(self._world.agenda.now + LOOK_S)
            what = next((lack for manifest in MANIFESTS if (lack := self._difference(manifest))), "")
            if deaths == self._world.deaths:
                self._check_available()
        if what:
            raise Violation("placed", f"{SETTLED_S_MAX:.0f} s {when}: {what}")

    def _difference(self, manifest: Manifest) -> str:
        state = self._state()
        able = able_nodes(state, manifest, self._nodes())
        return difference(state, manifest, self._runs(), able, self._core) if able else ""

    def _nodes(self) -> list[NodeId]:
        return [node_id(name) for name in sorted(self._core) if takes_apps(name)]

    def _runs(self) -> Iterable[Run]:
        return [run for host in self._world.hosts.values() for run in host.runs.values()]

    def _check_available(self) -> None:
        """Nobody has died: what is missing now was taken away by a plan."""
        serving = sum(run.serves for run in self._runs() if run.plan.app == FRONT.name)
        least = FRONT.replicas - FRONT.rollout.max_unavailable
        if serving < least:
            raise Violation("available", f"a planned change leaves {serving} of {FRONT.name}, {least} have to stay")
