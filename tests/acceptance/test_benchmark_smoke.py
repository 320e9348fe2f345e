"""The workloads of the ledger, HTTP and gossip benchmarks, at a small size and without the compared systems.

Nothing is timed here. `make soak` produces the figures.
"""

from __future__ import annotations

import http.client
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest
import trio

from bench.failover import until_accepted, write
from bench.http import call_again_and_again
from bench.http_load import CONNECTIONS
from bench.ledger import CLIENTS, a_client_of, by_links
from bench.meshes import APP, deploy, mesh, scratch
from bench.serf import DOWN, Ear, busy, events, listen
from tests.e2e.cluster import Daemon, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.default_timing]

Members = tuple[Daemon, list[Daemon]]
ANSWERS_MIN = 3
BUSY_S = 3.0


@pytest.fixture
def members() -> Iterator[Members]:
    """One whose daemon is stopped, so that another program can speak for it; and three voters, the leader first."""
    with scratch() as folder, mesh(folder, 4) as made:
        yield a_client_of(made)


def test_the_ledger_takes_writes_of_one_and_of_many_clients_and_goes_on_without_its_leader(members: Members) -> None:
    client, (leader, *followers) = members
    mesh_id = leader.status()["mesh"]["id"]
    addresses = [f"{node.home}@{node.addresses['mesh']}" for node in (leader, *followers)]
    before = leader.status()["quorum"]["index"]
    answered = [by_links(client.home, mesh_id, clients, addresses, 1).writes for clients in CLIENTS]
    leader.kill_daemon()
    until_accepted([partial(write, node, "after=death") for node in followers])
    wait_until("both have all", lambda: min(n.status()["quorum"]["index"] for n in followers) > before + sum(answered))


def test_many_connections_are_served_at_both_doors_and_a_member_meanwhile(members: Members) -> None:
    member, (node, *_) = members
    deploy(node)
    token = node.client.post("/v1/tokens", {"name": "load", "scopes": ["read"], "life_ms": 3_600_000})["token"]
    asked = [
        ("http", "/v1/secrets", {"Authorization": f"Bearer {token}"}),
        ("ingress", "/", {"Host": f"{APP}.localhost"}),
    ]
    over = threading.Event()

    def load(number: int) -> list[int]:
        door, path, fields = asked[number % len(asked)]
        statuses: list[int] = []
        with closing(http.client.HTTPConnection(node.addresses[door], timeout=30)) as connection:
            while not over.is_set() or len(statuses) < ANSWERS_MIN:
                connection.request("GET", path, headers=fields)
                response = connection.getresponse()
                response.read()
                statuses.append(0 if response.will_close else response.status)
        return statuses

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        loads = pool.map(load, range(CONNECTIONS))
        try:
            trio.run(call_again_and_again, node, member, node.status()["mesh"]["id"])
        finally:
            over.set()
        assert {status for statuses in loads for status in statuses} == {200}


def test_on_busy_processors_nobody_is_taken_for_dead_but_who_is() -> None:
    with scratch() as folder, mesh(folder, 4) as made:
        *others, victim = made.nodes
        ear = Ear()
        for node in others:
            listen(partial(ear.listen, node.name, events(node), DOWN))
        busy(BUSY_S)
        assert not ear.heard
        victim.kill_daemon()
        ear.wait(victim.name, len(others), 0.0)
        assert set(ear.heard) == {victim.name}
