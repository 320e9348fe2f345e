"""Claim: an idle trusted node uses under 80 MB and 1% of a core, and an idle hosted node under 50 MB.

A new five-node mesh has every port used once (mesh, API over Unix socket and TCP, ingress) and then idles for 60 s.
Memory is the PSS of each node's process tree from smaps_rollup, and CPU time comes from /proc/PID/stat. The worst node
counts, and is compared with three etcd nodes over the same minute.

The measurement is repeated with a thousand SQL tables after the SQL process has exited; with
whereami deployed, reporting its shim separately and excluding the app's own memory; and a few minutes after a load like
that of `bench.no_failed_request`, with its updates and kills. `--count` is the idle time in seconds. The load lasts
about as long, and the pause after it five times as long.

The part `hosted` is a new three-node mesh in network namespaces: a trusted gateway and a hosted node, each behind nginx
with TLS, and a laptop behind NAT that is linked to both by WebSocket. The hosted node is judged by its resident memory,
because it shares no pages when it is alone in its container. The part `alone` judges a single trusted node in the
same way. PSS has no target, because it depends on the number of nodes on the machine.
"""

from __future__ import annotations

import sys
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass

import psycopg

from bench.etcd import EtcdCluster, missing_etcd
from bench.harness import Claim, Figure, Peer, Run, main
from bench.meshes import APP, deploy, healthy_on, mesh, moment, scratch, unmeasured
from bench.no_failed_request import RATE, load
from bench.processes import Part, cpu_s, processes, pss_mib, resident_mb, tree
from bench.samples import NotMeasuredError
from daemon.client import Client
from mesh.transports.address import HEALTH_PATH
from tests.e2e import internet
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.hosted import Service
from tests.e2e.steady import GETS
from tests.e2e.steady import run as command

NODES = 5
TARGET_MB = 80.0
"""The resident memory of a trusted node."""
HOSTED_TARGET_MB = 50.0
"""The resident memory of a hosted node."""
TARGET_PERCENT = 1.0
TABLES = 1_000
SQL_IDLE_S = 5
MB_A_MIB = 1.048576
SETTLE_S = 10.0
"""Quiet before the quiet: what start-up and joining left to do is done by then."""
REST = 5
"""How much longer than the quiet the rest after the load is: 5 minutes for the claim's 60 s."""


@dataclass(frozen=True, slots=True)
class Usage:
    """One node, or one peer's process, over the quiet."""

    name: str
    memory_mb: float
    cpu_percent: float
    shim_mb: float = 0.0
    shims: int = 0


def measure(run: Run) -> None:
    for together in MESHES:
        if parts := [part for part in together if part in run.parts]:
            _in_one_mesh(run, parts)
    if "hosted" in run.parts:
        _across_networks(run)
    if "alone" in run.parts:
        _alone(run)


def _alone(run: Run) -> None:
    with scratch() as folder, mesh(folder, 1) as ours:
        [node] = ours.nodes

        def report(when: str, target: float | None) -> None:
            time.sleep(SETTLE_S + run.count)
            parts = parts_of(node)
            basis = f"sum over its processes: {len(parts)}"
            memory_mb = sum(map(resident_mb, parts))
            run.figure(Figure(f"resident memory, single node, {when}", memory_mb, "MB", basis, target))

        use_every_port(node)
        report("idle", TARGET_MB)
        with psycopg.connect(node.run("db", "url").out.strip(), autocommit=True) as client:
            client.execute("CREATE TABLE notes (id serial PRIMARY KEY, body text NOT NULL)")
            for number in range(1, 101):
                client.execute("INSERT INTO notes (body) VALUES (%s)", [f"note {number}"])
                client.execute("SELECT body FROM notes WHERE id = %s", [number])
            report("with an SQL session", None)


def _across_networks(run: Run) -> None:
    if why := internet.missing():
        run.skip(f"a gateway and a hosted node: {why}")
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
            run.note(f"a gateway and a hosted node, quiet for {run.count} s")
            nodes, _ = watch(net.cluster, None, run.count)
            alone_mb = resident_mb(hosted.pid or 0)
    basis = f"in a mesh of {len(nodes)}, {run.count} s"
    for role, node in zip(("gateway", "node linked by WebSocket", "hosted node"), nodes, strict=True):
        run.figure(Figure(f"memory, fresh {role}", node.memory_mb, "MB", basis, None))
        run.figure(Figure(f"processor, fresh {role}", node.cpu_percent, "%", basis, TARGET_PERCENT))
    run.figure(
        Figure("resident memory, fresh hosted node", alone_mb, "MB", "as if alone in a container", HOSTED_TARGET_MB)
    )


def _in_one_mesh(run: Run, parts: list[str]) -> None:
    missing = missing_etcd()
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        for number in range(1, NODES + 1):
            home = folder / "mesh" / f"n{number}"
            home.mkdir(parents=True)
            (home / "freecloud.toml").write_text(f"[limits]\nsql_idle_s = {SQL_IDLE_S}\n")
        ours = stack.enter_context(mesh(folder, NODES))
        etcd = None
        if not missing:
            (folder / "etcd").mkdir()
            etcd = stack.enter_context(EtcdCluster(folder / "etcd"))
        for node in ours.nodes:
            use_every_port(node)
        for part in parts:
            STAGES[part](run, ours, etcd, missing)


def _fresh(run: Run, ours: Cluster, etcd: EtcdCluster | None, missing: str) -> None:
    run.note(f"quiet for {run.count} s")
    tell(run, "fresh", *watch(ours, etcd, run.count), missing)


