"""The page times of `bench.reference`: each web program over HTTPS, through each node, with 20 ms between nodes.

One visitor loads the program's front page again and again over one connection, and follows its redirects. Scripts and
images are not loaded. The visitor signs in only if the program asks for basic authentication, and has no delay of its
own. The peer of a figure is the node that runs the replica, where the request crosses no link.
"""

from __future__ import annotations

import time
from contextlib import ExitStack
from functools import partial

import httpx

from bench.harness import Figure, Peer, Run
from bench.meshes import pid_of
from bench.object_stores import peak_mib
from bench.samples import NotMeasuredError, median, percentile
from mesh.transports.tcp import split_address
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.internet import delayed_ports
from tests.e2e.namespaces import missing
from tests.e2e.reference import ReferenceMesh, compose_project

ROUND_TRIP_MS = 20
P99_MS_MAX = 500.0
PATHS = {"synapse": "/_matrix/client/versions", "compose": compose_project.PATH}
"""For the programs that have no page at /."""


def measure_pages(run: Run, mesh: ReferenceMesh, loads: int) -> None:
    """Give every web program a domain, and load its page this many times through each node."""
    if why := missing():
        run.skip(f"page times: {why}")
        return
    nodes, client = mesh.cluster.nodes, mesh.node.client
    names = [name for name, program in mesh.programs.items() if client.get(f"/v1/apps/{program.apps[0]}")["urls"]]
    for name in names:
        if name not in mesh.domains:
            mesh.serve_domain(name)
    with delayed_ports([split_address(node.addresses["mesh"])[1] for node in nodes], ROUND_TRIP_MS):
        for name in names:
            run.note(f"loading the page of {name}")
            try:
                _report(run, mesh, name, {node.name: _load_times_ms(mesh, name, node, loads) for node in nodes})
            except (httpx.HTTPError, AssertionError, NotMeasuredError) as error:
                run.skip(f"page times of {name}: {error}")
    peak = max(peak_mib(pid_of(node)) for node in nodes)
    run.figure(Figure("page times: largest daemon", peak, "MiB", "peak resident since its start"))


def _report(run: Run, mesh: ReferenceMesh, name: str, times_ms: dict[str, list[float]]) -> None:
    home = min(mesh.replicas(mesh.programs[name].apps[0]).values())
    for label, of, target in (("median", median, None), ("p99", partial(percentile, share=0.99), P99_MS_MAX)):
        for node, values in times_ms.items():
            peer = None if node == home else Peer(f"{home}, which runs it", of(times_ms[home]))
            basis = f"{label} of {len(values)}, {ROUND_TRIP_MS} ms between nodes"
            run.figure(Figure(f"page of {name} through {node}, {label}", of(values), "ms", basis, target, peer))


def _load_times_ms(mesh: ReferenceMesh, name: str, node: Daemon, loads: int) -> list[float]:
    with ExitStack() as stack:
        login = stack.enter_context(mesh.login(name, node))
        http = stack.enter_context(login.http(follow_redirects=True))
        load = partial(http.get, PATHS.get(name, "/"))

        def answers() -> bool:
            response = load()
            if response.status_code in (401, 403):
                http.auth = (login.user or "", login.password)
            assert response.is_success, f"{response.url} returned {response.status_code}"
            return True

        wait_until(f"{name} answers through {node.name}", answers, poll_s=0.5)  # its domain may have restarted it
        times_ms = []
        for _ in range(loads):
            began = time.perf_counter()
            load().raise_for_status()
            times_ms.append(1000 * (time.perf_counter() - began))
        return times_ms
