"""The volumes of containers on real nodes, each of which has its own range of user ids."""

from __future__ import annotations

import io
import json
import os
import socket
import tarfile
from contextlib import chdir, contextmanager

import pytest

from bench.meshes import scratch
from cli.backup.passphrase import VARIABLE
from scheduler.runtimes.process import read_record
from tests.e2e import images, registry
from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.images import APP_ID, Entry
from tests.e2e.volume_commands import run_volumes
from tests.tools.restic import require_restic
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.deadline(1200),
    pytest.mark.skipif(bool(images.missing()), reason=str(images.missing())),
]

SEED = {
    "data": Entry(folder=True, mode=0o2750, owner=999),
    "data/seed": Entry("from the image\n", 0o640, owner=33),
    "data/passwd": Entry(link="/etc/passwd", mode=0o777, owner=33),
    "empty": Entry(folder=True, mode=0o700, owner=70),
}
FILL = (
    "cd /data && mkdir -m 1733 spool && mkdir -m 700 private && echo one > private/table && echo x > tool"
    " && mkfifo -m 620 private/queue && ln -s private/table link"
    " && chown -R 999:998 private && chown -h 65534:5 link && chown 33:34 tool && chmod 6755 tool && chown 1000 ."
)
LIST = "find /data /empty ! -type s | sort | xargs stat -c '%N %F %u:%g %a'; cat /data/private/table"
VOLUMES = "volumes: {data: {path: /data, replicate: false}, empty: {path: /empty, replicate: false}}\n"


@contextmanager
def new_mesh(count, environment=()):
    require_own_network()
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        mesh.environment[VARIABLE] = "correct horse battery staple"
        mesh.environment.update(environment)
        mesh.start(count)
        yield mesh


def run(node, *words):
    done = node.run(*map(str, words))
    assert done.status == 0, done.out + done.err + Cluster._log(node)
    return done


def try_deploy(node, folder, name, lines, **image):
    (project := folder / name).mkdir(exist_ok=True)
    (project / "app.yaml").write_text(f"name: {name}\nimage: test/{name}\n{lines}")
    images.make_image(folder / f"{name}-layout", **image)
    archive = images.save_archive(folder / f"{name}-layout", folder / f"{name}.tar")
    return node.run("deploy", str(project), "--image-archive", str(archive))


def deploy(node, folder, name, lines, **image):
    done = try_deploy(node, folder, name, lines, **image)
    assert done.status == 0, done.out + done.err + node.run("apps", "logs", name).out


def inside(node, app, script):
    wait_until(f"{app} has one healthy replica", lambda: [each["health"] for each in placed(node, app)] == ["healthy"])
    return run(node, "apps", "exec", app, "--", "sh", "-c", script).out


def placed(node, app):
    return node.client.get(f"/v1/apps/{app}")["placed"]


def volumes(node):
    return {f"{each['app']}/{each['name']}": each for each in node.client.get("/v1/volumes")["volumes"]}


def holder(mesh, node, volume):
    name = volumes(node)[volume]["node"]
    return next(each for each in mesh.nodes if each.name == name)


