"""A machine dies for good, and its owner follows only what the product prints."""

from __future__ import annotations

import random
import re
import shlex
from collections.abc import Iterator
from contextlib import closing, suppress

import psycopg
import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from mesh.errors import ConflictError, RefusedError
from tests.acceptance.postgres.test_part_time import chunks_on, is_archived
from tests.acceptance.test_part_time import ok, refusal
from tests.acceptance.test_part_time_apps import sources_on
from tests.acceptance.test_part_time_files import wait_mirrored
from tests.e2e import notes_app
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.dialog import dialog
from tests.e2e.groups import BUCKETS, get, put
from tests.e2e.managed_postgres import connect, wait_for_copies
from tests.e2e.shards import wait_placed
from tests.tools.postgres_mirror import mirror_environment
from tests.tools.schema_check import misfits_printed

pytestmark = pytest.mark.deadline(900)

BUCKET = next(iter(BUCKETS.values()))
PHOTO = random.Random(1).randbytes(3_000_000)
PLACE = ("--zone", "attic", "--label", "disk=ssd")


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    with scratch() as folder, cluster(folder) as made:
        made.with_quick_alerts(3)
        yield made


def store_everything(mesh: Cluster, node: Daemon) -> None:
    """Put a volume and PostgreSQL's primary on the only always-on node, and store a file and sharded rows."""
    notes_app.deploy_plain(node, mesh.folder, "notes")
    notes_app.ask(node, "notes", "/add/7")
    ok(node, "db", "postgres", "create", "first")
    with connect(node) as session:
        session.execute("CREATE TABLE orders AS SELECT 1 AS id")
    ok(node, "db", "query", "CREATE TABLE visits (id int PRIMARY KEY) WITH (shard_key = id)")
    ok(node, "db", "query", "INSERT INTO visits SELECT generate_series(1, 500)")
    node.client.call("PUT", f"/v1/buckets/{BUCKET}")
    put(node, BUCKET, "photo", PHOTO)
    ok(node, "volumes", "snapshot", "notes")


def orders(node: Daemon) -> list[int] | None:
    with suppress(psycopg.OperationalError), connect(node, connect_timeout=5) as session:
        session.execute("INSERT INTO orders SELECT 2 WHERE NOT EXISTS (SELECT FROM orders WHERE id = 2)")
        return [row for (row,) in session.execute("SELECT id FROM orders ORDER BY id")]
    return None


def check_everything(node: Daemon) -> None:
    assert notes_app.ask(node, "notes", "/notes") == [7]
    assert wait_until("PostgreSQL commits", lambda: orders(node)) == [1, 2]
    assert "500" in ok(node, "db", "query", "SELECT count(*) FROM visits").out
    assert get(node, BUCKET, "photo") == PHOTO


def advised(text: str, start: str) -> list[str]:
    """Return the words of the first command in a text that starts so, without `freecloud`."""
    found = re.search(rf"freecloud ({start}[^`\r\n]*)", text)
    assert found, f"`freecloud {start}` is not advised in:\n{text}"
    return shlex.split(found[1])


def said_by_status(node: Daemon) -> str:
    done = node.run("status")
    return done.out + done.err


def wait_down(node: Daemon, name: str) -> None:
    wait_until(f"{name} is down", lambda: node.client.get(f"/v1/nodes/{name}")["state"] in ("down", "left"))


def new_machine(mesh: Cluster, old: Daemon, printed: str) -> Daemon:
    """Run the printed `join` in an empty state directory. It takes the old node's place in `mesh.nodes`."""
    new = mesh.new_node(f"new-{old.name}")
    new.home.mkdir(mode=0o711)
    (new.home / "freecloud.toml").write_text("[limits]\nalert_after_s = 1\nalert_resolve_s = 1\n")
    mesh.nodes[mesh.nodes.index(old)] = new
    ready = ok(new, *advised(printed, "join"), "--detach", "--json").json
    new.name, new.addresses = old.name, ready["addresses"]
    assert f"this node takes the place of {old.name}, and has its name" in ready["notices"]
    return new


