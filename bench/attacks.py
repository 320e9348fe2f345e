"""Claim: an attack on a node at most doubles its latency, compared with the same attack on another node.

Two hundred addresses attack one port of a node with default limits (`tests.e2e.attackers`). The attackers and their
target app share one CPU; the daemon, a legitimate client and a second app share the other. That client has an ordinary
address and uses the attacked port: the ingress, the API with a token, or a link between nodes. For the baseline, the
same attack hits a node of another mesh on the attackers' CPU. A sample is a thousand requests, starting once the attack
is under way.
"""

from __future__ import annotations

import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.harness import Claim, Figure, Run, alternate, main
from bench.meshes import moment, scratch, unmeasured
from bench.processes import cpu_s, pss_mib
from bench.samples import NotMeasuredError, median, percentile
from mesh.errors import FreecloudError
from tests.e2e.attacked_node import MEMORY_MIB_MAX, OTHER_APP, AttackedNode, attacked_node
from tests.e2e.attackers import ATTACKS, Attack, attacked

ASKED = 1000
"""Of a hundred requests the p99 would be the second slowest, whatever all others took."""

TIMES_MAX = 2.0

REST_S = 0.1
"""A daemon that has used a fifth of this or less has cleared up after the last attack."""


@dataclass(frozen=True, slots=True)
class Stage:
    """Who is where while one attack is measured."""

    attack: Attack
    node: AttackedNode
    other: AttackedNode
    attackers_core: int
    ask: Callable[[], object]  # once, as the honest caller

    @contextmanager
    def attack_on(self, victim: AttackedNode) -> Iterator[Callable[[], Counter[str]]]:
        """Within this block it has set in; gives a way to ask for its tally."""
        moment("both nodes to be at rest", lambda: at_rest(self.node, self.other))
        attack, pinned = self.attack, ("taskset", "-c", str(self.attackers_core))
        with attacked(attack, victim.daemon.addresses[attack.door], victim.stolen_token, prefix=pinned) as tally:
            moment("the attack to set in", lambda: attack.is_under_way(tally()))
            yield tally
            if unexpected := attack.unexpected(tally()):
                raise NotMeasuredError(f"the attack missed its aim: it met {sorted(unexpected)}")

    def latencies_s(self) -> list[float]:
        """Of `ASKED` requests, one after the other."""
        taken: list[float] = []
        for _ in range(ASKED):
            began = time.monotonic()
            self.ask()
            taken.append(time.monotonic() - began)
        return taken


def measure(run: Run) -> None:
    cores = sorted(os.sched_getaffinity(0))
    if len(cores) < 2:
        raise NotMeasuredError("one core is for the attackers, another for those who are attacked")
    theirs, ours = cores[-1], cores[0]
    with scratch() as folder, unmeasured(), ExitStack() as stack:
        stack.callback(os.sched_setaffinity, 0, cores)
        os.sched_setaffinity(0, {theirs})  # and so all that is started from here
        node, other = (stack.enter_context(attacked_node(folder / name, {})) for name in ("ours", "other"))
        for thread in (0, *(int(task.name) for task in Path(f"/proc/{pid_of(node)}/task").iterdir())):
            os.sched_setaffinity(thread, {ours})
        node.deploy(OTHER_APP)
        for attack in (each for each in ATTACKS if each.kind in run.parts):
            run.note(str(attack))
            try:
                with node.honest_caller(attack.door, OTHER_APP) as ask:
                    compare(run, Stage(attack, node, other, theirs, ask))
            except (AssertionError, OSError, FreecloudError, NotMeasuredError) as error:
                run.figure(Figure(f"failures, {attack}", 1, "failure", str(error), target=1, counted=True))


def compare(run: Run, stage: Stage) -> None:
    attack, node = stage.attack, stage.node
    memory_mib: list[float] = []
    slowest_s: dict[bool, list[float]] = {True: [], False: []}  # by whether the node itself was attacked

    def sample(victim: AttackedNode) -> float:
        with stage.attack_on(victim):
            taken_s = stage.latencies_s()
            memory_mib.append(pss_mib(pid_of(node)))
        slowest_s[victim is node].append(max(taken_s))
        return percentile(taken_s, 0.99)

    attacked_s, spared_s = alternate(run.count, [partial(sample, node), partial(sample, stage.other)])
    target_s = TIMES_MAX * median(spared_s)
    run.medians(f"p99 of others' requests, {attack}", attacked_s, target=target_s, peer=("another port", spared_s))
    run.medians(f"the slowest of them, {attack}", slowest_s[True], peer=("another port", slowest_s[False]))
    run.figure(Figure(f"the daemon's memory, {attack}", max(memory_mib), "MiB", "the most seen", MEMORY_MIB_MAX))


def at_rest(*nodes: AttackedNode) -> bool:
    before_s = sum(cpu_s(pid_of(node)) for node in nodes)
    time.sleep(REST_S)
    return sum(cpu_s(pid_of(node)) for node in nodes) - before_s <= REST_S / 5


def pid_of(node: AttackedNode) -> int:
    if (pid := node.daemon.pid) is None:
        raise NotMeasuredError("a daemon has ended")
    return pid


KINDS = tuple(dict.fromkeys(attack.kind for attack in ATTACKS))
CLAIM = Claim("attacks", __doc__ or "", measure, smoke=3, full=5, parts=KINDS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
