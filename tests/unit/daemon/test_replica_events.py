"""Each out-of-memory kill in gossip becomes one event."""

from __future__ import annotations

from daemon.monitoring.events.replica_events import MemoryKills
from gossip.record import ReplicaHealth
from scheduler.agent.diagnosis import children_out_of_memory
from scheduler.manifest.manifest import Manifest
from scheduler.runtimes.runtime import oom_message
from tests.unit.scheduler.test_reconcile import running

KILLED = oom_message(128 << 20)


def test_a_kill_is_reported_once_however_the_detail_changes() -> None:
    cluster, kills = running(Manifest("web", "python app.py"), count=1), MemoryKills()

    def observe(health: ReplicaHealth, restarts: int, detail: str) -> list[str]:
        cluster.health["web-1"], cluster.restarts["web-1"], cluster.details["web-1"] = health, restarts, detail
        return kills.observe(map(cluster.record, cluster.machines))

    assert observe(ReplicaHealth.BACKING_OFF, 1, f"{KILLED}; restarting in 1 s") == [f"web-1 on n1: {KILLED}"]
    assert not observe(ReplicaHealth.STARTING, 1, f"started; previous run: {KILLED}")
    assert observe(ReplicaHealth.BACKING_OFF, 2, f"cannot start: {KILLED}") == [f"web-1 on n1: {KILLED}"]
    assert not observe(ReplicaHealth.HEALTHY, 2, "")
    one, two = children_out_of_memory(1, KILLED), children_out_of_memory(2, KILLED)
    assert observe(ReplicaHealth.HEALTHY, 2, one) == [f"web-1 on n1: a child process was {KILLED}"]
    assert not observe(ReplicaHealth.UNHEALTHY, 2, "no response within 1 s")
    assert not observe(ReplicaHealth.HEALTHY, 2, one)
    assert observe(ReplicaHealth.HEALTHY, 2, two) == [f"web-1 on n1: 2 child processes were {KILLED}"]
