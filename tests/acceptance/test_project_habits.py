"""The commands that a user of Docker expects, on one node with busybox containers."""

from __future__ import annotations

import os
import pty
import select
import shlex
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.acceptance.test_projects import MISSING, deploy, inside, projects, replicas, states, succeeded, write
from tests.e2e import images, registry
from tests.e2e.cluster import Cluster, Done, cluster, command_environment
from tests.tools.schema_check import misfits_printed
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(MISSING), reason=MISSING or "")]

RUN = "echo $$0 >> /data/order; trap 'echo -$$0 >> /data/order; exit' TERM; seq 3; httpd -f -p 8000 -h /www & wait"
SHOP = f"""
services:
  db:
    image: box:1
    cap_add: [SYS_TIME]
    command: [sh, -c, "{RUN}", db]
    healthcheck: {{test: "pidof httpd", interval: 1s}}
    volumes: [data:/data]
  web:
    image: box:1
    command: [sh, -c, "{RUN}", web]
    environment: {{2FA_ENABLED: "yes"}}
    volumes: [data:/data]
    ports: ["18090:8000"]
    depends_on: [db]
volumes:
  data:
"""
JOB = """
  job: {image: "box:1", command: [sh, -c, "echo job >> /data/order"], volumes: [data:/data], depends_on: [db]}
volumes:"""


@pytest.fixture
def setting() -> Iterator[tuple[Cluster, registry.Registry]]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    try:
        with registry.registry(folder / "registry", password=False) as server, cluster(folder) as made:
            images.make_image(folder / "box")
            server.push(folder / "box", "library/box:1")
            made.environment |= server.environment
            made.start(1)
            yield made, server
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.mark.integration
def test_a_project_is_stopped_started_and_deployed_without_its_registry(
    setting: tuple[Cluster, registry.Registry], tmp_path: Path
) -> None:
    node, shop = setting[0].nodes[0], write(tmp_path / "shop", {"compose.yaml": SHOP})
    refused = node.run("deploy", str(shop), "--compose")
    assert (refused.status, "`--without db.cap_add=SYS_TIME`" in refused.err) == (2, True)
    assert deploy(node, shop, "--without", "db.cap_add") == {"db": "healthy", "web": "healthy"}
    assert "2FA_ENABLED=yes" in inside(node, "shop-web", "env")
    assert succeeded(node.run("apps", "exec", "shop-web", "--user", "70:80", "--", "id", "-g")).out == "80\n"
    succeeded(node.run("apps", "cp", str(shop), "shop-web:/data"))
    succeeded(node.run("apps", "cp", "shop-db:/data/shop/compose.yaml", str(tmp_path / "back")))
    assert (tmp_path / "back").read_text() == SHOP

    assert states(projects(node, "stop", "shop")) == {"db": "stopped", "web": "stopped"}
    assert (projects(node, "show", "shop")["state"], replicas(node, "shop-db")) == ("stopped", [])
    assert states(projects(node, "start", "shop")) == {"db": "healthy", "web": "healthy"}
    assert inside(node, "shop-db", "cat", "/data/order").split() == ["db", "web", "-web", "-db", "db", "web"]

    setting[1].stop()
    again = succeeded(node.run("deploy", str(shop), "--compose", "--pull"))
    assert (again.out.count("unchanged"), again.err.count("keeps its copy of box:1")) == (2, 2)
    assert "left out db.cap_add=SYS_TIME" in again.err


