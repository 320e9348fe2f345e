"""The time that the hosted node needs to be back after a short fault, in a mesh without load."""

from __future__ import annotations

import time
from pathlib import Path

from bench.endurance.faults import Fault, partition, power_cut
from bench.endurance.machines import Mesh, started_mesh
from bench.harness import Figure, Run
from tests.e2e.cluster import wait_until

AWAY_S, BACK_S, BACK_S_MAX = 5, 10.0, 180

CALM_S = 65
"""The pause before each fault. A node logs the loss of a hosted node only once a minute."""

FAULTS = (Fault(power_cut, "hosted"), Fault(partition, "hosted"))


def measure_return(run: Run, evidence: Path) -> None:
    """Report the times from the end of each fault. After a power cut, they include the start of the daemon."""
    with started_mesh({}, evidence) as mesh:
        for fault in FAULTS:
            wait_until("all nodes are alive", lambda: _is_linked(mesh))
            time.sleep(CALM_S)
            with fault.inject(mesh):
                time.sleep(AWAY_S)
                repaired = time.monotonic()
            linked_s = logged_s = time.monotonic() - repaired
            while (since_s := time.monotonic() - repaired) < BACK_S_MAX:
                linked_s = linked_s if _is_linked(mesh) else since_s
                logged_s = logged_s if _is_logged_alive(mesh) else since_s
                if since_s > max(linked_s, logged_s) + BACK_S:  # a dead link may still have looked open
                    break
                time.sleep(0.2)
            name, basis = f"{fault} for {AWAY_S} s", "the last time that any trusted node disagreed"
            run.figure(Figure(f"{name}: until it counts as alive", linked_s, "s", basis, BACK_S))
            run.figure(Figure(f"{name}: until the events say so", logged_s, "s", basis, BACK_S))


def _is_linked(mesh: Mesh) -> bool:
    return all(node.status()["nodes"]["alive"] == len(mesh.trusted) + 1 for node in mesh.trusted)


def _is_logged_alive(mesh: Mesh) -> bool:
    for node in mesh.trusted:
        events = node.client.lines("GET", "/v1/events", query={"follow": 0})
        kinds = [each["kind"] for each in events if each["text"].startswith("hosted is ")]
        if kinds[-1:] == ["node.down"]:
            return False
    return True
