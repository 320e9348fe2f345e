"""How long visitors who know only a name lose an app when a node loses power. The count is the TTL in seconds.

The mesh is that of tests/e2e/reference/lan.py, and `--only` chooses among its programs. The visitors ask Knot for the
name, and load the Django project's first page over HTTPS; it has three replicas, and reads the database. Each node in
turn is unplugged and killed. This happens twice: while the name lists all nodes, and while it has a floating address
that keepalived holds on the failing node. Every visitor has its own cache, and they expire at different times.

| Visitor | Behaviour |
|---|---|
| stubborn | Uses only the failing node for as long as its cached answer lists it. This is the worst case. |
| retrying | Tries that node first, and the next address after `PATIENCE_S`. |
"""

from __future__ import annotations

import http.client
import signal
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

import dns.exception
import dns.message
import dns.query

from bench.harness import Claim, Figure, Run, main
from bench.meshes import scratch, unmeasured
from bench.samples import NotMeasuredError
from tests.e2e import isolation
from tests.e2e.cluster import TASK_FAILURES, Daemon, wait_until
from tests.e2e.keepalived import FLOATING, Keepalived
from tests.e2e.reference import PROGRAMS
from tests.e2e.reference.commands import run as command
from tests.e2e.reference.lan import WILDCARD, LanMesh, lan_mesh, missing

APP, NAME = "django", "django.example.com"
PATIENCE_S, PAUSE_S = 1.0, 0.25
"""A visitor gives a request up after the first, and waits for the second between two requests."""
STUBBORN = 12
DNS_MARGIN_S, FLOATING_TARGET_S = 40, 5


class Visitor(threading.Thread):
    """Requests the app until it is stopped, and keeps the longest time between two successes."""

    def __init__(self, mesh: LanMesh, first: str, *, age_s: float = 0.0, retries: bool = False) -> None:
        super().__init__()
        self._server, self._tls, self._first, self._retries = mesh.server, mesh.ca.client_context(), first, retries
        self._age_s, self._expires = age_s, 0.0
        self.addresses: list[str] = []
        self.succeeded_at = self.gap_s = 0.0
        self.stopped = threading.Event()

    def run(self) -> None:
        while not self.stopped.wait(PAUSE_S):
            self._resolve()
            if any(map(self._get, self.addresses if self._retries else self.addresses[:1])):
                now = time.monotonic()
                self.gap_s, self.succeeded_at = max(self.gap_s, now - (self.succeeded_at or now)), now

    def _resolve(self) -> None:
        if time.monotonic() < self._expires:
            return
        try:
            (answer,) = dns.query.udp(dns.message.make_query(NAME, "A"), self._server.host, PATIENCE_S).answer
        except dns.exception.Timeout:  # the next round asks again
            return
        self.addresses = sorted((each.address for each in answer), key=lambda address: address != self._first)
        self._expires, self._age_s = time.monotonic() + answer.ttl - self._age_s, 0.0

    def _get(self, address: str) -> bool:
        try:
            with (
                socket.create_connection((address, 443), PATIENCE_S) as plain,
                closing(http.client.HTTPConnection(NAME)) as connection,
            ):
                connection.sock = self._tls.wrap_socket(plain, server_hostname=NAME)
                connection.request("GET", "/")
                with connection.getresponse() as response:
                    return response.status == 200
        except OSError, http.client.HTTPException:  # it counts as part of the gap
            return False


@contextmanager
def _visiting(visitors: list[Visitor]) -> Iterator[None]:
    """Run the visitors from their first success before the block until their first one after it."""
    with ExitStack() as stack:
        for visitor in visitors:
            visitor.start()
            stack.callback(visitor.join)
        stack.callback(lambda: [visitor.stopped.set() for visitor in visitors])
        wait_until("all visitors reach the app", lambda: all(each.succeeded_at for each in visitors))
        yield
        ended = time.monotonic()
        wait_until("all visitors are back", lambda: all(each.succeeded_at > ended for each in visitors))


def _victims(run: Run, mesh: LanMesh) -> Iterator[Daemon]:
    """Yield each node, the leader first if it is left. Afterwards, start it and wait for all programs."""
    left = list(mesh.cluster.nodes)
    while left:
        leader = mesh.cluster.leader()
        left.remove(node := next((each for each in left if each is leader), left[0]))
        run.note(f"{node.name} loses power{', as the leader' if node is leader else ''}")
        yield node
        mesh.power_on(node)
        mesh.cluster.settle()
        mesh.wait_until_all_answer()