def test_a_stopped_project_stays_quiet_through_a_reboot_and_a_deploy_starts_it(
    setting: tuple[Cluster, registry.Registry], tmp_path: Path
) -> None:
    text = SHOP.replace("[db]", "{job: {condition: service_completed_successfully}}").replace("\nvolumes:", JOB)
    node, shop = setting[0].nodes[0], write(tmp_path / "shop", {"compose.yaml": text})
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "wb", buffering=0) as keyboard, os.fdopen(theirs) as terminal:
        keyboard.write(b"y\n")
        command, environment = [*node.command, "deploy", "--compose"], command_environment(node.home, node.environment)
        subprocess.run(command, cwd=shop, stdin=terminal, env=environment, timeout=300, check=True)
    assert projects(node, "show", "shop")["without"] == ["db.cap_add=SYS_TIME"]
    before, running = replicas(node, "shop-web"), {"db": "healthy", "job": "completed", "web": "healthy"}
    assert states(projects(node, "restart", "shop")) == running
    assert replicas(node, "shop-web") != before
    replica = replicas(node, "shop-web")[0][0]
    assert succeeded(node.run("apps", "logs", "shop-web", "--replica", replica, "--tail", "1")).out.count("\n") == 1
    for command in (("apps", "logs", "shop-web"), ("projects", "logs", "shop")):
        assert succeeded(node.run(*command, "--tail", "0")).out == ""
    assert succeeded(node.run("projects", "logs", "shop", "--tail", "all")).out.count(" 3\n") == 4

    with node.begin("apps", "logs", "shop-web", "--tail", "0", "-f") as following:
        assert following.stdout is not None
        try:
            while not select.select([following.stdout], [], [], 0.2)[0]:
                inside(node, "shop-web", "sh", "-c", "echo fresh > /proc/1/fd/1")
            assert "fresh" in following.stdout.readline()
        finally:
            following.terminate()

    warnings = node.status()["warnings"]
    assert succeeded(node.run("projects", "stop", "shop")).err.count("warning") == 0
    succeeded(node.run("down", "--now"))
    node.up()
    assert [each["state"] for each in projects(node, "list")["projects"]] == ["stopped"]
    assert set(node.status()["warnings"]) <= set(warnings)
    assert node.client.get("/v1/alerts")["alerts"] == []
    new = f'\n  new: {{image: "box:1", command: [sh, -c, "{RUN}", new], volumes_from: [web]}}\nvolumes:'
    text = text.replace("yes", "no").replace("\nvolumes:", new)
    assert deploy(node, write(shop, {"compose.yaml": text})) == running | {"new": "healthy"}
    assert inside(node, "shop-db", "cat", "/data/order").split()[-6:] == ["-web", "-db", "db", "job", "web", "new"]
    succeeded(node.run("apps", "stop", "shop-new"))
    assert deploy(node, shop)["new"] == "stopped"

    setting[1].stop()
    other = write(shop, {"compose.yaml": text.replace("box:1", "box:2")})
    assert "cannot reach" in node.run("deploy", str(other), "--compose").err
    succeeded(node.run("projects", "rm", "shop"))
    assert "SYS_TIME is not supported" in node.run("deploy", str(shop), "--compose", "--plan").err
    assert node.run("projects", "start", "shop").status == 3


def test_an_import_that_cannot_fit_is_refused_before_its_upload(
    setting: tuple[Cluster, registry.Registry], tmp_path: Path
) -> None:
    node, text = setting[0].nodes[0], "services: {web: {image: 'box:1', volumes: [./data:/data]}}"
    big = write(tmp_path / "big", {"compose.yaml": text, "data/sparse": ""})
    os.truncate(big / "data/sparse", shutil.disk_usage(node.home).free)
    for words in (
        ("deploy", str(big), "--compose", "--import-folder", "data"),
        ("deploy", str(big), "--compose", "--import-folder", "data", "--plan"),
        ("volumes", "import", "big-web/data", str(big / "data"), "--create"),
    ):
        done = node.run(*words)
        assert done.status and "into the volumes of big-web" in done.err and "uploading" not in done.err, done.err
    assert node.client.get("/v1/volumes")["volumes"] == []
    assert node.client.post("/v1/imports/check", {"sizes": {"big-web": 1}}) == {"nodes": {"big-web": node.name}}


