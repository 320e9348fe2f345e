"""`health --can-stop`, and what `status` says of a dead node, in meshes with a volume, PostgreSQL, files and shards."""

import io
import os
import signal

import pytest

from bench.meshes import scratch
from daemon.files.object_paths import path_of
from tests.e2e import bank_clients, managed_postgres, notes_app, shards
from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.volume_commands import run_volumes
from tests.tools.restic import require_restic

ACCOUNTS = 2000


def fill(node, folder):
    notes_app.deploy_plain(node, folder, "notes", "size: 1Mi")
    assert node.run("storage", "mb", "photos").status == 0
    node.client.send_file("PUT", path_of("photos", "first"), io.BytesIO(bytes(200_000)))
    bank_clients.open_accounts(node, ACCOUNTS, shards.TABLES)
    with managed_postgres.connect(node) as session:
        session.execute("CREATE TABLE stops (node text)")


@pytest.fixture(scope="module")
def mesh():
    require_restic()
    with scratch() as folder:
        Cluster(folder).with_quick_alerts(3)
        with managed_postgres.postgres_cluster(folder, 3) as made:
            fill(made.nodes[0], folder)
            shards.wait_placed(made.nodes[0], made.nodes)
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


def shown_outage(node):
    """Return the lines of the first group that `status` prints, and those after it, apart from the missing backup."""
    lines = [line for line in node.run("status").err.splitlines() if not line.startswith("warning: this mesh has ")]
    end = next(at for at, line in enumerate(lines) if line.startswith("  what to do: "))
    return lines[: end + 1], lines[end + 1 :]


@pytest.mark.nightly
def test_a_dead_node_is_one_message_and_a_danger_for_the_next_stop(mesh):
    victim, survivor, _ = managed_postgres.wait_for_copies(mesh, 3)
    if notes_app.ask(survivor, "notes", "/node") != victim.name:
        run_volumes(survivor, "move", "notes", victim.name)
    notes_app.ask(survivor, "notes", "/files/0/2")
    run_volumes(survivor, "snapshot", "notes")
    wait_until(
        "the volume is too full", lambda: "volume-full" in {each["code"] for each in survivor.status()["alerts"]}, 120
    )
    victim.destroy()
    expected = {"volume-full", "node-down", "volume-down", "app-failing", "missing-copies", "postgres-standby"}

    def settled():
        status = survivor.status()
        assert {each["code"] for each in status["alerts"]} == expected
        assert {"files", "shards"} <= {each["subject"] for each in status["alerts"]}
        return status

    status = wait_until("each alert has opened, and PostgreSQL has failed over", settled, 120)
    group, rest = shown_outage(survivor)
    (outage,) = status["outages"]
    assert (outage["code"], outage["nodes"]) == ("node-down", [victim.name])
    assert sorted(outage["alerts"]) == sorted(each["id"] for each in status["alerts"])
    assert group[0] == f"alert (critical): node {victim.name} is down" and rest == []
    assert f"`freecloud nodes replace {victim.name}`" in group[-1] and "`" not in "".join(group[:-1])
    (stale,) = (each for each in status["alerts"] if each["code"] == "volume-full")
    assert stale["hint"].endswith(outage["hint"])  # its own hint needs the dead node
    for subject in ("volumes of notes", "app notes", "PostgreSQL", "files", "SQL shards"):
        assert any(subject in line for line in group), subject

    refused = survivor.run("health", "--can-stop", "--wait", "--timeout", "1s", "--json")
    assert refused.status == 4 and {"quorum", "files", "postgres"} <= kinds(refused.json["dangers"]), refused.out
    assert not survivor.status()["tolerance"]["can_stop"]


@pytest.mark.nightly
def test_a_server_that_dies_beside_a_laptop_is_one_message():
    require_restic()
    with scratch() as folder:
        Cluster(folder).with_quick_alerts(2)
        with managed_postgres.postgres_cluster(folder, 1) as made:
            server = made.nodes[0]
            fill(server, folder)
            laptop = made.add("--part-time")
            assert wait_until_safe(laptop)["costs"] == []
            assert kinds(wait_until_safe(server)["costs"]) >= {"quorum", "files", "postgres", "volume"}
            server.destroy()
            wait_until("the alert opens", lambda: laptop.status()["alerts"] and laptop.status()["nodes"]["down"], 120)
            group, rest = shown_outage(laptop)
            assert group[0].startswith("alert (critical): no quorum: n2 cannot reach n1")
            assert "`freecloud recover`" in group[-1] and "`" not in "".join(group[:-1] + rest)
            assert wait_until_safe(laptop)["costs"] == []


@pytest.mark.nightly
def test_jobs_are_awaited_and_small_meshes_and_single_replicas_are_costs(tmp_path):
    def check(node):
        return node.client.get("/v1/daemon/can-stop")

    def deploy(node, more):
        (tmp_path / "app.yaml").write_text(f"name: web\ncommand: exec python3 -m http.server $PORT\n{more}")
        return node.begin("deploy", str(tmp_path))

    with scratch() as folder, cluster(folder) as made:
        first = made.add()
        assert "the only node" in wait_until_safe(first)["costs"][0]["message"]
        assert first.run("storage", "mb", "photos").status == 0
        first.client.send_file("PUT", path_of("photos", "large"), io.BytesIO(os.urandom(2_000_000)))
        first.environment["FREECLOUD_BACKUP_PASSPHRASE"] = "a long enough passphrase"
        with first.begin("backup", "create", "-") as backing_up:  # it stalls, because nothing reads its output
            wait_until("the backup is awaited", lambda: kinds(check(first)["waiting_for"]) == {"job"})
            assert backing_up.poll() is None
            backing_up.kill()
        wait_until_safe(first)
        second = made.add()
        made.settle()
        assert kinds(wait_until_safe(first)["costs"]) >= {"quorum"}

        with deploy(first, "release_command: sleep 5") as deploying:
            wait_until("both wait", lambda: all("job" in kinds(check(each)["waiting_for"]) for each in made.nodes))
            wait_until_safe(first)
            assert first.client.get("/v1/apps/web")["state"] == "stable"
            assert deploying.communicate() and deploying.returncode == 0
        third = made.add()
        made.settle()
        (home,) = (each["node"] for each in first.client.get("/v1/apps/web")["placed"])
        for node in made.nodes:
            assert kinds(wait_until_safe(node)["costs"]) == ({"replica"} if node.name == home else set())

        assert third.run("down").status == 0
        refused = second.run("health", "--can-stop")
        assert refused.status == 4 and "danger: without this node the mesh would have no quorum" in refused.out
        with second.begin("health", "--can-stop", "--wait") as waiting:
            assert third.up().status == 0
            assert "can stop now" in waiting.communicate()[0] and waiting.returncode == 0
