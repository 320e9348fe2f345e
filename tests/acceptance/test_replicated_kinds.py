"""Each way in which an app gets or changes a volume ends with one whose synced writes survive its machine."""

from __future__ import annotations

import pytest

from bench.meshes import scratch
from tests.acceptance.test_replicated_access import IS_REPLICATED, SEED, SERVER, Nodes
from tests.e2e import images
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.replicated_volumes import logs_on_failure, require_mounts, wait_for_copies
from tests.e2e.volume_commands import run_volumes
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(1200)]

needs_images = pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))

SAVE = "save() { echo $2 > new.tmp; sync new.tmp; mv new.tmp $1; sync .; }; "
"""A shell function that writes a file as careful programs do."""

EXECUTE = "import sqlite3, sys; db = sqlite3.connect('app.db'); db.executescript(sys.argv[1])"
ADD = "INSERT INTO t VALUES (7)"
SELECT = "import sqlite3; print(*sqlite3.connect('app.db').execute('SELECT sum(n) FROM t').fetchone())"
MIXED = "volumes: {data: {path: data, replicate: true%s}, media: {path: media, replicate: false%s}}\n"


class Three(Nodes):
    """Three nodes of root. `node` is always one that runs."""

    def wait_for_copies(self):
        def working():
            found = self.volumes()[0].get("replication", {}).get("copies", [])
            assert [each["state"] for each in found] == ["serving", "streaming", "streaming"], found
            return [self.named(each["node"]) for each in found]

        return wait_until("three working copies", working, 240)

    def named(self, name):
        return next(node for node in self.mesh.nodes if node.name == name)

    def wait_for_failover_ready(self):
        wait_until("all are replicated", lambda: all("replication" in each for each in self.volumes()), 240)
        return wait_for_copies(self.mesh, 3, self.node)

    def cut_power(self):
        """End the node of the volumes with its processes, and return it."""
        holder = self.named(self.volumes()[0]["node"])
        self.node = next(node for node in self.mesh.nodes if node is not holder and node.pid is not None)
        holder.destroy()
        return holder

    def wait_for_other_node(self, lost):
        wait_until("the volumes have left", lambda: self.volumes()[0]["node"] != lost.name, 240)


@pytest.fixture
def nodes():
    require_own_network()
    require_mounts()
    with scratch() as folder, cluster(folder) as mesh, logs_on_failure(mesh):
        (files := folder / "files").mkdir()
        mesh.start(3)
        yield Three(mesh, files, 0)


def sql(statements: str) -> str:
    return f'python -c "{EXECUTE}" "{statements}"'


def test_a_writes_volume_keeps_new_renamed_and_deleted_files_through_a_failover(nodes):
    release = {"posts.json": "[]\n", "site/index.html": "shipped"}
    manifest = SERVER + "root: site\nvolumes: {files: {writes: ., replicate: %s}}\n"
    manifest += "build: mkdir -p lib/node_modules/a && echo module > lib/node_modules/a/index.js\n"
    nodes.deploy("web", manifest % "false", release)
    nodes.shell("web", "echo 1 > old; echo 1 > gone; " + sql("CREATE TABLE t (n)"))
    nodes.deploy("web", manifest % "true", release)
    nodes.wait_for_failover_ready()
    nodes.shell("web", f"{IS_REPLICATED.format('.')}; ! {IS_REPLICATED.format('lib/node_modules')}")
    changes = "echo 2 >> old; rm gone; mkdir uploads; save uploads/a a; save posts.json [1]; save site/new.txt new"
    nodes.shell("web", f"{SAVE} {sql(ADD)}; {changes}")
    assert nodes.page("web", "/new.txt") == "new\n"
    nodes.wait_for_other_node(nodes.cut_power())
    read = f'test ! -e gone; cat old uploads/a posts.json lib/node_modules/a/index.js; python -c "{SELECT}"'
    assert nodes.page("web", "/new.txt") == "new\n"
    assert nodes.shell("web", read) == (expected := "1\n2\na\n[1]\nmodule\n7\n")
    nodes.deploy("web", manifest % "false", release)
    wait_until("it is plain", lambda: "replication" not in nodes.volumes()[0], 240)
    assert nodes.shell("web", f"! {IS_REPLICATED.format('.')} && {read}") == expected