def test_a_piped_or_compressed_import_that_cannot_fit_leaves_the_volume_and_the_disk(tmp_path: Path) -> None:
    require_own_network()  # and with it mounts of its own
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=700m,mode=711", "none", tmp_path], check=True)
    try:
        with cluster(tmp_path) as mesh:
            [node], kept = mesh.start(1), write(tmp_path / "kept", {"row": "old"})
            succeeded(node.run("volumes", "import", "notes/data", str(kept), "--create"))
            command = shlex.join([*node.command, "volumes", "import", "notes/data", "-"])
            header = tarfile.TarInfo("large")
            header.size = 300 << 20
            (tmp_path / "header").write_bytes(header.tobuf())
            for content, reason in (
                ("(cat header; yes | head -c 301M) | gzip -1", "the unpacked files are larger than the limit"),
                ("cat header /dev/urandom", "into the volumes of notes"),
            ):
                environment = command_environment(node.home, node.environment)
                done = subprocess.run(
                    ["sh", "-c", f"{content} | {command}"],
                    cwd=tmp_path,
                    env=environment,
                    capture_output=True,
                    text=True,
                )
                assert done.returncode and reason in done.stderr, done.stderr
                assert shutil.disk_usage(tmp_path).free > 400 << 20
            succeeded(node.run("volumes", "export", "notes/data", "-o", str(tmp_path / "out.tar")))
            assert subprocess.check_output(["tar", "-xOf", tmp_path / "out.tar"]) == b"old"
    finally:
        subprocess.run(["umount", "-l", tmp_path], check=True)


def test_an_inline_dockerfile_an_unusual_signal_and_no_network_work_and_a_clash_names_another_port(
    setting: tuple[Cluster, registry.Registry], tmp_path: Path
) -> None:
    node = setting[0].nodes[0]
    port = node.addresses["ingress"].rpartition(":")[2]
    text = f"""
    services:
      web:
        build: {{dockerfile_inline: "FROM box:1\\nCOPY page /www/index.html"}}
        command: [httpd, -f, -p, '8000', -h, /www]
        ports: ["{port}:8000"]
      alone:
        build: {{context: empty, dockerfile_inline: "FROM box:1\\nRUN echo built > /made"}}
        command: [sh, -c, "trap 'echo got PWR; exit' PWR; sleep 3600 & wait"]
        network_mode: none
        stop_signal: SIGPWR
    """
    (folder := write(tmp_path / "own", {"compose.yaml": text, "page": "inline"})).joinpath("empty").mkdir()
    hint = f'in a compose file write "8080:8000" in place of "{port}:8000"'
    assert hint in (plan := succeeded(node.run("deploy", str(folder), "--compose", "--plan"))).out + plan.err
    assert hint in succeeded(node.run("deploy", str(folder), "--compose")).err
    assert node.get("own-web")[2] == b"inline"
    seen = inside(node, "own-alone", "sh", "-c", "cat /made; wget -qO- web:8000 2>&1; true")
    assert seen.startswith("built\n") and "bad address" in seen
    succeeded(node.run("apps", "stop", "own-alone"))
    assert "got PWR" in node.run("apps", "logs", "own-alone").out


