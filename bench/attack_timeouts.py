"""Claim: attacks that only a timeout ends do no extra harm when it expires and all attackers reconnect at once.

The setup is that of `bench.attacks`, but a sample lasts until the default timeout has passed and the disconnected
attackers have returned. `--count` is the number of timeout periods.
"""

from __future__ import annotations

import sys
import time

from bench.attacks import TIMES_MAX, Stage, pid_of, stage_each
from bench.harness import Claim, Figure, Peer, Run, main
from bench.processes import pss_mib
from bench.samples import NotMeasuredError, percentile
from daemon.config.limits import NodeLimits
from tests.e2e.attacked_node import MEMORY_MIB_MAX, AttackedNode
from tests.e2e.attackers import ATTACKS

DEFAULTS = NodeLimits()
LIMITS = {
    "idle": (DEFAULTS.http_head_s, ("http_head_s",)),
    "slow-loris": (DEFAULTS.http_head_s, ("limit.head-time",)),
    "absent-bodies": (DEFAULTS.http_body_idle_s, ("limit.body-time", "limit.uploads")),
    "trickles": (DEFAULTS.http_body_idle_s, ("limit.body-time",)),
    "mute-websockets": (2 * DEFAULTS.websocket_ping_s, ("websocket_ping_s", "limit.send-time")),
}
"""Seconds, and what the node counts then. Bodies at the ingress give way to each other before, as handshakes do."""

RETURN_S = 5.0


def measure(run: Run) -> None:
    stage_each(run, (attack for attack in ATTACKS if attack.kind in LIMITS), compare)


def compare(run: Run, stage: Stage) -> None:
    attack = stage.attack
    limit_s, counters = LIMITS[attack.kind]
    memory_mib: list[float] = []

    def sample(victim: AttackedNode) -> list[float]:
        taken_s: list[float] = []
        before = victim.counted()
        with stage.attack_on(victim):
            until = time.monotonic() + run.count * limit_s + RETURN_S
            while time.monotonic() < until:
                taken_s += stage.latencies_s()
                memory_mib.append(pss_mib(pid_of(stage.node)))
            if not (victim.counted() - before).keys() & set(counters):
                raise NotMeasuredError(f"nobody has met {' or '.join(counters)}")
        return taken_s

    ours, spared = sample(stage.node), sample(stage.other)
    p99_s, spared_s, basis = percentile(ours, 0.99), percentile(spared, 0.99), f"of {len(ours)}"
    beside = Peer("another port", spared_s)
    run.figure(Figure(f"p99 of others' requests, {attack}", p99_s, "s", basis, TIMES_MAX * spared_s, beside))
    run.figure(Figure(f"the slowest of them, {attack}", max(ours), "s", basis, peer=Peer("another port", max(spared))))
    run.figure(Figure(f"the daemon's memory, {attack}", max(memory_mib), "MiB", "the most seen", MEMORY_MIB_MAX))


CLAIM = Claim("attack_timeouts", __doc__ or "", measure, smoke=1, full=1, realtime=False, parts=tuple(LIMITS))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