def check_place(node: Daemon) -> None:
    shown = ok(node, "nodes", "show", "n1", "--json").json
    assert (shown["self"], shown["state"], shown["zone"], shown["labels"]) == (True, "alive", "attic", {"disk": "ssd"})


def wait_healthy(mesh: Cluster) -> None:
    def is_healthy() -> bool:
        for node in mesh.nodes:
            assert not (
                alerts := [each for each in node.client.get("/v1/alerts")["alerts"] if not each["resolved_at"]]
            ), alerts
            warnings = [each for each in node.status()["warnings"] if not each.startswith("only one always-on node")]
            assert not warnings, warnings
        return True

    wait_until("no alert is open, and `status` has no warning", is_healthy, limit_s=180, poll_s=0.5)
    ok(mesh.nodes[0], "health")


@pytest.mark.nightly
def test_one_of_three_servers_is_replaced_with_two_commands(mesh: Cluster) -> None:
    mesh.environment |= mirror_environment()
    old = mesh.add(*PLACE)
    store_everything(mesh, old)
    other, _ = mesh.add(), mesh.add()
    mesh.settle()
    assert wait_for_copies(mesh, 3)[0] is old
    wait_placed(old, mesh.nodes)
    wait_until("every file has three copies", lambda: not ok(old, "storage", "check", "--json").json["short"])
    old.destroy()

    command = wait_until("status gives advice", lambda: advised(said_by_status(other), "nodes replace"))
    with dialog(other, *command) as user:
        user.expect("writes to the volume notes/data after its last snapshot")
        user.answer(r"Replace n1\? \[y/N\]", "y")
        assert user.finish() == 0, user.shown
    lost = user.shown.partition("This would be lost:")[2].partition("The plan:")[0]
    assert len(lost.strip().splitlines()) == 1, lost
    check_everything(other)
    new = new_machine(mesh, old, user.shown)

    check_place(new)
    wait_for_copies(mesh, 3)
    wait_healthy(mesh)
    check_everything(new)


@pytest.mark.nightly
def test_the_server_beside_a_laptop_is_replaced_with_three_commands(mesh: Cluster) -> None:
    mesh.environment |= mirror_environment()
    old, laptop = mesh.add(*PLACE), mesh.add("--part-time")
    mesh.settle()
    store_everything(mesh, old)
    with connect(old) as session:
        (segment,) = session.execute("SELECT pg_walfile_name(pg_current_wal_lsn())").fetchone()
        session.execute("CREATE TABLE filler AS SELECT md5(n::text) FROM generate_series(1, 150000) AS n")
    wait_until("the commit is archived", lambda: is_archived(old, segment), limit_s=120)
    wait_mirrored(old)
    wait_until("the laptop has caught up", lambda: "is up to date" in ok(old, "status").out)
    mesh.wait_applied()
    old.destroy()

    wait_until("no quorum", lambda: not laptop.status()["quorum"]["has_quorum"])
    assert "freecloud recover" in refusal(laptop, "nodes", "replace", "n1")
    command = wait_until("status gives advice", lambda: advised(said_by_status(laptop), "recover"))
    with dialog(laptop, *command) as user:
        user.type(user.expect(r"(?<=type the mesh ID \()\w+(?=\))") + "\n")
        user.expect("writes to the volume notes/data after its last snapshot")
        user.answer(r"Replace n1\? \[y/N\]", "y")
        assert user.finish() == 0, user.shown
    assert "COMMITTED DATA" not in user.shown
    check_everything(laptop)
    new = new_machine(mesh, old, user.shown)
    ok(laptop, *advised(user.shown, "nodes set"))

    check_place(new)
    assert wait_for_copies(mesh, 1) == [new]
    wait_healthy(mesh)
    check_everything(new)

    try:  # the old server was its mesh's only voter, and must not go on as a second mesh
        old.up()
        wait_until("the old server has stopped", lambda: old.pid is None and Home(old.home).removed.exists())
        assert "was removed from the mesh" in old.up().err
    finally:
        old.destroy()
    check_everything(new)