def test_processes_and_jobs_share_file_and_writes_volumes_that_survive_a_failover(nodes):
    volumes = "volumes: {posts: {file: posts.json, replicate: true}, uploads: {writes: uploads, replicate: true}}\n"
    more = "release_command: mkdir -p uploads && echo release > uploads/release\n"
    more += "processes: {worker: 'until test -e uploads/a; do sleep 1; done; cp uploads/a uploads/b; sleep 9999'}\n"
    nodes.deploy("web", SERVER + volumes + more, {"posts.json": "[]\n"})
    nodes.wait_for_failover_ready()
    nodes.shell("web", SAVE + "save uploads/a a")
    assert nodes.page("web", "/uploads/b") == "a\n"
    nodes.shell("web", SAVE + "save notes.txt outside; save posts.json [1]")
    nodes.wait_for_other_node(nodes.cut_power())
    assert nodes.page("web", "/posts.json") == "[1]\n"
    assert nodes.shell("web", "cd uploads; cat release a b") == "release\na\na\n"


def test_volumes_that_a_node_finds_are_replicated(nodes):
    nodes.deploy("web", SERVER)
    nodes.shell("web", "mkdir uploads; echo first > uploads/a")
    nodes.deploy("web", SERVER, {"version": "2"})
    members = nodes.wait_for_failover_ready()
    nodes.shell("web", sql("CREATE TABLE t (n); " + ADD))
    nodes.deploy("web", SERVER, {"version": "3"})
    assert len(nodes.volumes()) == 2 and nodes.wait_for_failover_ready() == members
    nodes.shell("web", f"{SAVE} save uploads/b second; {sql(ADD)}")
    nodes.wait_for_other_node(nodes.cut_power())
    assert nodes.page("web", "/uploads/b") == "second\n"
    assert nodes.shell("web", f'cat uploads/a; python -c "{SELECT}"') == "first\n14\n"


@needs_images
def test_a_container_fails_over_with_its_stated_and_its_found_volumes(nodes):
    manifest = "image: test/db\nvolumes: {data: /data}\n"
    nodes.deploy("db", manifest, image=SEED)
    nodes.wait_for_failover_ready()
    nodes.shell("db", "mkdir -p /srv/uploads; echo a > /srv/uploads/a; echo 1 > /app.db")
    nodes.deploy("db", manifest + "env: {VERSION: '2'}\n", image=SEED)
    assert len(nodes.volumes()) == 3
    nodes.wait_for_failover_ready()
    write = "echo b > /srv/uploads/b; echo 2 >> /app.db; echo c > /data/c; chown 7:8 /data/c; sync /data/c"
    nodes.shell("db", write)
    nodes.wait_for_other_node(nodes.cut_power())
    assert nodes.shell("db", "cat /srv/uploads/* /app.db /data/c; stat -c %u:%g /data/c") == "a\nb\n1\n2\nc\n7:8\n"


def test_a_volume_joins_and_leaves_a_store_whose_standbys_stay(nodes):
    mixed = SERVER + MIXED % ("", "")
    nodes.deploy("web", mixed)
    nodes.shell("web", "echo 1 > media/a; echo 1 > data/a")
    nodes.wait_for_copies()

    def stores():
        return sorted(path for node in nodes.mesh.nodes for path in node.home.glob("volumes/web/stores/*"))

    before = stores()
    nodes.deploy("web", mixed.replace("false", "true"))
    nodes.wait_for_failover_ready()
    nodes.shell("web", f"{IS_REPLICATED.format('media')}; echo 2 >> media/a")
    nodes.deploy("web", mixed)
    wait_until("it is plain", lambda: "replication" not in nodes.volumes()[1], 240)
    assert nodes.shell("web", f"! {IS_REPLICATED.format('media')} && cat media/a data/a") == "1\n2\n1\n"
    assert stores() == before