def _round_with_dns(mesh: LanMesh, node: Daemon, ttl_s: int) -> tuple[float, float, float]:
    """Return the seconds until the node was withdrawn, and the gaps of the stubborn and the retrying visitors."""
    address, server = node.host.address, mesh.server
    wait_until("all nodes are published", lambda: len(server.values(WILDCARD)) == 3)
    stubborn = [Visitor(mesh, address, age_s=ttl_s * number / STUBBORN) for number in range(STUBBORN)]
    retrying = Visitor(mesh, address, retries=True)
    with _visiting(visitors := [*stubborn, retrying]):
        began = time.monotonic()
        mesh.cut_power(node)
        wait_until(f"{node.name} is withdrawn", lambda: address not in server.values(WILDCARD), 180, 0.25)
        withdrawn_s = time.monotonic() - began
        assert len(server.values(WILDCARD)) == 2
        wait_until("the caches expire", lambda: all(len(each.addresses) == 2 for each in visitors), ttl_s + 60)
    return withdrawn_s, max(each.gap_s for each in stubborn), retrying.gap_s


def _round_with_keepalived(mesh: LanMesh, node: Daemon, keepers: list[Keepalived]) -> float:
    """Return the visitor's gap. It lasts until the mesh has moved the replica, so that no later pause is missed."""
    (victim,), others = [each for each in keepers if each.node is node], [k for k in keepers if k.node is not node]
    for each in keepers:
        each.stop()
    victim.start()
    wait_until(f"{node.name} has the address", lambda: victim.holds_address)
    for each in others:
        each.start()
    wait_until("the others stand by", lambda: all(each.stands_by for each in others))
    with _visiting([visitor := Visitor(mesh, FLOATING)]):
        assert victim.holds_address and visitor.addresses == [FLOATING]
        mesh.cut_power(node)
        victim.kill()
        wait_until("the replica has moved", lambda: node.name not in mesh.replicas(APP).values(), 180, 0.5)
    return visitor.gap_s


def measure(run: Run) -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # as in bench.reference
    if not isolation.is_apart() and isolation.can_be_apart():
        isolation.move_apart()
    only, ttl_s = tuple(dict.fromkeys((*run.parts, APP))), run.count
    if why := missing(only):
        raise NotMeasuredError(why)
    with unmeasured(), scratch() as folder, lan_mesh(folder, only) as mesh:
        measure_gaps(run, mesh, ttl_s)
    if TASK_FAILURES:
        raise NotMeasuredError(f"a node's background task failed: {TASK_FAILURES[0]}")


def measure_gaps(run: Run, mesh: LanMesh, ttl_s: int) -> None:
    command(mesh.node, "dns", "add", WILDCARD, "--ttl", ttl_s)
    command(mesh.node, "apps", "scale", APP, "--replicas", 3)
    mesh.add_domain(APP)
    rounds = [_round_with_dns(mesh, node, ttl_s) for node in _victims(run, mesh)]
    run.note(f"withdrawn, stubborn and retrying, in seconds: {[[round(s, 1) for s in each] for each in rounds]}")
    withdrawn_s, stubborn_s, retrying_s = map(max, zip(*rounds, strict=True))
    basis = f"longest of {len(rounds)}, TTL {ttl_s} s"
    run.figure(Figure("DNS: until the node is withdrawn", withdrawn_s, "s", basis))
    run.figure(Figure("DNS: gap of a stubborn visitor", stubborn_s, "s", basis, ttl_s + DNS_MARGIN_S))
    run.figure(Figure("DNS: gap of a retrying visitor", retrying_s, "s", basis))

    command(mesh.node, "dns", "add", WILDCARD, "--address", FLOATING)
    keepers = [Keepalived(node) for node in mesh.cluster.nodes]
    try:
        gaps = [_round_with_keepalived(mesh, node, keepers) for node in _victims(run, mesh)]
    finally:
        for each in keepers:
            each.kill()
    run.note(f"gaps with keepalived, in seconds: {[round(each, 1) for each in gaps]}")
    run.figure(Figure("keepalived: gap", max(gaps), "s", f"longest of {len(gaps)}", FLOATING_TARGET_S))


CLAIM = Claim("reachable", __doc__ or "", measure, smoke=5, full=60, parts=PROGRAMS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
