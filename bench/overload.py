"""Claim: within 10 s of a tenfold overload or a crash of all daemons, write throughput is back to 90%.

Three daemons and three etcd members get the same open-loop clients (`bench.open_loop_clients`): HTTP through all three
nodes, a 1 s timeout, three retries and no retry budget. The clients start 300 writes a second, rising to 3,000 for 30
s. Then all nodes are killed with kill -9 and restarted. Recovery ends after the first of three consecutive good
seconds, and the worst round counts. Retries must also stay rare. The limit of 1.2 attempts per write applies to the
daemons' own attempts, because those of such clients grow with the overload.
"""

from __future__ import annotations

import base64
import json
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial

from bench.etcd import EtcdCluster, missing_etcd
from bench.harness import Claim, Figure, Peer, Run, alternate, main
from bench.ledger import voters_of
from bench.machine import ROOT
from bench.meshes import mesh, moment, scratch
from bench.open_loop_clients import Crowd
from bench.samples import NotMeasuredError
from bench.writers import VALUE_BYTES
from mesh.loop.descriptors import raise_limit
from mesh.transports.tcp import split_address
from tests.e2e.cluster import Daemon

CALM, FLOOD = 300, 3000
OFFERED_MIN = 0.95 * FLOOD
WARM_S, CALM_S, FLOOD_S = 1.0, 3.0, 30.0
SHARE = 0.9
GOOD_SECONDS = 3
WITHIN_S = 10.0
GIVE_UP_S = 60.0
ATTEMPTS_MAX = 1.2
"""For each request, the first one included."""

VALUE = "v" * VALUE_BYTES


@dataclass(frozen=True, slots=True)
class Round:
    """One flood and what came after."""

    calm: float  # writes a second that were answered in time
    offered: float  # that were begun during the flood
    flooded: float
    recovery_s: float  # `GIVE_UP_S` if it never did
    attempts: float  # of the clients, for each request


class Ours:
    """The daemons, and what they have counted over all their lives."""

    def __init__(self, nodes: Sequence[Daemon]) -> None:
        self.nodes = nodes
        self.proposals = self.retries = 0

    def count(self) -> None:
        """To be called once in a life, at its end."""
        for node in self.nodes:
            quorum = node.status()["quorum"]
            self.proposals += quorum["proposals"]
            self.retries += quorum["retries"]

    def restart(self) -> None:
        """All at once, as after a power cut."""
        self.count()
        for node in self.nodes:
            node.kill_daemon()
        up, quiet = [sys.executable, "-m", "cli.main", "up", "--detach", "--home"], subprocess.DEVNULL
        starting = [subprocess.Popen([*up, node.home], cwd=ROOT, stdout=quiet, stderr=quiet) for node in self.nodes]
        if any([process.wait() for process in starting]):  # noqa: C419 (each is waited for)
            raise NotMeasuredError("a daemon did not start again")


def measure(run: Run) -> None:
    if missing := missing_etcd():
        raise NotMeasuredError(missing)
    raise_limit()
    with ExitStack() as stack:
        folder = stack.enter_context(scratch())
        cluster = stack.enter_context(mesh(folder, 3))
        moment("three voters", lambda: len(voters_of(cluster)) == 3)
        ours = Ours(cluster.nodes)
        etcd = stack.enter_context(EtcdCluster(folder / "etcd", secure=True))
        sides = (
            lambda: overload(crowd_of_ours(ours.nodes), ours.restart),
            lambda: overload(crowd_of_etcd(etcd), partial(restart_etcd, etcd)),
        )
        mine, theirs = alternate(run.count, sides)
        ours.count()
    basis = f"worst of {run.count}"
    for name, field, unit, worst, target in (
        (f"goodput, {CALM} wanted", "calm", "writes/s", min, None),
        (f"goodput, {FLOOD} wanted", "flooded", "writes/s", min, None),
        ("back at nine tenths of the goodput", "recovery_s", "s", max, WITHIN_S),
        ("attempts of clients for a request", "attempts", "×", max, None),
    ):
        here, there = (worst([getattr(one, field) for one in side]) for side in (mine, theirs))
        run.figure(Figure(name, here, unit, basis, target, Peer("etcd", there)))
    offered = min(one.offered for one in mine)
    run.figure(Figure("begun during the flood", offered, "writes/s", basis, OFFERED_MIN, at_least=True))
    attempts, basis = 1 + ours.retries / ours.proposals, f"of {ours.proposals}"
    run.figure(Figure("attempts of daemons for a proposal", attempts, "×", basis, ATTEMPTS_MAX))


def overload(crowd: Crowd, restart: Callable[[], None]) -> Round:
    with closing(crowd), ThreadPoolExecutor(1) as thread:
        crowd.run(CALM, WARM_S + CALM_S)
        began = time.monotonic()
        offered = crowd.run(FLOOD, FLOOD_S)
        ended = time.monotonic()
        restarted = thread.submit(restart)
        calm = crowd.goodput(began - CALM_S, began)
        recovery_s = recovery(crowd, SHARE * calm, ended)
        restarted.result()
    if not calm:
        raise NotMeasuredError("no write was answered even before the flood")
    return Round(calm, offered, crowd.goodput(began, ended), recovery_s, crowd.attempts / crowd.requests)


def recovery(crowd: Crowd, wanted: float, since: float) -> float:
    """How long after that moment the first of `GOOD_SECONDS` ended, in each of which so much was answered."""
    crowd.run(CALM, GOOD_SECONDS)
    while (now := time.monotonic()) < since + GIVE_UP_S:
        if all(crowd.goodput(now - back - 1, now - back) >= wanted for back in range(GOOD_SECONDS)):
            return now - (GOOD_SECONDS - 1) - since
        crowd.run(CALM, 0.25)
    return GIVE_UP_S


def crowd_of_ours(nodes: Sequence[Daemon]) -> Crowd:
    token = nodes[0].client.post("/v1/tokens", {"name": "crowd", "scopes": ["deploy"], "life_ms": 3_600_000})["token"]
    request = json_request("PUT /v1/secrets/K", {"value": VALUE}, f"Authorization: Bearer {token}\r\n")
    return Crowd([split_address(node.addresses["http"])[1] for node in nodes], request)


def crowd_of_etcd(etcd: EtcdCluster) -> Crowd:
    etcd.wait_for_leader()
    key, value = (base64.b64encode(text.encode()).decode() for text in ("K", VALUE))
    request = json_request("POST /v3/kv/put", {"key": key, "value": value})
    return Crowd([member.client_port for member in etcd.members], request)


def json_request(line: str, document: dict[str, str], fields: str = "") -> bytes:
    body = json.dumps(document)
    fields += f"Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
    return f"{line} HTTP/1.1\r\n{fields}\r\n{body}".encode()


def restart_etcd(etcd: EtcdCluster) -> None:
    for member in etcd.members:
        etcd.kill(member)
    for member in etcd.members:
        etcd.restart(member)


# At real-time priority each of four saturated processes keeps a core for 100 ms: that would measure the scheduler.
CLAIM = Claim("overload", __doc__ or "", measure, smoke=1, full=3, realtime=False)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
