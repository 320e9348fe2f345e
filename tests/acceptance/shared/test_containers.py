"""Apps that run from an image, on three nodes. The images come from archives, so no registry is involved."""

import socket

import pytest

from tests.e2e import images
from tests.e2e.cluster import wait_until
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))

SERVE = 'trap "exit 0" TERM; httpd -f -p {} -h /www & wait $!'


@pytest.fixture(scope="module")
def folder(mesh, tmp_path_factory):
    require_own_network()
    for node in mesh.nodes:
        node.client.post(f"/v1/nodes/{node.name}/labels", {"labels": [f"name={node.name}"]})
    return tmp_path_factory.mktemp("containers")


def deploy(node, folder, name, lines="", source=None, **image):
    project = folder / name
    project.mkdir(exist_ok=True)
    (project / "app.yaml").write_text(f"name: {name}\nimage: test/{name}\n{lines}")
    for path, text in (source or {}).items():
        (project / path).write_text(text)
    images.make_image(folder / f"{name}-layout", **image)
    archive = images.save_archive(folder / f"{name}-layout", folder / f"{name}.tar")
    return node.run("deploy", str(project), "--image-archive", str(archive))


def deployed(node, folder, name, lines="", source=None, **image):
    done = deploy(node, folder, name, lines, source, **image)
    assert done.status == 0, done.err + node.run("apps", "logs", name).out
    return done


def inside(node, app, script):
    done = node.run("apps", "exec", app, "--", "sh", "-c", script)
    assert done.status == 0, done.out + done.err
    return done.out


def replica(node, app):
    [placed] = node.client.get(f"/v1/apps/{app}")["placed"]
    return placed


def test_an_image_serves_from_another_node_with_its_files_and_secrets(mesh, node, folder):
    assert node.run("secrets", "set", "KEY", stdin="opensesame").status == 0
    lines = "constraints: {name: n2}\nuser: app\nsecrets: [KEY]\nfiles: {page.txt: /www/page.txt}\n"
    lines += "resources: {memory: 300Mi}\n"
    deployed(node, folder, "hello", lines, {"page.txt": "from the source\n"})
    assert node.get("hello")[2].decode() == images.PAGE
    assert mesh.nodes[1].get("hello", "/page.txt")[2] == b"from the source\n"
    found = inside(node, "hello", 'echo $(id -un) $PORT $KEY $(cat "$SECRETS_DIR/KEY")')
    assert found == f"app {images.PORT} opensesame opensesame\n"
    limit = inside(node, "hello", "cat /sys/fs/cgroup/memory/memory.limit_in_bytes || cat /sys/fs/cgroup/memory.max")
    assert int(limit) == 300 << 20
    assert node.run("apps", "remove", "hello").status == 0
    wait_until("its folder is deleted", lambda: not list((mesh.nodes[1].home / "apps").glob("hello-*")))


@pytest.mark.nightly
def test_a_restart_keeps_the_container_and_a_rollback_gives_a_fresh_one_of_the_stored_image(node, folder):
    deployed(node, folder, "roll", files={"www/index.html": "one"})
    deployed(node, folder, "roll", files={"www/index.html": "two"})
    inside(node, "roll", "echo changed > /www/index.html")
    assert node.run("apps", "restart", "roll").status == 0
    assert node.get("roll")[2] == b"changed\n"
    assert node.run("apps", "rollback", "roll").status == 0
    wait_until("the first image serves", lambda: node.get("roll")[2] == b"one")
    assert (done := node.run("apps", "set", "roll", "env.A=b", "user=app")).status == 0, done.err
    wait_until("the old replica has gone", lambda: len(node.client.get("/v1/apps/roll")["placed"]) == 1)
    assert inside(node, "roll", "echo $A $(id -u) $(cat /www/index.html)") == "b 1000 one\n"


@pytest.mark.nightly
def test_every_port_of_a_service_is_reached_by_name_and_when_published(mesh, node, folder):
    script = f"httpd -p 81 -h /etc; httpd -p 127.0.0.1:82 -h /www; {SERVE.format(80)}"
    lines = f"kind: service\nconstraints: {{name: n3}}\ncommand: [sh, -c, '{script}']\n"
    deployed(node, folder, "store", lines + "publish: {'127.0.0.1:18081': 81}\n")
    for name in ("n1", "n3"):
        uses = f"uses: {{db.local: store, me: on-{name}}}\nconstraints: {{name: {name}}}\n"
        deployed(node, folder, f"on-{name}", uses)
        assert inside(node, f"on-{name}", "wget -qO- http://db.local/ http://me:8000/") == images.PAGE * 2
        assert "app:x:1000" in inside(node, f"on-{name}", "wget -qO- http://db.local:81/group")
        assert inside(node, f"on-{name}", "wget -qO- http://db.local:82/ 2>/dev/null || echo closed") == "closed\n"
    with socket.create_connection(("127.0.0.1", 18081), timeout=30) as client:
        client.sendall(b"GET /group HTTP/1.0\r\n\r\n")
        assert b"app:x:1000" in client.makefile("rb").read()


