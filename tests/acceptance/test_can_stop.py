"""`health --can-stop`, on three nodes with a volume, PostgreSQL, files and shards."""

import io
import signal

import pytest

from bench.meshes import scratch
from daemon.files.object_paths import path_of
from tests.e2e import bank_clients, managed_postgres, notes_app, shards
from tests.e2e.cluster import wait_until
from tests.tools.restic import require_restic

ACCOUNTS = 2000


@pytest.fixture(scope="module")
def mesh():
    require_restic()
    with scratch() as folder, managed_postgres.postgres_cluster(folder, 3) as made:
        first = made.nodes[0]
        notes_app.deploy(first, folder, "notes")
        assert first.run("storage", "mb", "photos").status == 0
        bank_clients.open_accounts(first, ACCOUNTS, shards.TABLES)
        with managed_postgres.connect(first) as session:
            session.execute("CREATE TABLE stops (node text)")
        shards.wait_placed(first, made.nodes)
        yield made


def wait_until_safe(node):
    done = node.run("health", "--can-stop", "--wait", "--timeout", "100s", "--json")
    assert done.status == 0, done.out + done.err
    return done.json


def kinds(findings):
    return {each["kind"] for each in findings}


def test_three_nodes_restart_in_turn_as_soon_as_the_wait_returns(mesh):
    costs, stopped = set(), []
    for node in mesh.nodes:
        costs |= kinds(wait_until_safe(node)["costs"])
        node.signal_daemon(signal.SIGTERM)
        wait_until("the daemon ends", lambda node=node: node.pid is None)
        stopped.append(node.name)

        other = next(each for each in mesh.nodes if each is not node)
        refused = other.run("health", "--can-stop", "--json")
        assert refused.status == 5 and "quorum" in kinds(refused.json["waiting_for"]), refused.out
        with managed_postgres.connect(other) as session:
            session.execute("INSERT INTO stops VALUES (%s)", (node.name,))
            assert sorted(name for (name,) in session.execute("SELECT node FROM stops")) == stopped
        with bank_clients.connect(other) as session:
            session.execute("UPDATE accounts SET balance = balance + 1 WHERE id % 10 = 0")
            total = ACCOUNTS * bank_clients.EACH + len(stopped) * ACCOUNTS // 10
            assert session.execute("SELECT sum(balance) FROM accounts").fetchone() == (total,)
        other.client.send_file("PUT", path_of("photos", node.name), io.BytesIO(node.name.encode() * 99_999))
        for name in stopped:
            assert other.run("storage", "cat", "--bucket", "photos", name).out == name * 99_999
        assert node.up().status == 0
    assert costs == {"postgres", "volume"}
    wait_until_safe(mesh.nodes[0])
    assert mesh.nodes[0].status()["tolerance"]["can_stop"]