@pytest.mark.parametrize("way", ["recover", "failover", "replace"])
def test_a_mixed_app_continues_from_its_store_and_the_snapshot_of_its_plain_volume(nodes, way):
    key = ", failover: 30s" if way == "failover" else ""
    nodes.deploy("web", SERVER + MIXED % (key, key))
    nodes.shell("web", "echo saved > media/a; echo saved > data/a")
    nodes.wait_for_copies()
    run_volumes(nodes.node, "snapshot", "web")
    nodes.shell("web", "echo synced > data/a; sync data/a")
    lost = nodes.cut_power()
    if way == "recover":
        done = wait_until("it is recovered", lambda: run_volumes(nodes.node, "recover", "web", "--yes"), 240)
        assert any("web/media" in each for each in done["warnings"])
    elif way == "replace":
        wait_until("it is replaced", lambda: nodes.run("nodes", "replace", lost.name, "--yes"), 240)
    nodes.wait_for_other_node(lost)
    assert nodes.page("web", "/data/a") + nodes.page("web", "/media/a") == "synced\nsaved\n"
    assert ["replication" in each for each in nodes.volumes()] == [True, False]


def test_a_takeover_continues_a_mixed_app_from_its_store_and_a_snapshot(tmp_path):
    require_mounts()
    with scratch() as folder, cluster(folder) as mesh, logs_on_failure(mesh):
        main, nodes = mesh.add(), Three(mesh, tmp_path, 0)
        nodes.deploy("web", SERVER + MIXED % ("", ""))
        nodes.shell("web", "echo saved > media/a; echo saved > data/a")
        second = mesh.add()
        wait_for_copies(mesh, 2)
        run_volumes(main, "snapshot", "web")
        wait_until("all chunks have two copies", lambda: not main.run("storage", "check", "--json").json["short"])
        nodes.shell("web", "echo synced > data/a; sync data/a")
        mesh_id = second.status()["mesh"]["id"]
        assert nodes.cut_power() is main
        wait_until("the takeover is accepted", lambda: nodes.run("recover", "--yes", mesh_id), 300)
        assert nodes.page("web", "/data/a") + nodes.page("web", "/media/a") == "synced\nsaved\n"


def test_moves_through_snapshots_keep_the_files_and_replication_resumes(nodes):
    nodes.deploy("web", SERVER + MIXED % ("", ""))
    nodes.shell("web", "echo 1 > media/a; echo 2 > data/a")
    first = nodes.wait_for_copies()[0]
    nodes.run("nodes", "drain", first.name)
    nodes.wait_for_other_node(first)
    nodes.run("nodes", "drain", first.name, "--off")
    nodes.wait_for_copies()
    run_volumes(nodes.node, "move", "web", first.name, "--plain")
    assert nodes.wait_for_copies()[0] is first
    assert nodes.shell("web", f"{IS_REPLICATED.format('data')}; cat media/a data/a") == "1\n2\n"


def test_a_cancelled_conversion_leaves_the_folder_whole(nodes):
    manifest = SERVER + "volumes: {files: {writes: ., replicate: %s}}\n"
    nodes.deploy("web", manifest % "false")
    digest = "cat uploads/* | sha256sum"
    expected = nodes.shell("web", f"mkdir -p uploads; for n in $(seq 1500); do echo $n > uploads/$n; done; {digest}")
    nodes.deploy("web", manifest % "true")
    holder = nodes.named(nodes.volumes()[0]["node"])
    client = holder.client
    linked = wait_until("a file is linked", lambda: next(holder.home.glob("volumes/*/stores/*/data/*/*"), 0), 300, 0.01)
    assert client.post("/v1/volumes/web/cancel")["phase"] == "finishing"
    assert nodes.shell("web", f"! {IS_REPLICATED.format('.')} && {digest}") == expected
    wait_until("the store is deleted", lambda: not linked.parents[2].exists(), 120)
    nodes.wait_for_failover_ready()
    assert nodes.shell("web", f"{IS_REPLICATED.format('.')}; {digest}") == expected
