"""Data that a container writes outside its volumes gets volumes by itself, and a stateless container gets none."""

import json
import tarfile

import pytest

from tests.acceptance.shared.test_containers import deploy, deployed, inside, replica
from tests.acceptance.test_carried_layers import healthy, mesh, volumes
from tests.acceptance.test_kept_files import exported, placed, run, wait_set_aside
from tests.acceptance.test_shares import scratch, write
from tests.e2e import images, registry
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.images import Entry
from tests.e2e.ordinary_user import as_ordinary_user
from tests.e2e.volume_commands import run_volumes
from tests.tools.restic import require_restic
from tests.unit.scheduler_runtime.targets import require_own_network

__all__ = ["mesh"]

pytestmark = pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))

SERVE = 'trap "exit 0" TERM; httpd -f -p 8000 -h /www & wait $!'
START = (
    "mkdir -p /app/public/media /app/.next/cache /etc/site && echo $A > /app/config.json"
    " && echo logo > /app/public/media/logo.png && echo $A > /etc/site/site.conf && "
)
CONFIG = {"WorkingDir": "/app", "User": "app", "Cmd": ["/bin/sh", "-c", START + SERVE]}
WRITE = "echo row > app.db && echo journal > app.db-wal && echo picture > uploads/x.png && echo note > notes.json"
READ = "echo $(cat code app.db $(readlink -f app.db)-wal uploads/x.png notes.json config.json)"


def image(code):
    folder = Entry(folder=True, mode=0o755, owner=images.APP_ID)
    files = {"app": folder, "app/code": f"{code}\n", "app/uploads": folder, "app/uploads/.gitkeep": ""}
    return {"files": {**files, "etc/site": folder}, "config": CONFIG}


def test_a_database_beside_the_code_and_an_upload_survive_a_setting_a_deploy_and_a_rollback(mesh, tmp_path):
    [node] = mesh.start(1)
    deployed(node, tmp_path, "board", **image("one"))
    inside(node, "board", WRITE)
    done = run(node, "apps", "set", "board", "env.A=b")
    assert "board has written data in /app/uploads, which is now kept" in done.out + done.err
    assert healthy(node, "board", READ) == "one row journal picture note b\n"
    inside(node, "board", "echo renamed > new && mv new notes.json && echo more >> app.db")
    deployed(node, tmp_path, "board", "release_command: [grep, more, app.db]\n", **image("two"))
    assert healthy(node, "board", READ) == "two row more journal picture renamed b\n"
    inside(node, "board", "rm notes.json && touch $(readlink app.db)-journal")
    run(node, "apps", "rollback", "board", "--to", "1")
    wait_until("the first release runs", lambda: [each["release"] for each in placed(node, "board")] == [1])
    assert healthy(node, "board", READ) == "one row more journal picture\n"
    assert len(volumes(node)) == 2


def test_a_stateless_container_gets_no_volume_and_several_with_data_need_consent(mesh, tmp_path):
    [node] = mesh.start(1)
    deployed(node, tmp_path, "board", **image("one"))
    inside(node, "board", "echo page > .next/cache/page.json; echo line > app.log; echo part > /tmp/upload.png")
    run(node, "apps", "set", "board", "replicas=2")
    assert not volumes(node)
    wait_until("the old replica has gone", lambda: len(placed(node, "board")) == 2)
    inside(node, "board", "echo row > app.db")
    assert "has written data that no volume keeps: /app/app.db" in node.run("apps", "set", "board", "env.A=b").err
    assert "/app/app.db" in node.run("apps", "rollback", "board").err
    run(node, "apps", "set", "board", "env.A=b", "--detach-data")
    assert not volumes(node)


