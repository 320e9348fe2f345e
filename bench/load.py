"""Load tests with k6 on three nodes: app requests, SQL over HTTP, and nodes that join several at a time.

`--count` is the length of each load in seconds, and the number of joins. k6, the nodes and the app share the machine.
The peer of the ingress is k6 sending the same requests straight to the replicas.
"""

from __future__ import annotations

import re
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from bench.harness import Claim, Figure, Peer, Run, main
from bench.k6.runner import Summary, api_token, run_k6, targets
from bench.meshes import APP, deploy, manifest_with, mesh, scratch
from tests.e2e.cluster import Cluster, Daemon

NODES = 3
CLIENTS = 16
JOINERS = 4
RESOURCES = {"resources": {"cpu": 1, "memory": "128Mi", "disk": "64Mi"}}


def measure(run: Run) -> None:
    with scratch() as folder, mesh(folder, NODES) as ours:
        ours.wait_voters()
        for part in run.parts:
            run.note(part)
            PARTS[part](run, ours)


def _ingress(run: Run, ours: Cluster) -> None:
    deploy(ours.nodes[0], manifest_with(ours.folder, APP, RESOURCES, {}))
    settings = {"APP": APP, "URL_PATH": "/where", "VUS": CLIENTS, "DURATION": f"{run.count}s"}
    ports = re.findall(r"listening on port (\d+)", ours.nodes[0].run("apps", "logs", APP).out)
    replicas = ",".join(f"http://127.0.0.1:{port}" for port in ports)
    direct = run_k6("ingress.js", TARGETS=replicas, **settings)
    proxied = run_k6("ingress.js", TARGETS=targets(ours.nodes, "ingress"), **settings)
    basis = f"{CLIENTS} clients"
    run.figure(Figure("app requests", proxied.rate, "/s", basis, peer=Peer("the replicas directly", direct.rate)))
    _report(run, "app requests", proxied)


def _query(run: Run, ours: Cluster) -> None:
    token, nodes = api_token(ours.nodes[0], "data"), targets(ours.nodes, "http")
    summary = run_k6("query.js", TARGETS=nodes, FREECLOUD_TOKEN=token, VUS=CLIENTS, DURATION=f"{run.count}s")
    run.figure(Figure("SQL over HTTP", summary.rate, "/s", f"{CLIENTS} clients, 10% writes"))
    _report(run, "SQL over HTTP", summary)


def _registration(run: Run, ours: Cluster) -> None:
    token, nodes = api_token(ours.nodes[0], "admin"), targets(ours.nodes, "http")
    size = {"JOINS": run.count, "VUS": JOINERS, "DURATION": f"{run.count}s"}
    with _launcher(run, ours) as url:
        summary = run_k6("registration.js", TARGETS=nodes, FREECLOUD_TOKEN=token, LAUNCHER=url, **size)
    basis = f"of {run.count}, {JOINERS} at a time"
    run.figure(Figure("failed joins", summary.metrics["join_failed"]["passes"], "", basis, target=1, counted=True))
    if times := summary.metrics.get("join_time"):
        run.figure(Figure("invite until listed alive", times["med"] / 1000, "s", f"median {basis}"))
        run.figure(Figure("invite until listed alive", times["max"] / 1000, "s", f"worst {basis}"))
    _report(run, "API requests during the joins", summary)


@contextmanager
def _launcher(run: Run, ours: Cluster) -> Iterator[str]:
    """Serve `POST /NAME` on loopback: start a daemon that joins with the invite in the body."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            name = f"k6-{int(self.path.removeprefix('/k6-'))}"
            node = Daemon(name, ours.folder / name)
            ours.nodes.append(node)
            done = node.join(self.rfile.read(int(self.headers["Content-Length"])).decode())
            if done.status != 0:
                run.note(f"{name} did not join: {done.err.strip()}")
            self.send_response_only(500 if done.status else 204)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def _report(run: Run, name: str, summary: Summary) -> None:
    for _, error in summary.failures[:10]:
        run.note(error)
    basis = f"of {summary.requests}"
    run.figure(Figure(f"{name}: latency", summary.p99_ms, "ms", f"p99 {basis}", target=500))
    run.figure(Figure(f"{name}: failed", summary.failed, "", basis, target=1, counted=True))


PARTS = {"ingress": _ingress, "query": _query, "registration": _registration}

CLAIM = Claim("load", __doc__ or "", measure, smoke=5, full=20, parts=tuple(PARTS))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
