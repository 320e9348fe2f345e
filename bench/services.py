"""Valkey's requests per second through `uses`, on the same and on another node, beside a direct connection.

Valkey comes from conda-forge and runs as a service, without persistence. `valkey-benchmark` sends GET requests on 50
connections without pipelining. It runs in a replica of an app that uses the service, on each of two nodes in network
namespaces. The direct connection is the same program outside any sandbox, on the replica's own port. `--count` is the
number of runs of each. The CPU time is that of both daemons, which relay the requests from the other node. A single
connection shows the time that they add to a request.
"""

from __future__ import annotations

import csv
import subprocess
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.meshes import deploy, pid_of, scratch, unmeasured
from bench.object_stores import peak_mib
from bench.processes import cpu_s
from bench.samples import NotMeasuredError, is_scattered, median
from tests.e2e.cluster import Daemon
from tests.e2e.internet import Internet, Node, internet, missing
from tests.e2e.offline_packages import conda_mirror

REQUESTS = {"near": "100000", "far": "50000"}
SAME_NODE_SHARE = 0.7
MESH_PORT = 6700
BENCHMARK = ("valkey-benchmark", "-t", "get", "--csv")
ONE_CONNECTION = ("-c", "1", "-n", "5000")

COMMON = "packages: [valkey-server]\nresources: {cpu: 1, memory: 128Mi}\n"
SERVER = "kind: service\nport: 6379\ncommand: valkey-server --bind 127.0.0.1 --port $PORT --save ''\n"
CLIENT = "kind: worker\nuses: [valkey]\ncommand: sleep infinity\n"


def measure(run: Run) -> None:
    if why := missing():
        raise NotMeasuredError(why)
    with scratch() as folder, unmeasured(), internet(folder) as net:
        near, far = _start(net, conda_mirror(folder / "conda", "valkey-server"))
        _deploy(near, "valkey", SERVER)
        _deploy(near, "near", CLIENT)
        _deploy(far, "far", CLIENT)
        run.note("measuring")
        costs_us: list[float] = []
        sides = [partial(_direct, near), partial(_as_app, near), partial(_relayed, near, far, costs_us)]
        sides += [partial(_direct, near, ONE_CONNECTION), partial(_as_app, far, ONE_CONNECTION)]
        direct, same, other, direct_alone, other_alone = alternate(run.count, sides)
        peak = max(peak_mib(pid_of(node)) for node in (near, far))
    peer = Peer("a direct connection", median(direct))
    for name, rates, share in (("on the same node", same, SAME_NODE_SHARE), ("on another node", other, None)):
        target = None if share is None else share * median(direct)
        basis, scattered = f"median of {len(rates)}", is_scattered(rates)
        run.figure(Figure(f"GET {name}", median(rates), "requests/s", basis, target, peer, scattered, at_least=True))
    basis = f"both daemons, median of {len(costs_us)}"
    run.figure(Figure("CPU time of a GET on another node", median(costs_us), "µs", basis))
    peer, basis = Peer(peer.name, 1e6 / median(direct_alone)), f"one connection, median of {len(other_alone)}"
    run.figure(Figure("time of a GET on another node", 1e6 / median(other_alone), "µs", basis, peer=peer))
    run.figure(Figure("peak RSS of a daemon", peak, "MiB", "the larger of two"))


def _start(net: Internet, variables: dict[str, str]) -> list[Node]:
    nodes: list[Node] = []
    for name in ("near", "far"):
        node = net.node(net.machine("open"), name)
        node.environment |= variables
        flags = ("--listen", f"{node.machine.address}:{MESH_PORT}", "--label", f"side={name}")
        done = node.join(net.cluster.token(), *flags) if nodes else node.up(*flags)
        assert done.status == 0, done.err
        nodes.append(node)
    net.cluster.settle()
    return nodes


def _deploy(node: Daemon, name: str, lines: str) -> None:
    manifest = node.home.parent / f"source-{name}" / "app.yaml"
    manifest.parent.mkdir()
    manifest.write_text(f"name: {name}\nconstraints: {{side: {node.name}}}\n{COMMON}{lines}")
    deploy(node, manifest)


def _load(node: Daemon) -> Sequence[str]:
    return "-c", "50", "-n", REQUESTS[node.name]


def _as_app(node: Daemon, load: Sequence[str] = ()) -> float:
    words = (*BENCHMARK, *(load or _load(node)), "-h", "valkey", "-p", "6379")
    done = node.run("apps", "exec", node.name, "-n", "--", *words)
    assert done.status == 0, done.err
    return _rate(done.out.splitlines())


def _relayed(near: Daemon, far: Daemon, costs_us: list[float]) -> float:
    """Return the rate on the other node, and append the daemons' CPU time per request to `costs_us`."""
    pids = [pid_of(near), pid_of(far)]
    before_s = sum(map(cpu_s, pids))
    rate = _as_app(far)
    costs_us.append((sum(map(cpu_s, pids)) - before_s) * 1e6 / int(REQUESTS[far.name]))
    return rate


def _direct(node: Daemon, load: Sequence[str] = ()) -> float:
    port = node.run("apps", "exec", "valkey", "-n", "--", "printenv", "PORT").out.strip()
    program = next(Path(node.home, "packages").glob(f"*/bin/{BENCHMARK[0]}"))
    words = [*node.prefix, str(program), *BENCHMARK[1:], *(load or _load(node)), "-h", "127.0.0.1", "-p", port]
    return _rate(subprocess.run(words, check=True, capture_output=True, text=True, timeout=120).stdout.splitlines())


def _rate(lines: Sequence[str]) -> float:
    rates = [float(row[1]) for row in csv.reader(lines) if row[:1] == ["GET"]]
    if not rates:
        raise NotMeasuredError(f"valkey-benchmark printed no result: {lines[-3:]}")
    return rates[0]


CLAIM = Claim("services", __doc__, measure, smoke=3, full=7, realtime=False)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