@pytest.mark.nightly
def test_the_last_of_three_servers_replaces_both_others_from_a_script(mesh: Cluster) -> None:
    mesh.environment |= mirror_environment()
    first = mesh.add(*PLACE)
    store_everything(mesh, first)
    second = mesh.add()
    wait_until("a second node has the source", lambda: sources_on(second))
    last = mesh.add()
    mesh.settle()
    wait_for_copies(mesh, 3)
    wait_placed(first, mesh.nodes)
    wait_until("every file has three copies", lambda: not ok(first, "storage", "check", "--json").json["short"])
    first.destroy()
    second.destroy()
    wait_until("no quorum", lambda: not last.status()["quorum"]["has_quorum"])
    recover = ("recover", "--yes", last.status()["mesh"]["id"], "--replace", "--json")
    done = ok(last, *recover)
    assert "PostgreSQL continues from the" in done.err and not misfits_printed("recover", done.out)
    assert "the source of notes, which no running node has" in done.err and "PostgreSQL needs" not in done.err
    notes_app.deploy_plain(last, mesh.folder, "notes")
    check_everything(last)
    commands = {each["name"]: each["command"] for each in done.json["replaced"]}
    check_place(new_machine(mesh, first, commands["n1"]))
    new_machine(mesh, second, commands["n2"])
    wait_for_copies(mesh, 3)
    wait_healthy(mesh)


def is_recovering_or_recovered(node: Daemon, app: str) -> bool:
    (volume,) = ok(node, "volumes", "list", app, "--json").json["volumes"]
    return volume["state"] == "recovering" or volume["node_up"]


@pytest.mark.nightly
def test_an_interrupted_replacement_ends_with_pinned_apps_and_backups_on_the_new_machine(mesh: Cluster) -> None:
    mesh.environment["FREECLOUD_BACKUP_PASSPHRASE"] = "correct horse battery staple"
    old, media, disk = mesh.add(*PLACE), mesh.folder / "media", mesh.folder / "disk"
    media.mkdir()
    disk.mkdir()
    ok(old, "shares", "add", str(media))
    for app, more in (("notes", ""), ("gallery", f"folders: {{media: '{media}:ro'}}\n")):
        notes_app.deploy_plain(old, mesh.folder, app, more=more)
        notes_app.ask(old, app, "/add/7")
    other, _ = mesh.add(), mesh.add()
    mesh.settle()
    ok(old, "backup", "schedule", "set", str(disk), "--every", "168h")
    wait_until("the first backup", lambda: "last archive" in ok(old, "backup", "schedule", "show").out, limit_s=180)
    old.destroy()
    wait_down(other, "n1")
    assert "freecloud nodes replace n1" in refusal(other, "nodes", "remove", "n1")

    path = "/v1/nodes/n1/replacement"
    plan = other.client.get(path)
    for lost in ("notes/data", "gallery/data", f"the shared folder {media}", f"the backups in {disk}"):
        assert sum(lost in each for each in plan["losses"]) == 1, plan
    with pytest.raises(ConflictError, match="volumes:notes"):
        other.client.post(path, {"accept": ["volumes:gallery"]})
    with closing(other.client.lines("POST", path, body={"accept": plan["accept"]})) as lines:
        assert "recover the volumes of notes" in next(lines)["text"]
        wait_until("the recovery has begun", lambda: is_recovering_or_recovered(other, "notes"))
    done = ok(other, "nodes", "replace", "n1", "--yes")
    assert notes_app.ask(other, "notes", "/notes") == [7]
    assert "gallery stays down for now" in done.err

    new = new_machine(mesh, old, done.out)
    ok(new, *advised(done.err, "shares add"))
    assert notes_app.ask(new, "gallery", "/notes") == [7] and notes_app.ask(new, "gallery", "/node") == "n1"
    ok(new, *advised(done.err, "backup schedule set"), "--every", "168h")
    wait_healthy(mesh)


