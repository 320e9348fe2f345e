"""`freecloud nodes add --ssh` against Debian's sshd, on a network without a package index."""

from __future__ import annotations

import shutil
import signal
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from daemon.version import FEATURE_LEVEL
from tests.e2e import namespaces
from tests.e2e.cluster import Cluster, Daemon, Done, wait_until
from tests.e2e.namespaces import NetworkCluster, network
from tests.e2e.partitions import WHEREAMI
from tests.e2e.sql import ask
from tests.e2e.sshd import PASSWORD, PORT, SSHD, USER, Machine, machine
from tests.e2e.wheel import install_wheel
from tests.old_versions import FOURTH_RELEASE, NoHistory, unpack
from tests.tiers import missing_data
from tests.tools.schema_check import misfits_printed

pytestmark = [pytest.mark.nightly, pytest.mark.root, pytest.mark.deadline(900)]

ADD_S = 600


@dataclass
class Site:
    """A node, and a machine beside it that has only sshd and Python."""

    mesh: NetworkCluster
    first: Daemon
    box: Machine

    def add(self, user: str, *flags: str) -> Done:
        return finish(self.first, "nodes", "add", *self.box.flags(user), *flags)


def finish(node: Daemon, *words: str) -> Done:
    process = node.begin(*words)
    out, err = process.communicate(timeout=ADD_S)
    return Done(process.returncode, out, err)


@pytest.fixture
def site() -> Iterator[Site]:
    if reason := namespaces.missing() or ("" if SSHD.exists() else "openssh-server is not installed"):
        pytest.skip(reason)
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with network() as wires:
        mesh = NetworkCluster(folder, wires)
        try:
            first = mesh.add()
            with machine(folder / "box", wires.add()) as box:
                yield Site(mesh, first, box)
        finally:
            mesh.stop()
    shutil.rmtree(folder, ignore_errors=True)


def test_root_adds_a_machine_from_an_installed_wheel_and_a_second_run_restarts_it(site: Site, tmp_path: Path) -> None:
    site.first.command = install_wheel(tmp_path)
    ingress = f"{site.box.host.address}:8088"
    serving = ("--ingress", ingress, "--inside", "private,203.0.113.0/24")
    done = site.add("root", "--name", "box", "--zone", "it's $HOME", "--label", "disk=ssd", *serving, "--json")
    assert done.status == 0, done.err
    assert not misfits_printed("nodes add --ssh", done.out)
    node = done.json["node"]
    assert (node["name"], node["state"], node["zone"], node["labels"]) == (
        "box",
        "alive",
        "it's $HOME",
        {"disk": "ssd"},
    )
    assert node["addresses"]["mesh"] == f"{site.box.host.address}:6700"
    assert (done.json["joined"], done.json["service"], site.box.logins()) == (True, False, 1)
    assert "systemd is not running" in " ".join(done.json["notices"]) and "pip" not in done.err
    remote = site.box.node("root")
    assert Path(f"/proc/{remote.pid}/cmdline").read_text().startswith("/opt/freecloud/venv/bin/python")
    ask(site.first, "CREATE TABLE notes (text text); INSERT INTO notes VALUES ('hello')")
    assert "hello" in site.box.run("root", "freecloud db query 'SELECT * FROM notes'").out
    done = site.first.run("deploy", "--manifest", str(WHEREAMI))
    assert done.status == 0, done.err

    def replicas() -> list[tuple[str, str, int]]:
        placed = site.first.client.get("/v1/nodes/box/replicas")["replicas"]
        return [(each["id"], each["health"], each["restarts"]) for each in placed]

    before, pid = replicas(), remote.pid
    assert before
    done = site.add("root")
    assert (done.status, "already installed" in done.err, "box was restarted" in done.out) == (0, True, True), done
    assert remote.pid not in (None, pid) and remote.status()["node"]["addresses"]["ingress"] == ingress
    wait_until("the same replicas run", lambda: replicas() == before)
    assert site.first.status()["nodes"]["total"] == 2

    build = site.box.folder / "opt/freecloud/venv/build"
    build.write_text("an earlier build")
    done = site.add("root", "--ingress", f"{site.box.host.address}:{PORT}")  # sshd has that port
    assert (done.status, "was rolled back" in done.err, build.read_text()) == (1, True, "an earlier build"), done
    assert remote.status()["node"]["addresses"]["ingress"] == ingress
    wait_until("the same replicas run", lambda: replicas() == before)
    assert "hello" in site.box.run("root", "freecloud db query 'SELECT * FROM notes'").out