def test_owners_and_modes_survive_every_operation(tmp_path):
    backup, archive = tmp_path / "mesh.fcbackup", tmp_path / "data.tar"
    with new_mesh(3) as mesh:
        node = mesh.nodes[0]
        deploy(node, tmp_path, "db", VOLUMES, files=SEED)
        seeded = inside(node, "db", "stat -c '%u %a' /data /data/seed /empty; cat /data/seed; readlink /data/passwd")
        assert seeded == "999 2750\n33 640\n70 700\nfrom the image\n/etc/passwd\n"
        inside(node, "db", FILL)
        first = holder(mesh, node, "db/data")
        (folder,) = first.home.glob("volumes/db/containers/data.*")
        with chdir(folder), socket.socket(socket.AF_UNIX) as left_by_a_database:
            left_by_a_database.bind("db.sock")
        expected, root_id = inside(node, "db", LIST), folder.parent.stat().st_uid
        assert "/data/tool regular file 33:34 6755" in expected
        number = run_volumes(node, "snapshot", "db")["snapshot"]
        inside(node, "db", "echo two > /data/private/table; chown -R 5 /data /empty; chmod 777 /data")
        run_volumes(node, "restore", "db", number, "--yes")
        assert inside(node, "db", LIST) == expected
        run_volumes(node, "move", "db")
        second = holder(mesh, node, "db/data")
        assert (second.home / "volumes/db/containers").stat().st_uid != root_id
        assert inside(node, "db", LIST) == expected
        wait_until("the old folders are deleted", lambda: not (first.home / "volumes/db").exists())
        wait_until("its size is reported", lambda: volumes(node)["db/data"]["used_bytes"])
        run_volumes(node, "export", "db/data", "-o", archive)
        inside(node, "db", "rm -r /data/private; chown 0 /data")
        run_volumes(node, "import", "db/data", archive, "--yes")
        assert inside(node, "db", LIST) == expected
        run(node, "backup", "create", backup)
        node = first
        second.destroy()
        wait_until("status names the cure", lambda: "volumes recover" in " ".join(node.status()["warnings"]))
        run_volumes(node, "recover", "db", "--yes")
        assert inside(node, "db", LIST) == expected
        assert second.up().status == 0
        wait_until("it is back", lambda: node.client.get("/v1/volumes")["set_aside"][0]["node_up"])
        run_volumes(node, "export", "db/data", "--set-aside", "-o", archive, "--force")
        run(node, "apps", "remove", "db", "--yes")
        wait_until("it has stopped", lambda: not list(mesh.folder.glob("n*/apps/db-*")))
        run_volumes(node, "import", "db/data", archive, "--yes")
        run(node, "nodes", "drain", holder(mesh, node, "db/data").name, "--wait")
        deploy(node, tmp_path, "db", VOLUMES, files=SEED)
        assert inside(node, "db", LIST) == expected
    with new_mesh(1) as mesh:
        node = mesh.nodes[0]
        assert run(node, "backup", "restore", backup, "--json").json["warnings"] == []
        assert inside(node, "db", LIST) == expected


def test_a_shared_volume_is_paused_and_moved_with_both_apps(tmp_path):
    count = "cd /data; while :; do echo >> a; echo >> many/z; done"
    mounts = "mounts: {/data: php/data, /www: 'php/site:ro'}\nrelease_command: [touch, /data/migrated]\n"
    with new_mesh(3) as mesh:
        node = mesh.nodes[0]
        refused = try_deploy(node, tmp_path, "web", mounts)
        assert (refused.status != 0, "there is no app php" in refused.err) == (True, True)
        deploy(node, tmp_path, "php", "volumes: {data: /data, site: none}\nreplicas: 0\n", files=SEED)
        assert "php belongs to no project" in try_deploy(node, tmp_path, "web", mounts + "project: shop\n").err
        deploy(node, tmp_path, "web", mounts, files={"www/index.html": "of web\n"})
        run(node, "apps", "scale", "php", "--replicas", "1")
        assert inside(node, "php", "ls /data") == "migrated\n"
        assert inside(node, "web", "cat /www/index.html; touch /www/x 2>/dev/null || echo ro") == "of web\nro\n"
        assert "web mounts it" in node.run("volumes", "rm", "php/site", "--yes").err
        assert volumes(node)["php/site"]["mounted_by"] == ["web"]
        assert "mounted by" in run(node, "volumes", "list").out.lower()
        inside(node, "php", "mkdir /data/many; cd /data/many; seq 3000 | xargs touch")
        with node.begin("apps", "exec", "web", "--", "sh", "-c", count) as writer:
            wait_until("it writes", lambda: "z" in inside(node, "php", "ls /data/many").split())
            for _ in range(3):
                run_volumes(node, "export", "php/data", "-o", tmp_path / "data.tar", "--force")
                with tarfile.open(tmp_path / "data.tar") as archive:
                    first, second = (archive.getmember(name).size for name in ("a", "many/z"))
                assert first - second in (0, 1)
            before = holder(mesh, node, "php/data").name
            assert run_volumes(node, "move", "php")["warnings"] == []
            writer.communicate()
        after = holder(mesh, node, "php/data").name
        assert inside(node, "web", "wc -c /data/a") == inside(node, "php", "wc -c /data/a")
        assert {each["node"] for app in ("php", "web") for each in placed(node, app)} == {after} != {before}
        run(node, "apps", "remove", "php", "--yes")
        run(node, "nodes", "drain", after, "--wait")
        assert inside(node, "web", "cat /www/index.html") == "of web\n"


