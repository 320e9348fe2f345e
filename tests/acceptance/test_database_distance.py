"""On nodes at real distances, replicas start near their database, and stay when it moves."""

from __future__ import annotations

import re
import signal

import pytest

from bench.meshes import manifest_with, scratch
from tests.e2e.cluster import wait_until
from tests.e2e.internet import internet
from tests.e2e.managed_postgres import wait_for_copies
from tests.e2e.namespaces import missing
from tests.tools.postgres_mirror import mirror_environment

MISSING = missing()
pytestmark = [pytest.mark.root, pytest.mark.nightly, pytest.mark.skipif(bool(MISSING), reason=MISSING)]

UPLINKS_MS = {"n1": 0, "n2": 120, "n3": 10}


def start(net, environment):
    for name, delay_ms in UPLINKS_MS.items():
        machine = net.machine(delay_ms=delay_ms)
        node = net.node(machine, name)
        node.environment |= environment
        flags = ("--discovery", "none", "--listen", f"{machine.address}:6750")
        done = node.up(*flags) if name == "n1" else node.join(net.cluster.token(), *flags)
        assert done.status == 0, done.err
    net.cluster.settle()

    def are_measured():
        return [link["rtt_ms"] is not None for link in node.client.get("/v1/links")["links"]] == [True] * 3

    wait_until("all round trips are measured", are_measured)
    return net.cluster.nodes


def output(node, *words):
    done = node.run(*words)
    assert done.status == 0, done.err
    return done.out


def replicas(node):
    return {each["id"]: each["node"] for each in node.client.get("/v1/apps/shop")["placed"]}


def test_replicas_start_near_the_leader_and_stay_after_an_election():
    with scratch() as folder, internet(folder) as net:
        first, far, _ = start(net, {})
        manifest = str(manifest_with(folder, "shop", {"database": True, "replicas": 2}, {}))
        plan = output(far, "deploy", "--manifest", manifest, "--plan")
        assert re.findall(r"a replica of release 1 on (\w+)", plan) == ["n1", "n3"]
        output(far, "deploy", "--manifest", manifest)
        placed, why = replicas(far), output(far, "apps", "why", "shop")
        assert sorted(placed.values()) == ["n1", "n3"]
        assert re.search(r"on n3.*it is \d+ ms from the database's leader", why), why
        assert "near the database's leader, which is on n1" in why
        first.signal_daemon(signal.SIGTERM)  # it hands over, and leaves its replica running
        wait_until("n1 has stopped", lambda: first.pid is None)
        assert first.up().status == 0
        wait_until("another node leads", lambda: re.search("which is on n[23]", output(far, "apps", "why", "shop")))
        net.cluster.settle()
        assert replicas(far) == placed


@pytest.mark.deadline(600)
def test_replicas_start_near_a_postgresql_primary_that_is_not_on_the_leader():
    with scratch() as folder, internet(folder) as net:
        first, *_ = start(net, mirror_environment())
        output(first, "db", "postgres", "create", "first")
        while (primary := wait_for_copies(net.cluster, 3)[0]) is first:
            output(first, "db", "postgres", "switchover", "--yes")
        manifest = manifest_with(folder, "shop", {"database": {"engine": "postgres"}, "replicas": 2}, {})
        output(first, "deploy", "--manifest", str(manifest))
        why = output(first, "apps", "why", "shop")
        assert re.search(rf"on {primary.name}.*it has the PostgreSQL primary", why), why
        assert re.search(r"it is \d+ ms from the PostgreSQL primary", why), why
        assert primary.name == "n2" or "n2" not in replicas(first).values()
