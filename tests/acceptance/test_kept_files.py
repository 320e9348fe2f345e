"""What a replica writes outside its volumes survives restarts, and is set aside when its release goes."""

import tarfile

import pytest

from tests.acceptance.shared.test_containers import deploy, deployed, inside, replica
from tests.e2e import images
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.volume_commands import run_volumes
from tests.unit.scheduler_runtime.node import SERVER
from tests.unit.scheduler_runtime.targets import require_own_network


@pytest.fixture
def mesh(tmp_path):
    with cluster(tmp_path / "mesh") as made:
        yield made


def run(node, *words):
    done = node.run(*words)
    assert done.status == 0, done.out + done.err
    return done


def placed(node, app):
    return node.client.get(f"/v1/apps/{app}")["placed"]


def wait_set_aside(node):
    [folder] = wait_until("the files are set aside", lambda: node.client.get("/v1/volumes")["set_aside"])
    return folder


def exported(node, app, archive):
    """Return the content and the owner of each set-aside file."""
    run(node, "volumes", "export", app, "--set-aside", "--output", str(archive))
    with tarfile.open(archive) as opened:
        return {each.name: (opened.extractfile(each).read(), each.uid) for each in opened if each.isfile()}


@pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))
def test_a_container_keeps_its_layer_until_a_new_release_sets_it_aside(mesh, tmp_path):
    require_own_network()
    [node] = mesh.start(1)
    deployed(node, tmp_path, "board", files={"www/old": "of the image"})
    inside(node, "board", "echo kept > /www/note; chown 77 /www/note; rm /www/old; echo scratch > /tmp/file")

    def check_files():
        wait_until("it serves its file", lambda: node.get("board", "/note")[2] == b"kept\n")
        assert inside(node, "board", "echo $(stat -c %u /www/note) $(ls /www)") == "77 index.html note\n"

    run(node, "apps", "restart", "board")
    assert replica(node, "board")["id"] == "board-2"
    check_files()
    run(node, "apps", "stop", "board")
    run(node, "apps", "start", "board")
    check_files()
    run(node, "down")
    node.up()
    check_files()
    assert not run_volumes(node, "list")["set_aside"]

    deployed(node, tmp_path, "board", files={"www/old": "of the next image"})
    assert wait_set_aside(node)["name"] == "replica-3"
    assert node.get("board", "/note")[0] == 404
    assert node.client.get("/v1/apps/board")["volumes"] == []  # the dashboard then shows its Volumes tab
    assert exported(node, "board", tmp_path / "board-files.tar") == {"www/note": (b"kept\n", 77)}
    assert "volume.set-aside" in run(node, "events").out
    assert not [each for each in node.status()["warnings"] if "board" in each]
    run_volumes(node, "rm", "board", "--set-aside", "--yes")
    wait_until("they are deleted", lambda: not (node.home / "volumes/board").exists())

    inside(node, "board", "echo private > /www/note")
    run(node, "apps", "remove", "board", "--yes")
    assert wait_set_aside(node)["name"] == "replica-4"


@pytest.mark.nightly
def test_replicas_restart_on_their_own_files_which_outlast_a_move_and_delay_no_removal(mesh, tmp_path):
    first, second = mesh.start(2)
    (tmp_path / "web").mkdir()
    (tmp_path / "web/app.py").write_text(SERVER)
    (tmp_path / "web/app.yaml").write_text("name: web\ncommand: python app.py\nreplicas: 2\n")
    run(first, "deploy", str(tmp_path / "web"))
    homes = {node.name: node.home for node in mesh.nodes}

    def notes():
        return {each["node"]: homes[each["node"]] / "apps" / each["id"] / "work/note" for each in placed(first, "web")}

    for name, path in notes().items():
        path.write_text(name)
    for verbs in (["restart"], ["stop", "start"]):
        for verb in verbs:
            run(first, "apps", verb, "web")
        assert {name: path.read_text() for name, path in notes().items()} == {name: name for name in homes}

    assert "has written data that no volume keeps: note" in first.run("nodes", "drain", second.name).err
    run(second, "down")
    assert second.up().status == 0
    folder = wait_set_aside(first)
    assert (folder["node"], bool(folder["expires_at"])) == (second.name, True)
    assert exported(first, "web", tmp_path / "web-files.tar") == {"note": (second.name.encode(), 0)}
    run(first, "nodes", "drain", second.name, "--wait")
    run(first, "nodes", "remove", second.name)
    assert not run_volumes(first, "list")["set_aside"]


@pytest.mark.nightly
@pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))
def test_a_container_with_a_volume_keeps_its_layer_through_a_restart_and_a_failed_deploy(mesh, tmp_path):
    require_own_network()
    [node] = mesh.start(1)
    lines = "volumes: {data: {path: /data, snapshots: off}}\n"
    deployed(node, tmp_path, "board", lines)
    inside(node, "board", "echo kept > /www/note")
    run(node, "apps", "restart", "board")
    assert inside(node, "board", "cat /www/note") == "kept\n"
    assert deploy(node, tmp_path, "board", lines + "command: [missing]\n").status == 1
    wait_until("the old release serves its file", lambda: node.get("board", "/note")[2] == b"kept\n")
    assert not run_volumes(node, "list")["set_aside"]


@pytest.mark.nightly
def test_a_node_that_returns_after_a_failover_sets_its_files_aside(mesh, tmp_path):
    mesh.start(3)
    (tmp_path / "web").mkdir()
    (tmp_path / "web/app.py").write_text(SERVER)
    (tmp_path / "web/app.yaml").write_text("name: web\ncommand: python app.py\nreplicas: 2\n")
    run(mesh.nodes[0], "deploy", str(tmp_path / "web"))
    chosen = placed(mesh.nodes[0], "web")[0]
    lost, other, _ = sorted(mesh.nodes, key=lambda node: node.name != chosen["node"])
    (lost.home / "apps" / chosen["id"] / "work/note").write_text("kept")
    run(lost, "down")
    wait_until("it is replaced", lambda: chosen["id"] not in [each["id"] for each in placed(other, "web")], 180)
    lost.up()
    assert wait_set_aside(other)["node"] == lost.name
    wait_until("the node is reachable", lambda: wait_set_aside(other)["node_up"])
    assert exported(other, "web", tmp_path / "web-files.tar") == {"note": (b"kept", 0)}


def test_a_lone_replicas_file_survives_a_stop_and_a_new_cron_job(mesh, tmp_path):
    [node] = mesh.start(1)
    (tmp_path / "web").mkdir()
    (tmp_path / "web/app.py").write_text(SERVER)
    (tmp_path / "web/app.yaml").write_text("name: web\ncommand: python app.py\n")
    run(node, "deploy", str(tmp_path / "web"))
    inside(node, "web", "echo row > rows.csv")
    run(node, "apps", "stop", "web")
    run(node, "apps", "start", "web")
    assert inside(node, "web", "cat rows.csv") == "row\n"
    run(node, "apps", "set", "web", "cron=[{name: job, schedule: '0 3 * * *', command: date}]")
    wait_until("the old replica has gone", lambda: len(placed(node, "web")) == 1)
    assert inside(node, "web", "cat rows.csv") == "row\n"
    assert not run_volumes(node, "list")["set_aside"]