def test_files_are_copied_and_users_chosen_in_a_container_on_another_node(
    setting: tuple[Cluster, registry.Registry], tmp_path: Path
) -> None:
    text = """
    services:
      web: {image: 'box:1', user: '70', command: [httpd, -f, -p, '8000'], volumes: [data:/data, ./a.ini:/etc/a.ini]}
    volumes: {data: }
    """
    deploy(setting[0].nodes[0], write(tmp_path / "own", {"compose.yaml": text, "a.ini": "old"}))
    node = setting[0].add()
    setting[0].settle()

    def run(*words: str) -> Done:
        return node.run("apps", *words)

    def as_root(script: str) -> str:
        return succeeded(run("exec", "own-web", "-u", "root", "--", "sh", "-c", script)).out

    assert as_root("id -u; mkdir /data/in; chown 71:72 /data/in; echo pat:x:71:72::/:/bin/sh >> /etc/passwd") == "0\n"
    assert '"text": "72"' in succeeded(run("exec", "own-web", "--json", "-u", "pat", "--", "id", "-g")).out
    assert "user nobody2 is not in the image" in run("exec", "own-web", "-u", "nobody2", "--", "id").err

    (large := tmp_path / "gr\N{LATIN SMALL LETTER O WITH DIAERESIS}\N{LATIN SMALL LETTER SHARP S} 1").write_bytes(
        os.urandom(5 << 20)
    )
    sent = succeeded(run("cp", str(large), "own-web:/data/in/", "--json"))
    assert not misfits_printed("apps cp", sent.out)
    assert (sent.json["size_bytes"], sent.json["warnings"], as_root("stat -c %u:%g /data/in/*")) == (
        5 << 20,
        [],
        "71:72\n",
    )
    as_root("ln -s /data/in /link")
    succeeded(run("cp", "own-web:/link", str(tmp_path / "back")))
    assert (tmp_path / "back" / large.name).read_bytes() == large.read_bytes()

    new = write(tmp_path, {"new.ini": "new"}) / "new.ini"
    succeeded(run("cp", str(new), "own-web:/etc/a.ini"))
    assert "the next release will not have the copy" in succeeded(run("cp", str(new), "own-web:/etc")).err
    assert as_root("cat /etc/a.ini /etc/new.ini") == "newnew"
    for words in (("own-web:/nothing", str(tmp_path)), (str(large), "own-web:/no/thing")):
        assert ((done := run("cp", *words)).status, "No such file" in done.err) == (3, True), done.err
    assert "not valid" in node.run("apps", "cp", "-", "own-web:/data", stdin="no archive").err


def test_files_are_copied_to_and_from_a_process_app(setting: tuple[Cluster, registry.Registry], tmp_path: Path) -> None:
    node, manifest = setting[0].nodes[0], "name: plain\nkind: worker\ncommand: sleep 1000\n"
    succeeded(node.run("deploy", str(write(tmp_path / "plain", {"app.yaml": manifest, "a.py": ""}))))
    succeeded(node.run("apps", "cp", str(tmp_path / "plain/app.yaml"), "plain:copy"))
    succeeded(node.run("apps", "cp", "plain:copy", str(tmp_path)))
    assert (tmp_path / "copy").read_text() == manifest
    assert "only a container" in node.run("apps", "exec", "plain", "-u", "root", "--", "id").err


def test_a_copy_into_a_share_belongs_to_its_owner_and_respects_read_only(
    setting: tuple[Cluster, registry.Registry], tmp_path: Path
) -> None:
    node, owner = setting[0].nodes[0], 23461
    for name, flags in (("rw", ["--writable"]), ("ro", [])):
        (tmp_path / name).mkdir()
        os.chown(tmp_path / name, owner, owner)
        succeeded(node.run("shares", "add", str(tmp_path / name), *flags))
    text = f"""
    x-box: &box {{image: 'box:1', command: [httpd, -f, -p, '8000'], volumes: [rw:/rw, {tmp_path}/ro:/ro]}}
    services: {{root: *box, user: {{<<: *box, user: '{owner}'}}}}
    volumes: {{rw: {{driver_opts: {{type: none, o: bind, device: {tmp_path}/rw}}}}}}
    """
    deploy(node, write(tmp_path / "own", {"compose.yaml": text}))
    (program := write(tmp_path, {"program": "text"}) / "program").chmod(0o6755)
    for name in ("root", "user"):
        succeeded(node.run("apps", "cp", str(program), f"own-{name}:/rw/{name}"))
        facts = (tmp_path / "rw" / name).stat()
        assert (facts.st_uid, facts.st_mode & 0o7777) == (owner, 0o755)
        assert "Read-only" in node.run("apps", "cp", str(program), f"own-{name}:/ro").err
