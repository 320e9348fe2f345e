"""The programs of a home, on the reference mesh's LAN: a file server, two Syncthings and a DNS server."""

from __future__ import annotations

import json
import os
import re
import shutil
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e import udp_programs
from tests.e2e.cluster import wait_until
from tests.e2e.reference.commands import run
from tests.e2e.reference.lan import LanMesh, lan_mesh, missing
from tests.e2e.udp_programs import answers, logged_clients

pytestmark = [pytest.mark.root, pytest.mark.nightly, pytest.mark.deadline(900)]

SYNC_S = 180.0

SYNCTHING = """\
name: {name}
image: test/syncthing:1
public: true
kind: service
port: 22000
publish: {{{port}/udp: 22000}}
files: {{config: /config}}
folders: {{/sync: {shared}}}
"""

DNS = """\
services:
  dns:
    build: .
    command: {command}
    ports: ["53:53/tcp", "53:53/udp", "5300:53"]
"""


@pytest.fixture(scope="module")
def folder():
    with scratch() as made:
        yield made


@pytest.fixture(scope="module")
def mesh(folder):
    if why := missing(()) or udp_programs.missing(syncthing=True):
        pytest.skip(why)
    with lan_mesh(folder, only=()) as started:
        yield started


def test_a_file_in_a_shared_folder_is_served_and_synchronised_over_quic(mesh: LanMesh, folder: Path) -> None:
    nodes, ports = mesh.cluster.nodes[:2], (22000, 22001)
    shared = [folder / f"shared-{node.name}" for node in nodes]
    for node, path in zip(nodes, shared, strict=True):
        path.mkdir()
        os.chown(path, 1000, 1000)
        run(node, "shares", "add", path, "--writable")
    mesh.install("copyparty", "copyparty", "--mount", f"{shared[0]}:files")
    archive, apps = udp_programs.syncthing_archive(folder), [folder / f"sync-{node.name}" for node in nodes]
    devices = [udp_programs.syncthing_identity(app / "config") for app in apps]
    for own, other in ((0, 1), (1, 0)):
        app, address = apps[own], f"{nodes[other].host.address}:{ports[other]}"
        udp_programs.configure_syncthing(app / "config", devices[other], address)
        (app / "app.yaml").write_text(SYNCTHING.format(name=app.name, port=ports[own], shared=shared[own]))
        run(nodes[own], "deploy", app, "--image-archive", archive)

    content = os.urandom(20 << 20)
    (folder / "film.bin").write_bytes(content)
    os.chown(folder / "film.bin", 1000, 1000)
    (folder / "film.bin").rename(shared[0] / "film.bin")
    with mesh.login("copyparty") as login, login.http(auth=(login.user, login.password)) as http:
        assert "film.bin" in [each["href"] for each in http.get("/?ls").raise_for_status().json()["files"]]
        assert http.get("/film.bin").raise_for_status().content == content
    wait_until("the file arrives", (shared[1] / "film.bin").exists, SYNC_S)
    assert (shared[1] / "film.bin").read_bytes() == content
    mesh.write("copyparty", "uploaded")
    wait_until("an upload arrives", (shared[1] / "uploaded.txt").exists, SYNC_S)

    logs = "".join(run(mesh.node, "apps", "logs", app.name).out for app in apps)
    connections = re.findall(r"connection\.remote=([\d.]+):\d+ connection\.type=(\S+)", logs)
    assert {kind for _, kind in connections} == {"quic-client", "quic-server"}, logs
    assert {host for host, _ in connections} == {node.host.address for node in nodes}


def test_a_dns_server_answers_a_lan_client_and_logs_its_address(mesh: LanMesh, folder: Path) -> None:
    project = folder / "home"
    for path, source in udp_programs.dnsmasq_files().items():
        (project / "root" / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, project / "root" / path)
    (project / "Dockerfile").write_text("FROM scratch\nCOPY root /\n")
    (project / "compose.yaml").write_text(DNS.format(command=json.dumps(udp_programs.DNSMASQ_COMMAND)))
    assert "53:53, 5300:53, 53:53/udp" in run(mesh.node, "deploy", project, "--compose", "--plan").out
    run(mesh.node, "deploy", project, "--compose")
    mesh.cluster.wait_applied()

    [name] = mesh.replicas("home-dns").values()
    [home], away = (
        [node for node in mesh.cluster.nodes if (node.name == name) == is_home] for is_home in (True, False)
    )
    ports = mesh.node.client.get("/v1/apps/home-dns")["published"]
    assert [each["node"] for each in ports if each["port"] == 53 and each["state"] == "open"] == [name, name]
    queries = {
        "datagram": {"server": home.host.address},
        "stream": {"server": home.host.address, "tcp": True},
        "tunnel": {"server": away[0].host.address, "tcp": True, "port": 5300},
    }
    for label, options in queries.items():
        wait_until(f"the {label} query is answered", lambda label=label, given=options: answers(label, **given))
        clients = wait_until("dnsmasq logs it", lambda label=label: logged_clients(mesh.node, "home-dns", label))
        assert clients == {mesh.router.address}
