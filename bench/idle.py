"""Claim: an idle trusted node has under 80 MB resident, and an idle hosted node under 50 MB.

The part `alone` is a single node that has had every port used once. It is measured idle beside a single etcd member,
then with one replica of whereami, and then also with an SQL session. Memory is the sum of the resident sizes of the
node's processes, without the app's own, so pages that they share count more than once. `--count` is the number of
seconds over which CPU time is measured.

The part `hosted` is a new three-node mesh in network namespaces: a trusted gateway and a hosted node, each behind nginx
with TLS, and a laptop behind NAT that is linked to both by WebSocket.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Collection
from contextlib import closing
from typing import NamedTuple

import psycopg

from bench.etcd import EtcdCluster, missing_etcd
from bench.harness import Claim, Figure, Peer, Run, main
from bench.meshes import APP, deploy, manifest_with, mesh, moment, pid_of, scratch, unmeasured
from bench.processes import Part, cpu_s, processes, resident_mb, tree
from bench.samples import NotMeasuredError
from daemon.client import Client
from mesh.transports.address import HEALTH_PATH
from tests.e2e import internet
from tests.e2e.cluster import Daemon
from tests.e2e.hosted import Service
from tests.e2e.steady import run as command

TARGET_MB = 80.0
"""The resident memory of a trusted node."""
HOSTED_TARGET_MB = 50.0
"""The resident memory of a hosted node."""
TABLES = 1_000
MB_A_MIB = 1.048576
SETTLE_S = 10.0
"""The time for a node to finish the work that its start or a command has left."""


class Usage(NamedTuple):
    memory_mb: float
    cpu_percent: float


def measure(run: Run) -> None:
    if "alone" in run.parts:
        _alone(run)
    if "hosted" in run.parts:
        _hosted(run)


def _alone(run: Run) -> None:
    if missing := missing_etcd():
        raise NotMeasuredError(missing)
    with scratch() as folder, mesh(folder, 1) as ours:
        [node] = ours.nodes
        use_every_port(node)
        with EtcdCluster(folder / "etcd", 1) as etcd:
            _watch(run, "single node", node, TARGET_MB, etcd.members[0].pid)
        deploy(node, manifest_with(folder, APP, {"replicas": 1}, {}))
        node.get(APP, "/where")
        _watch(run, "with an app", node)
        with psycopg.connect(node.run("db", "url").out.strip(), autocommit=True) as client:
            client.execute("CREATE TABLE notes (id serial PRIMARY KEY, body text NOT NULL)")
            for number in range(1, 101):
                client.execute("INSERT INTO notes (body) VALUES (%s)", [f"note {number}"])
                client.execute("SELECT body FROM notes WHERE id = %s", [number])
            _watch(run, "with an app and an SQL session", node)


def _hosted(run: Run) -> None:
    if why := internet.missing():
        run.skip(f"a hosted node: {why}")
        return
    with scratch() as folder, unmeasured(), internet.internet(folder) as net:
        gateway, laptop = net.node(net.machine(), "gateway"), net.node(net.machine("cone"), "laptop")
        url = net.edge(gateway.machine).url
        assert (done := gateway.up("--public-url", url)).status == 0, done.err
        assert (done := laptop.join(net.cluster.token())).status == 0, done.err
        with closing(Service.add(net, laptop, "hosted")) as service:
            hosted = service.start()
            moment("the hosted node", lambda: laptop.client.get("/v1/nodes/hosted")["state"] == "alive")
            for public_url in (url, service.url):
                assert laptop.machine.fetch(public_url + HEALTH_PATH)[0] == 200
            command(hosted, "health")  # as the image's HEALTHCHECK does
            _watch(run, "hosted node", hosted, HOSTED_TARGET_MB)


def _watch(run: Run, name: str, node: Daemon, target_mb: float | None = None, etcd: int | None = None) -> None:
    """Report the memory and CPU time of an idle node, and those of etcd's process over the same time."""
    run.note(name)
    time.sleep(SETTLE_S)
    own = [pid for pid, part in parts_of(node).items() if part is not Part.APP]
    ours, *theirs = _usages([own, [etcd]] if etcd else [own], run.count)
    memory, cpu = (Peer("etcd", value) for value in theirs[0]) if theirs else (None, None)
    run.figure(Figure(f"memory, {name}", ours.memory_mb, "MB", f"resident; processes: {len(own)}", target_mb, memory))
    run.figure(Figure(f"CPU, {name}", ours.cpu_percent, "%", f"of one core, {run.count} s", peer=cpu))


def _usages(groups: list[Collection[int]], seconds: float) -> list[Usage]:
    before_s, began = [sum(map(cpu_s, pids)) for pids in groups], time.monotonic()
    time.sleep(seconds)
    elapsed_s = time.monotonic() - began
    spent_s = [sum(map(cpu_s, pids)) - earlier_s for pids, earlier_s in zip(groups, before_s, strict=True)]
    return [Usage(sum(map(resident_mb, pids)), 100 * s / elapsed_s) for pids, s in zip(groups, spent_s, strict=True)]


def use_every_port(node: Daemon) -> None:
    """The mesh port is in use by the links; the API's socket and port and the ingress are asked once each."""
    token = node.client.post("/v1/tokens", {"name": f"bench-{node.name}", "scopes": ["read"], "life_ms": 3_600_000})
    Client(node.home, node=f"http://{node.addresses['http']}", token=token["token"]).get("/v1/status")
    node.get("nobody", "/")


def parts_of(node: Daemon) -> dict[int, Part]:
    return tree(processes(), pid_of(node), node.home)


def make_tables(node: Daemon) -> None:
    with psycopg.connect(node.run("db", "url").out.strip()) as client:
        for number in range(TABLES):
            client.execute(f"CREATE TABLE t{number} (id serial PRIMARY KEY, name text NOT NULL)".encode())


CLAIM = Claim("idle", __doc__ or "", measure, smoke=5, full=60, parts=("alone", "hosted"))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