def test_an_interrupted_run_is_finished_with_a_password_as_an_untrusted_user(site: Site, tmp_path: Path) -> None:
    process = site.first.begin("nodes", "add", *site.box.flags(USER), "--untrusted")
    folder = site.box.home / ".local/lib/freecloud"
    wait_until("files arrive", lambda: list(folder.glob("installing/lib/*/site-packages/cli")), limit_s=ADD_S)
    process.send_signal(signal.SIGINT)
    assert "run the same command again" in process.communicate(timeout=60)[1] and process.returncode == 130
    askpass = tmp_path / "askpass"
    askpass.write_text(f"#!/bin/sh\necho asked >> {tmp_path}/asked\necho {PASSWORD}\n")
    askpass.chmod(0o755)
    site.first.environment = {"SSH_ASKPASS": str(askpass), "SSH_ASKPASS_REQUIRE": "force"}
    destination = f"ssh://{USER}@{site.box.host.address}:{PORT}"
    flags = "--ssh-config", str(site.box.config), "--untrusted", "--name", "friend"
    done = finish(site.first, "nodes", "add", "--ssh", destination, *flags)
    assert (done.status, "friend joined the mesh" in done.out) == (0, True), done
    assert (tmp_path / "asked").read_text() == "asked\n"
    assert "motd on stderr" in done.err and "\x1b" not in done.err and "Welcome" not in done.out
    node = site.first.client.get("/v1/nodes/friend")
    assert (node["state"], node["trusted"], node["feature_level"]) == ("alive", False, FEATURE_LEVEL)
    assert "this node is untrusted" in site.box.run(USER, ".local/bin/freecloud status").err
    assert sorted(path.name for path in folder.iterdir()) == ["lock", "node.json", "venv"]


def test_a_member_on_the_released_version_is_upgraded_with_its_settings(site: Site) -> None:
    try:
        released = unpack(site.mesh.folder / "released", FOURTH_RELEASE)
    except NoHistory as error:
        missing_data(str(error))
    site.first.destroy()
    shutil.rmtree(site.first.home)
    site.first.environment = released
    assert site.first.up("--listen", f"{namespaces.SUBNET}1:6700").status == 0
    inside = ("nsenter", f"--target={site.box.server.pid}", "--mount", "--net")
    old = Daemon("old", Path("/var/lib/freecloud"), prefix=inside, environment=released)
    done = old.join(site.mesh.token(), "--listen", f"{site.box.host.address}:6711", "--unsandboxed")
    assert done.status == 0, done.err
    site.first.environment = {}  # the new command, with the released daemon
    done = site.add("root", "--ingress", f"{site.box.host.address}:{PORT}")  # sshd has that port
    assert (done.status, "was rolled back" in done.err, str(PORT) in done.err) == (1, True, True), done
    assert released["PYTHONPATH"] in Path(f"/proc/{site.box.node('root').pid}/environ").read_text()
    assert not list(site.box.folder.glob("local-bin/*"))
    wait_until("the new code is removed", lambda: not list(site.box.folder.glob("opt/freecloud/*/")))
    done = site.add("root")
    assert (done.status, "old was restarted" in done.out, ":6711" in done.out) == (0, True, True), done
    remote = site.box.node("root")
    assert "--unsandboxed=true" in Path(f"/proc/{remote.pid}/cmdline").read_text()


def test_a_refusal_names_its_cause_and_adds_no_node(site: Site) -> None:
    def refused(done: Done, status: int, cause: str) -> None:
        assert (done.status, cause in done.err, "Traceback" in done.err) == (status, True, False), done

    tools = site.box.folder / "local-bin"
    refused(site.add("nobody"), 5, "Permission denied")
    refused(site.add("root", "--remote-python", "/no such/python"), 1, "/no such/python was not found")
    pythons = [("old-python", version, f"it has Python {version}") for version in ("3.13", "3.15")]
    for name, answer, cause in (*pythons, ("uname", "Darwin", "it runs Darwin")):
        (tools / name).write_text(f"#!/bin/sh\necho {answer}\n")  # a double of that program
        (tools / name).chmod(0o755)
        refused(site.add("root", "--remote-python", "old-python"), 1, cause)
        (tools / name).unlink()
    assert site.box.run("root", "mkdir -p /opt/freecloud; mount -t tmpfs -o size=20m x /opt/freecloud").status == 0
    refused(site.add("root"), 1, "the disk is too full")
    alone = Cluster(site.box.folder / "var-lib")
    try:
        local = alone.add()
        refused(site.add("root", "--remote-home", "/var/lib/n1"), 4, "belongs to another mesh")
        logins = site.box.logins()
        refused(replace(site, first=local).add("root"), 2, "listens only on loopback")
        assert site.box.logins() == logins
    finally:
        alone.stop()
    (site.box.folder / "known_hosts").write_text("")
    refused(site.add("root"), 5, "Host key verification failed")
    assert site.first.status()["nodes"]["total"] == 1