def _with_tables(run: Run, ours: Cluster, etcd: EtcdCluster | None, missing: str) -> None:
    make_tables(ours.nodes[0])
    moment("nobody to need the database's process", lambda: all(len(parts_of(node)) == 1 for node in ours.nodes))
    run.note(f"with {TABLES} tables, quiet for {run.count} s")
    tell(run, f"with {TABLES} tables", *watch(ours, etcd, run.count), missing)


def _with_an_app(run: Run, ours: Cluster, etcd: EtcdCluster | None, missing: str) -> None:
    deploy(ours.nodes[0])
    moment("three healthy replicas", lambda: healthy_on(ours.nodes[0]))
    for node in ours.nodes:
        node.get("whereami", "/where")
    run.note(f"with an app, quiet for {run.count} s")
    nodes, peers = watch(ours, etcd, run.count)
    tell(run, "with an app", nodes, peers, missing)
    tell_shims(run, nodes)
    command(ours.nodes[0], "apps", "remove", APP)


def _after_a_load(run: Run, ours: Cluster, etcd: EtcdCluster | None, missing: str) -> None:
    load(run, "the load", ours, int(run.count * RATE), GETS, silent=False)
    rest_s = run.count * REST
    run.note(f"rest for {rest_s} s, then quiet for {run.count} s")
    time.sleep(rest_s)
    tell(run, f"{rest_s} s after a load", *watch(ours, etcd, run.count), missing)


STAGES = {"fresh": _fresh, "tables": _with_tables, "app": _with_an_app, "load": _after_a_load}

MESHES = (("fresh", "app", "load"), ("tables",))
"""The stages that share a mesh, in their order."""


def use_every_port(node: Daemon) -> None:
    """The mesh port is in use by the links; the API's socket and port and the ingress are asked once each."""
    token = node.client.post("/v1/tokens", {"name": f"bench-{node.name}", "scopes": ["read"], "life_ms": 3_600_000})
    Client(node.home, node=f"http://{node.addresses['http']}", token=token["token"]).get("/v1/status")
    node.get("nobody", "/")


def watch(ours: Cluster, etcd: EtcdCluster | None, quiet_s: float) -> tuple[list[Usage], list[Usage]]:
    """Both sides over the same stretch."""
    time.sleep(SETTLE_S)
    trees = [(node.name, parts_of(node)) for node in ours.nodes]
    trees_etcd = [(member.name, {member.pid: Part.DAEMON}) for member in etcd.members] if etcd else []
    everyone = trees + trees_etcd
    before = {pid: cpu_s(pid) for _, parts in everyone for pid in parts if parts[pid] is not Part.APP}
    began = time.monotonic()
    time.sleep(quiet_s)
    elapsed_s = time.monotonic() - began
    spent = {pid: cpu_s(pid) - cpu_before for pid, cpu_before in before.items()}
    usages = [usage(name, parts, spent, elapsed_s) for name, parts in everyone]
    return usages[: len(trees)], usages[len(trees) :]


def parts_of(node: Daemon) -> dict[int, Part]:
    pid = node.pid
    if pid is None:
        raise NotMeasuredError(f"{node.name} does not run")
    return tree(processes(), pid, node.home)


def usage(name: str, parts: dict[int, Part], spent: dict[int, float], elapsed_s: float) -> Usage:
    memory = {pid: pss_mib(pid) * MB_A_MIB for pid, part in parts.items() if part is not Part.APP}
    shims = [pid for pid, part in parts.items() if part is Part.SHIM]
    cpu = sum(spent[pid] for pid in memory)
    shim_mb = sum(memory[pid] for pid in shims)
    return Usage(name, sum(memory.values()), 100 * cpu / elapsed_s, shim_mb, len(shims))


def make_tables(node: Daemon) -> None:
    with psycopg.connect(node.run("db", "url").out.strip()) as client:
        for number in range(TABLES):
            client.execute(f"CREATE TABLE t{number} (id serial PRIMARY KEY, name text NOT NULL)".encode())


def tell(run: Run, when: str, nodes: list[Usage], peers: list[Usage], missing: str) -> None:
    for node in nodes:
        shims = f", {node.shims} shims {node.shim_mb:.1f} MB of it" if node.shims else ""
        run.note(f"{when}: {node.name} {node.memory_mb:.1f} MB{shims}, {node.cpu_percent:.2f} % of a core")
    memory = Peer("etcd", max(peer.memory_mb for peer in peers)) if peers else Peer("etcd", reason=missing)
    cpu = Peer("etcd", max(peer.cpu_percent for peer in peers)) if peers else Peer("etcd", reason=missing)
    basis = f"worst of {len(nodes)} nodes, {run.count} s"
    run.figure(Figure(f"memory, {when}", max(node.memory_mb for node in nodes), "MB", basis, None, memory))
    run.figure(Figure(f"processor, {when}", max(node.cpu_percent for node in nodes), "%", basis, TARGET_PERCENT, cpu))


def tell_shims(run: Run, nodes: list[Usage]) -> None:
    shims = [node.shim_mb / node.shims for node in nodes if node.shims]
    if not shims:
        run.skip("a shim's share: no shim was found")
        return
    daemon = max(node.memory_mb - node.shim_mb for node in nodes)
    run.figure(Figure("a shim's share", max(shims), "MB", f"worst of {len(shims)}", None, Peer("the daemon", daemon)))


CLAIM = Claim("idle", __doc__ or "", measure, smoke=20, full=60, realtime=False, parts=(*STAGES, "hosted", "alone"))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
