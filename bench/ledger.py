"""Claim: writes to the cluster state have higher throughput and lower tail latency than etcd's.

Three daemons and three etcd members use the same disk, both with mutual TLS. In another process, 1, 16 and 64 clients
write 100-byte values, each waiting for its response. etcd is driven by h2load over gRPC, with one call per write.
freecloud's clients work as a daemon's do: they share one link, and concurrent writes are batched into one call.
Batching explains much of the lead, so the figure with one call per write is also reported. The clients' own ceiling,
measured against a no-op server, must be at least three times the result.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.etcd import EtcdCluster, Member, free_port, missing_etcd
from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.installed import missing_program
from bench.machine import ROOT
from bench.meshes import leader_of, mesh, moment, scratch
from bench.samples import NotMeasuredError, median, percentile
from bench.writers import VALUE_BYTES
from consensus.proposals.messages import REQUESTS_MAX
from daemon.config.home import Home
from mesh.security.identity import create_identity
from tests.e2e.cluster import Cluster, Daemon

CLIENTS = (1, 16, 64)
SHARES = (0.8, 1.5, 2.0)
"""Of etcd's writes a second, by the number of clients."""

SLOWEST = 0.5
"""Of etcd's 99th percentile, with the most clients."""

WRITE_S = 3
ASIDE_S = 1
"""For the figures that stand beside the result."""

CEILING_MIN = 3.0
RATE = re.compile(r"finished in [\d.]+\w+, ([\d.]+) req/s")


@dataclass(frozen=True, slots=True)
class Written:
    """One run of some clients."""

    writes: float  # a second
    p99_s: float


def measure(run: Run) -> None:
    for missing in (missing_etcd(), missing_program("h2load", "nghttp2-client")):
        if missing:
            raise NotMeasuredError(missing)
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        ours = stack.enter_context(mesh(folder, 4))
        client, nodes = a_client_of(ours)
        mesh_id = nodes[0].status()["mesh"]["id"]
        etcd = stack.enter_context(EtcdCluster(folder / "etcd", secure=True)).wait_for_leader()
        ceiling = stack.enter_context(NullNode(folder / "null", client, mesh_id))

        to_us = [f"{node.home}@{node.addresses['mesh']}" for node in nodes]
        for clients, share in zip(CLIENTS, SHARES, strict=True):
            writing = partial(by_links, client.home, mesh_id, clients)
            sides = [
                partial(writing, to_us),
                by_grpc(folder, etcd, clients),
                partial(writing, [ceiling.address], ASIDE_S),
            ]
            if clients > 1:
                sides.append(partial(writing, to_us, ASIDE_S, writes_a_call=1))
            tell(run, clients, share, alternate(run.count, sides))


def tell(run: Run, clients: int, share: float, sides: Sequence[Sequence[Written]]) -> None:
    mine, theirs, most, *singly = (median([one.writes for one in side]) for side in sides)
    who = "1 client" if clients == 1 else f"{clients} clients"
    basis, etcd = f"median of {run.count}", Peer("etcd", theirs)
    run.figure(Figure(f"writes, {who}", mine, "writes/s", basis, share * theirs, etcd, at_least=True))
    for writes in singly:
        run.figure(Figure(f"writes with a call for each, {who}", writes, "writes/s", basis, None, etcd))
    least, result = CEILING_MIN * mine, Peer("the result", mine)
    run.figure(Figure(f"ceiling of {who}", most, "writes/s", basis, least, result, at_least=True))
    if clients == max(CLIENTS):
        slow, slow_there = (median([one.p99_s for one in side]) for side in sides[:2])
        run.figure(Figure(f"p99 of a write, {who}", slow, "s", basis, SLOWEST * slow_there, Peer("etcd", slow_there)))


def a_client_of(ours: Cluster) -> tuple[Daemon, list[Daemon]]:
    """A member that does not vote, its daemon stopped, and the voters, the leader first."""
    voters = moment("three voters", lambda: set(names) if len(names := voters_of(ours)) == 3 else None)
    client = next(node for node in ours.nodes if node.name not in voters)
    leader = leader_of(ours)
    client.run("down")
    return client, [leader, *(node for node in ours.nodes if node not in (leader, client))]


def voters_of(ours: Cluster) -> list[str]:
    voters: list[str] = ours.nodes[0].status()["quorum"]["voters"]
    return voters


def by_links(
    home: Path,
    mesh_id: str,
    clients: int,
    addresses: Sequence[str],
    seconds: float = WRITE_S,
    *,
    writes_a_call: int = REQUESTS_MAX,
) -> Written:
    """What clients of another process write so.

    Raises:
        NotMeasuredError: One of them was refused, or not answered.
    """
    words = (home, mesh_id, clients, writes_a_call, seconds, *addresses)
    command = [sys.executable, "-m", "bench.writers", *map(str, words)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    if done.returncode:
        raise NotMeasuredError(f"the writers failed: {done.stderr.strip()[-300:]}")
    told = json.loads(done.stdout)
    return Written(told["writes"], told["p99_s"])


def by_grpc(folder: Path, etcd: Member, clients: int, seconds: int = WRITE_S) -> Callable[[], Written]:
    """Calls of etcd's `KV/Put`, as its own client makes them."""
    put = b"\x0a\x01k\x12%c%b" % (VALUE_BYTES, b"v" * VALUE_BYTES)  # key = 1, value = 2, both bytes
    body, log = folder / "put", folder / "calls"
    body.write_bytes(b"\0" + len(put).to_bytes(4, "big") + put)
    words = ["-t1", f"-c{clients}", "-m1", f"-D{seconds}", f"--log-file={log}", f"-d{body}"]
    headers = ["-H", "content-type: application/grpc", "-H", "te: trailers"]
    url = f"http://127.0.0.1:{etcd.client_port}/etcdserverpb.KV/Put"

    def take() -> Written:
        log.unlink(missing_ok=True)
        before = etcd.revision()
        done = subprocess.run(["h2load", *words, *headers, url], capture_output=True, text=True)
        calls = [line.split("\t") for line in log.read_text().splitlines()]
        if RATE.search(done.stdout) is None or etcd.revision() - before < 0.9 * len(calls):
            raise NotMeasuredError(f"etcd did not write what it was sent: {done.stdout.strip()[-300:]}")
        return Written(len(calls) / seconds, percentile([int(call[2]) / 1e6 for call in calls], 0.99))

    return take


class NullNode:
    """A node that answers at once."""

    def __init__(self, home: Path, client: Daemon, mesh_id: str) -> None:
        create_identity(Home(home).identity)
        port = free_port()
        self.address = f"{home}@127.0.0.1:{port}"
        self._command = ["--null", str(home), mesh_id, str(port), str(client.home)]

    def __enter__(self) -> NullNode:
        self._process = subprocess.Popen([sys.executable, "-m", "bench.writers", *self._command], cwd=ROOT)
        return self

    def __exit__(self, *_: object) -> None:
        self._process.terminate()
        self._process.wait()


CLAIM = Claim("ledger", __doc__ or "", measure, smoke=3, full=5)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