def test_a_replacement_can_be_repeated_and_the_old_machine_stays_out(mesh: Cluster) -> None:
    old, other, _ = mesh.add(*PLACE), mesh.add(), mesh.add()
    mesh.settle()
    assert "it is alive" in refusal(other, "nodes", "replace", "n1", "--gone", "--yes")
    ok(old, "down")
    wait_down(other, "n1")
    assert "stopped cleanly" in (said := refusal(other, "nodes", "replace", "n1", "--yes")) and "add --gone" in said
    assert "needs confirmation" in refusal(other, "nodes", "replace", "n1", "--gone")
    plan = ok(other, "nodes", "replace", "n1", "--plan", "--json")
    assert plan.json["losses"] == [] and not misfits_printed("nodes replace --plan", plan.out)

    done = ok(other, "nodes", "replace", "n1", "--gone", "--yes", "--json")
    assert not misfits_printed("nodes replace", done.out)
    first = done.json
    assert first["completed"] == ["removed n1"]
    again = ok(other, "nodes", "replace", "n1", "--yes")
    assert "n1 has been removed already" in again.err
    check_place(new_machine(mesh, old, again.out))

    spare = mesh.new_node("spare")
    try:
        assert "revoked" in spare.join(first["invite"]["token"]).err
        assert "taken its place already" in refusal(other, "nodes", "replace", first["id"], "--yes")
        old.up()
        wait_until("the old machine has stopped", lambda: old.pid is None and Home(old.home).removed.exists())
    finally:
        spare.destroy()
        old.destroy()
    wait_healthy(mesh)


@pytest.mark.nightly
def test_a_part_time_node_needs_the_flag_and_its_successor_is_part_time(mesh: Cluster) -> None:
    server, old = mesh.add(), mesh.add("--part-time")
    mesh.settle()
    old.destroy()
    wait_down(server, "n2")
    assert "n2 is part-time" in (said := refusal(server, "nodes", "replace", "n2", "--yes")) and "add --gone" in said
    with pytest.raises(RefusedError, match="it is part-time, so it may return"):
        server.client.post("/v1/nodes/n2/replacement", {"accept": []})
    new = new_machine(mesh, old, ok(server, "nodes", "replace", "n2", "--gone", "--yes").out)
    assert new.client.get("/v1/nodes/n2")["part_time"]
    wait_healthy(mesh)


@pytest.mark.nightly
def test_the_plan_names_a_file_that_the_laptop_had_not_copied(mesh: Cluster) -> None:
    old, laptop = mesh.add(), mesh.add("--part-time")
    mesh.settle()
    old.client.call("PUT", f"/v1/buckets/{BUCKET}")
    put(old, BUCKET, "early", PHOTO)
    wait_mirrored(old)
    copied = wait_until("the laptop has the first file", lambda: chunks_on(laptop))
    put(old, BUCKET, "late", PHOTO[::-1])
    late = wait_until("the laptop has the second file", lambda: chunks_on(laptop) - copied)
    wait_mirrored(old)
    mesh.wait_applied()
    mesh.stop()
    for chunk in late:  # as if the lid had closed after the index entry arrived, and before its chunks did
        chunk.unlink()
    assert laptop.up().status == 0
    wait_until("no quorum", lambda: not laptop.status()["quorum"]["has_quorum"])

    recovered = ok(laptop, "recover", "--yes", laptop.status()["mesh"]["id"])
    done = ok(laptop, *advised(recovered.err, "nodes replace"), "--yes")
    assert f"1 stored file that no running node can read: {BUCKET}/late\n" in done.err
    assert "removed n1" in done.err and get(laptop, BUCKET, "early") == PHOTO