@pytest.mark.nightly
def test_the_data_survives_a_drain_a_failed_deploy_a_restore_and_a_removal(mesh, tmp_path):
    node, _ = mesh.start(2)
    deployed(node, tmp_path, "board", **image("one"))
    inside(node, "board", WRITE)
    home, expected = replica(node, "board")["node"], "one row journal picture note\n"
    run(node, "nodes", "drain", home, "--wait")
    assert (healthy(node, "board", READ), replica(node, "board")["node"] != home) == (expected, True)
    assert deploy(node, tmp_path, "board", "command: [missing]\n", **image("two")).status == 1
    assert healthy(node, "board", READ) == expected

    inside(node, "board", "echo renamed > new && mv new notes.json")
    [name] = [each for each in volumes(node) if each.startswith("freecloud-files")]
    run(node, "volumes", "export", f"board/{name}", "--output", str(tmp_path / "files.tar"))
    with tarfile.open(tmp_path / "files.tar") as archive:
        [notes] = [each for each in archive if each.name.endswith("app/notes.json")]
        assert (archive.extractfile(notes).read(), notes.uid) == (b"renamed\n", images.APP_ID)
    number = max(each["number"] for each in run_volumes(node, "snapshots", "board")["snapshots"])
    inside(node, "board", "rm notes.json; echo later > app.db")
    run(node, "volumes", "restore", f"board/{name}", str(number))
    assert healthy(node, "board", READ) == "one row journal picture renamed\n"

    run(node, "apps", "remove", "board", "--yes")
    deployed(node, tmp_path, "board", **image("three"))
    assert healthy(node, "board", READ) == "three row journal picture renamed\n"


@pytest.mark.nightly
def test_a_stopped_app_keeps_its_data_and_the_owner_can_give_it_up(mesh, tmp_path):
    [node] = mesh.start(1)
    deployed(node, tmp_path, "board", **image("one"))
    inside(node, "board", WRITE)
    run(node, "apps", "stop", "board")
    deployed(node, tmp_path, "board", **image("two"))
    run(node, "apps", "start", "board")
    assert healthy(node, "board", READ) == "two row journal picture note\n"
    run(node, "apps", "set", "board", "volumes={}")
    assert healthy(node, "board", "echo $(ls . uploads)") == ".: code config.json public uploads uploads:\n"


@pytest.mark.nightly
def test_data_that_cannot_be_copied_stops_a_release_until_the_owner_consents(mesh, tmp_path):
    [node] = mesh.start(1)
    deployed(node, tmp_path, "board", **image("one"))
    inside(node, "board", "echo row > app.db")
    (node.home / "volumes/board").mkdir(parents=True)
    (node.home / "volumes/board/containers").write_text("in the place of the volume's folder")
    assert "cannot put the files of board into a volume" in node.run("apps", "set", "board", "env.A=b").err
    assert healthy(node, "board", "cat app.db") == "row\n"
    run(node, "apps", "set", "board", "env.A=b", "--detach-data")
    assert (healthy(node, "board", "cat config.json"), volumes(node)) == ("b\n", {})


@pytest.mark.nightly
@pytest.mark.skipif(bool(registry.missing()), reason=str(registry.missing()))
def test_a_compose_service_keeps_its_data_through_later_deploys(mesh, tmp_path):
    images.make_image(tmp_path / "board", **image("one"))
    (project := tmp_path / "shop").mkdir()
    with registry.registry(tmp_path / "registry", password=False) as store:
        mesh.environment.update(store.environment)
        [node] = mesh.start(1)
        reference = store.push(tmp_path / "board", "board:1")

        def deploy_with(value):
            service = {"image": reference, "environment": {"A": value}, "expose": [images.PORT]}
            (project / "compose.yaml").write_text(json.dumps({"services": {"web": service}}))
            done = run(node, "deploy", str(project))
            assert "no service mounts" not in done.out + done.err

        deploy_with("first")
        inside(node, "shop-web", WRITE)
        for value in ("second", "third"):
            deploy_with(value)
            assert healthy(node, "shop-web", READ) == f"one row journal picture note {value}\n"
        running = replica(node, "shop-web")["id"]
        deploy_with("third")
        assert replica(node, "shop-web")["id"] == running


@pytest.mark.nightly
def test_the_node_of_an_ordinary_user_keeps_a_layer_that_it_cannot_read(tmp_path):
    require_own_network()
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        own, node = write(folder / "own", {}), mesh.new_node("n1")
        node.prefix, node.environment["HOME"] = as_ordinary_user(tmp_path / "etc"), str(own)
        node.home = own / "state"
        mesh.nodes.append(node)
        done = node.up()
        assert done.status == 0, done.err
        deployed(node, own, "board", **image("one"))
        inside(node, "board", "umask 077; mkdir closed; echo kept > closed/page.html")
        run(node, "apps", "restart", "board")
        assert healthy(node, "board", "cat closed/page.html") == "kept\n"
        inside(node, "board", f"umask 077; {WRITE}")
        deployed(node, own, "board", **image("two"))
        assert healthy(node, "board", READ) == "two row journal picture note\n"
        wait_set_aside(node)
        assert exported(node, "board", own / "old.tar")["app/closed/page.html"] == (b"kept\n", images.APP_ID)