@pytest.mark.skipif(bool(registry.missing()), reason=str(registry.missing()))
def test_a_compose_service_mounts_a_volume_before_its_owner_is_deployed(tmp_path):
    require_own_network()
    images.make_image(tmp_path / "plain")
    images.make_image(tmp_path / "seeded", files=SEED)
    with registry.registry(tmp_path / "registry", password=False) as store, new_mesh(1, store.environment) as mesh:
        mounted = {"volumes": ["data:/data"]}
        owner = {"image": store.push(tmp_path / "seeded", "seeded:1"), "depends_on": ["web"], **mounted}
        services = {"app": owner, "web": {"image": store.push(tmp_path / "plain", "plain:1"), **mounted}}
        (project := tmp_path / "shop").mkdir()
        (project / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))
        run(node := mesh.nodes[0], "deploy", project)
        assert volumes(node)["shop-app/data"]["mounted_by"] == ["shop-web"]
        assert inside(node, "shop-web", "cat /data/seed; stat -c %u /data") == "from the image\n999\n"


def test_an_app_that_mounts_a_volume_stops_before_that_fails_over(tmp_path):
    with new_mesh(3) as mesh:
        node = mesh.nodes[0]
        deploy(node, tmp_path, "php", "volumes: {data: {path: none, failover: 30s, replicate: false}}\nreplicas: 0\n")
        deploy(node, tmp_path, "web", "mounts: {/data: php/data}\n", files=SEED)
        run_volumes(node, "snapshot", "php")
        old = holder(mesh, node, "php/data")
        node = next(each for each in mesh.nodes if each is not old)
        (folder,) = old.home.glob("apps/web-*/run")
        old.kill_daemon()
        wait_until("the volume has failed over", lambda: holder(mesh, node, "php/data") is not old, 180)
        assert "no contact with the daemon for 8 s" in str(read_record(folder).exit)
        assert inside(node, "web", "cat /data/seed; stat -c %u /data") == "from the image\n999\n"


def test_data_carries_over_between_a_process_a_container_and_an_archive(tmp_path):
    def deploy_process():
        command = "date >> data/starts && echo x >> data/note && exec python3 -m http.server $PORT"
        manifest = {"name": "notes", "command": command, "volumes": {"data": "data"}}
        (tmp_path / "notes").mkdir(exist_ok=True)
        (tmp_path / "notes/app.yaml").write_text(json.dumps(manifest))
        run(node, "deploy", tmp_path / "notes")

    lines, append = "user: app\nvolumes: {data: /srv}\n", "echo y >> /srv/note; touch /srv/new; stat -c %u /srv/note"
    with new_mesh(1) as mesh:
        node = mesh.nodes[0]
        deploy_process()
        refused = try_deploy(node, tmp_path, "notes", lines + "release_command: 'true'\n")
        assert "changing between a process and a container" in refused.err
        deploy(node, tmp_path, "notes", lines)
        assert inside(node, "notes", append) == f"{APP_ID}\n"
        deploy_process()
        wait_until("the process has it", lambda: node.get("notes", "/data/note")[2] == b"x\ny\nx\n")
        deploy(node, tmp_path, "notes", lines)
        run_volumes(
            node, "restore", "notes", run_volumes(node, "snapshots", "notes")["snapshots"][-1]["number"], "--yes"
        )
        assert inside(node, "notes", append + "; cat /srv/note") == f"{APP_ID}\nx\ny\n"
        with tarfile.open(tmp_path / "foreign.tar.gz", "w:gz") as archive:
            member = tarfile.TarInfo("note")
            member.uid, member.mode, member.size = 501, 0o600, 2
            archive.addfile(member, io.BytesIO(b"z\n"))
        run_volumes(node, "import", "notes", tmp_path / "foreign.tar.gz", "--yes")
        assert inside(node, "notes", append + "; cat /srv/note") == f"{APP_ID}\nz\ny\n"
        run(node, "apps", "remove", "notes", "--yes")
        wait_until("it is deleted", lambda: node.run("volumes", "rm", "notes", "--yes").status == 0)
        wait_until("nothing is left", lambda: not os.listdir(node.home / "volumes"))  # noqa: PTH208