@pytest.mark.nightly
def test_the_images_health_check_decides_and_restarts(node, folder):
    check = {"Test": ["CMD-SHELL", "test ! -e /tmp/ill || { echo it is ill; exit 1; }"], "Interval": 10**9}
    deployed(node, folder, "checked", config={"Healthcheck": check | {"Retries": 1}})
    inside(node, "checked", "touch /tmp/ill")
    wait_until("it is restarted", lambda: replica(node, "checked")["restarts"], 90)
    assert "health command: it is ill" in node.run("apps", "logs", "checked").out
    assert node.run("apps", "remove", "checked").status == 0  # the file stays, and so does the illness


@pytest.mark.nightly
def test_commands_the_database_and_a_bucket_work_as_for_a_process(node, folder):
    probe = (
        'nc "$FREECLOUD_DB_HOST" "$FREECLOUD_DB_PORT" </dev/null && wget -S -O- "$AWS_ENDPOINT_URL" 2>&1 | grep HTTP'
    )
    lines = f"database: true\nbucket: tasks-files\nrelease_command: '{probe}'\n"
    lines += 'cron: [{name: a, schedule: "* * * * *", command: [echo, "a  b"]}]\n'
    entry = {"bin/entry": '#!/bin/sh\necho "entrypoint got $1"\nexec "$@"\n'}
    done = deployed(node, folder, "tasks", lines, files=entry, config={"Entrypoint": ["entry"]})
    assert "entrypoint got /bin/sh" in done.out + done.err
    assert "HTTP/1.1 403" in done.out + done.err

    def ended():
        return [run for run in node.client.get("/v1/apps/tasks/runs")["runs"] if run["job"] and run["ended_at"]]

    run = wait_until("a cron job has run", ended, 120)[0]
    assert run["state"] == "succeeded"
    assert "a  b" in node.run("apps", "logs", "tasks", "--replica", run["id"]).out


@pytest.mark.nightly
def test_the_writable_layer_counts_against_the_disk_limit(node, folder):
    deployed(node, folder, "flood", "resources: {disk: 4Mi}\n")
    fill = "echo data > /notes; for n in 1 2 3; do head -c 3000000 /dev/zero > /tmp/$n; done"
    node.run("apps", "exec", "flood", "--", "sh", "-c", fill)
    wait_until("it is restarted", lambda: replica(node, "flood")["restarts"], 120)
    wait_until("it serves again", lambda: node.get("flood")[0] == 200)
    assert inside(node, "flood", "cat /notes; ls /tmp/1 2>/dev/null || echo gone") == "data\ngone\n"
    assert "disk limit exceeded" in node.run("apps", "logs", "flood").out


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("lines", "words"),
    [
        ("command: [absent]\n", "the image has no program absent"),
        ("command: 'true'\n", "must keep running"),
        ("port: 81\nrollout: {deadline: 15s}\n", f"listens on port {images.PORT}, not 81"),
        ("secret_files: {/key: UNSET}\n", "secret UNSET is not set"),
    ],
)
def test_a_mistake_is_named_and_the_old_release_keeps_serving(node, folder, lines, words):
    deployed(node, folder, "wrong")
    done = deploy(node, folder, "wrong", lines)
    assert (done.status != 0, words in done.err) == (True, True), done.err
    assert node.get("wrong")[2].decode() == images.PAGE


@pytest.mark.nightly
def test_a_container_scales_to_zero_and_wakes(node, folder):
    deployed(node, folder, "sleepy", "autoscale: {min: 0, max: 2, requests: 10, cooldown: 5s}\n")
    wait_until("it is at zero", lambda: not node.client.get("/v1/apps/sleepy")["placed"], 90)
    assert node.get("sleepy", timeout=60)[2].decode() == images.PAGE


@pytest.mark.nightly
def test_an_image_without_settings_gets_dockers_defaults(node, folder):
    check = {"Test": ["CMD-SHELL", "curl -fs http://localhost/ 2>/dev/null || exit 1"]}
    files = {"opt/from-npm": images.Entry("text", owner=700_000_001)}
    done = deployed(node, folder, "plain", files=files, config={"Volumes": {"/data": {}}, "Healthcheck": check})
    assert "the health command cannot be executed" in done.out + done.err
    assert node.get("plain")[2].decode() == images.PAGE
    script = "echo $(cat /data/file /opt/from-npm) $(hostname) $(($(ulimit -u) > 512)); echo kept > /data/file"
    assert inside(node, "plain", script) == "text plain-0 1\n"
    assert (done := node.run("apps", "set", "plain", "health.command=[]")).status == 0, done.err
    assert inside(node, "plain", script) == "kept text plain-0 1\n"
    assert node.run("apps", "remove", "plain").status == 0
    wait_until("it is deleted", lambda: node.run("volumes", "rm", "plain", "--yes").status == 0)
