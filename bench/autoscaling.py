"""Claim: a tenfold step in load takes an app from 1 replica to its maximum within a minute, and no request fails.

k6 sends 10 requests a second through two of three nodes, then 100 for `--count` seconds, then none. Each request
takes the app 200 ms. The third node is the leader, which is killed with its replicas two seconds after the step.
Afterwards the app must reach zero, and fifty requests at once must wake it once. There is no peer.
"""

from __future__ import annotations

import sys
import time
from concurrent.futures import ThreadPoolExecutor

from bench.harness import Claim, Figure, Run, main
from bench.k6.runner import k6, targets
from bench.meshes import APP, app, deploy, manifest_with, mesh, moment, scratch
from tests.e2e.cluster import Daemon

NODES = 3
REPLICAS_MAX = 6
LOW_RATE, LOW_S = 10, 20
COOLDOWN_S = 20
KILL_AFTER_S = 2.0
VISITORS = 50

SETTINGS = {
    "replicas": None,
    "command": "python3 slow.py",
    "resources": {"cpu": 0.25, "memory": "64Mi", "disk": "64Mi"},
    "autoscale": {"min": 0, "max": REPLICAS_MAX, "requests": 3, "cooldown": f"{COOLDOWN_S}s"},
}
SLOW_APP = """
import time
import app

def do_GET(self, serve=app.Handler.do_GET):
    if self.path != "/health":
        time.sleep(0.2)
    serve(self)

app.Handler.do_GET = do_GET
app.main()
"""


def measure(run: Run) -> None:
    with scratch() as folder, mesh(folder, NODES) as ours:
        ours.wait_voters()
        deploy(ours.nodes[0], manifest_with(folder, APP, SETTINGS, {"slow.py": SLOW_APP}))
        leader = ours.leader()
        others = [node for node in ours.nodes if node is not leader]
        _step(run, leader, others)
        began = time.monotonic()
        moment("the app to reach zero", lambda: not app(others[0])["placed"], limit_s=20 * COOLDOWN_S)
        run.figure(Figure("last request until zero", time.monotonic() - began, "s", f"cooldown {COOLDOWN_S} s"))
        _wake(run, others)


def _step(run: Run, leader: Daemon, others: list[Daemon]) -> None:
    steps = f"{LOW_RATE}:{LOW_S}s,{10 * LOW_RATE}:{run.count}s"
    with k6("ingress.js", TARGETS=targets(others, "ingress"), APP=APP, STEPS=steps, VUS=1000) as load:
        moment("k6 to start", lambda: any(node.client.get("/v1/ingress")["requests"] for node in others))
        time.sleep(LOW_S)
        began = time.monotonic()
        run.figure(Figure("replicas before the step", app(others[0])["replicas"], "", f"{LOW_RATE} requests/s"))
        time.sleep(KILL_AFTER_S)
        leader.destroy()
        moment("the maximum", lambda: _healthy(others[0], without=leader) == REPLICAS_MAX, limit_s=run.count)
        basis = f"{REPLICAS_MAX} healthy replicas"
        run.figure(Figure("step until the maximum", time.monotonic() - began, "s", basis, target=60))
        summary = load.summary()
    for _, error in summary.failures[:10]:
        run.note(error)
    basis = f"of {summary.requests}, with {summary.count('dropped_iterations')} that k6 could not start"
    run.figure(Figure("failed requests", summary.failed, "", basis, target=1, counted=True))
    run.figure(Figure("latency", summary.p99_ms, "ms", "p99"))


def _healthy(node: Daemon, without: Daemon) -> int:
    time.sleep(0.2)
    return sum(replica["health"] == "healthy" and replica["node"] != without.name for replica in app(node)["placed"])


def _wake(run: Run, nodes: list[Daemon]) -> None:
    earlier = app(nodes[0])["autoscaler"]["changes"]
    for change in reversed(earlier):
        run.note(f"{change['at']} {change['before']} to {change['after']}: {change['reason']}")
    began = time.monotonic()
    with ThreadPoolExecutor(VISITORS) as pool:
        statuses = list(pool.map(lambda turn: nodes[turn % 2].get(APP, timeout=60)[0], range(VISITORS)))
    basis = f"of {VISITORS}"
    run.figure(Figure("requests at zero until the last response", time.monotonic() - began, "s", basis))
    run.figure(Figure("failed requests at zero", VISITORS - statuses.count(200), "", basis, target=1, counted=True))
    wakes = sum(change not in earlier and not change["before"] for change in app(nodes[0])["autoscaler"]["changes"])
    run.figure(Figure("wakes", wakes, "", f"for {VISITORS} requests", target=2, counted=True))


CLAIM = Claim("autoscaling", __doc__ or "", measure, smoke=60, full=90)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
