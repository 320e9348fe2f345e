"""`packages` and `versions` on real nodes. A double of conda-forge is their mirror, except in the last test."""

from __future__ import annotations

import os
import signal
import sys
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.acceptance.test_untrusted_apps import add_untrusted, ok
from tests.e2e.cluster import cluster, wait_until
from tests.tools.conda_channel import PASSWORD, PLACEHOLDER, conda_channel
from tests.tools.schema_check import misfits_printed

APP = """
import os, subprocess, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(subprocess.getoutput(os.environ["SHOW"]).encode())

HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
OWN_PYTHON = "{}.{}".format(*sys.version_info)


@pytest.fixture(scope="module")
def channel():
    with conda_channel() as made:
        yield made


@pytest.fixture(scope="module")
def mesh(channel):
    with scratch() as folder, cluster(folder) as made:
        made.environment = {"NO_PROXY": "127.0.0.1"}
        made.start(1, "--package-mirror", channel.url)
        yield made


@pytest.fixture
def node(mesh):
    yield mesh.nodes[0]
    for app in mesh.nodes[0].client.get("/v1/apps")["apps"]:
        mesh.nodes[0].client.delete(f"/v1/apps/{app['name']}")


def project(node, name, lines, show="true"):
    folder = node.home.parent / f"source-{name}"
    folder.mkdir(exist_ok=True)
    (folder / "app.py").write_text(APP)
    (folder / "app.yaml").write_text(f"name: {name}\ncommand: python app.py\nenv: {{SHOW: '{show}'}}\n{lines}\n")
    return str(folder)


def page(node, app):
    return wait_until("the app responds", lambda: (got := node.get(app))[0] == 200 and [got[2].decode()])[0]


def environments(node):
    return {path.name for path in (node.home / "packages").glob("*")} - {".index"}


def installer_of(node):
    children = " ".join(path.read_text() for path in Path(f"/proc/{node.pid}/task").glob("*/children")).split()
    (pid,) = (pid for pid in children if b"packages.child" in Path(f"/proc/{pid}/cmdline").read_bytes())
    return int(pid)


def test_builds_and_replicas_share_an_environment_that_no_app_can_change(node, channel):
    marker = node.home.parent / "ran"
    channel.publish("libtool2", "1.0", {"bin/.libtool2-post-link.sh": f"touch {marker}\n"})
    files = {
        "bin/tool": f"#!/bin/sh\necho tool in {PLACEHOLDER}\n",
        "etc/conda/activate.d/tool.sh": 'export TOOL_HOME="$CONDA_PREFIX/share" SHOW=overridden\necho noise\n',
    }
    channel.publish("tool", "1.0", files, ["libtool2"])
    lines = "packages: [tool]\nbuild: tool > built.txt; echo $TOOL_HOME >> built.txt"
    printed = ok(node, "deploy", project(node, "first", lines, "cat built.txt; tool; echo $TOOL_HOME"))
    assert "Installing tool 1.0 from conda-forge (2 in all" in printed
    (name,) = environments(node)
    prefix = node.home / "packages" / name
    expected = [f"tool in {prefix}", f"{prefix}/share"] * 2
    assert page(node, "first").splitlines() == expected
    assert not marker.exists()

    change = "echo x > $CONDA_PREFIX/bin/tool; chmod 0 $CONDA_PREFIX/bin/tool; touch $CONDA_PREFIX/bin/cat"
    printed = ok(node, "deploy", project(node, "second", f"packages: [tool]\nbuild: sh -c '{change}; true'", change))
    assert "Using tool 1.0 from conda-forge" in printed
    assert len(page(node, "second").splitlines()) == 3  # three refusals
    assert page(node, "first").splitlines() == expected
    assert node.run("apps", "exec", "second", "--", "printenv", "TOOL_HOME").out == f"{prefix}/share\n"
    assert PASSWORD.encode() not in Path(f"/proc/{node.pid}/cmdline").read_bytes()
    assert not [path for path in prefix.rglob("*") if path.is_file() and PASSWORD.encode() in path.read_bytes()]


def test_a_release_keeps_its_versions_until_they_are_refreshed(node, channel):
    channel.publish("pinned", "1.0")
    folder = project(node, "web", "packages: [pinned]", "pinned")
    ok(node, "deploy", folder)
    channel.publish("pinned", "1.1")
    assert "Using pinned 1.0 from conda-forge" in ok(node, "deploy", folder)
    assert "Installing pinned 1.1 from conda-forge" in ok(node, "deploy", folder, "--refresh-packages")
    wait_until("the new version responds", lambda: page(node, "web").startswith("pinned 1.1 "))
    ok(node, "apps", "rollback", "web")
    wait_until("the old version responds", lambda: page(node, "web").startswith("pinned 1.0 "))
    assert ok(node, "apps", "packages", "web").split()[-3:] == ["pinned", "1.0", "0"]
    assert not misfits_printed("apps packages", node.run("apps", "packages", "web", "--json").out)


@pytest.mark.nightly
def test_a_restored_app_gets_its_locked_versions(node, channel, mesh):
    channel.publish("saved", "1.0")
    ok(node, "deploy", project(node, "web", "packages: [saved]", "saved"))
    channel.publish("saved", "1.1")
    archive = str(mesh.folder / "mesh.backup")
    node.environment["FREECLOUD_BACKUP_PASSPHRASE"] = "correct horse battery"
    ok(node, "backup", "create", archive)
    with cluster(mesh.folder / "restored") as other:
        other.environment = node.environment
        (restored,) = other.start(1, "--package-mirror", channel.url)
        ok(restored, "backup", "restore", archive)
        assert page(restored, "web").startswith(f"saved 1.0 in {restored.home}")


@pytest.mark.nightly
def test_a_failure_names_its_cause_leaves_nothing_and_keeps_the_old_release(node, channel):
    channel.publish("steady", "1.0")
    ok(node, "deploy", project(node, "shop", "packages: [steady]", "steady"))
    before = environments(node)

    def check(printed, cause):
        assert cause in printed
        assert PASSWORD not in printed + node.run("apps", "logs", "shop").out
        wait_until("nothing of the install is left", lambda: environments(node) == before)
        assert page(node, "shop").startswith("steady 1.0 ")

    def fails(packages, cause):
        done = node.run("deploy", project(node, "shop", f"packages: [{packages}]"))
        assert done.status != 0
        check(done.err, cause)

    fails("staedy", "no package 'staedy' for linux-")
    fails("steady=2", "its newest versions are 1.0")
    channel.publish("needy", "1.0", depends=["steady >=3"])
    fails("needy", "cannot be installed together")
    channel.is_down = True
    fails("needy", "cannot download the package index from the package mirror")
    channel.is_down = False
    assert len(node.client.get("/v1/apps/shop")["releases"]) == 1

    forged = channel.publish("forged", "1.0")
    channel.contents[forged] = channel.contents[channel.publish("other", "1.0")]
    fails("forged", f"the download of {forged} does not match its hash")

    channel.stalled.add(channel.publish("large", "1.0"))
    with node.begin("deploy", project(node, "shop", "packages: [steady, large]")) as deploy:
        assert channel.stalling.wait(60)
        os.kill(installer_of(node), signal.SIGKILL)
        check(deploy.communicate(timeout=120)[1], "the package installer failed: it was killed by signal 9")
    assert deploy.returncode == 1


@pytest.mark.nightly
def test_an_install_starts_again_after_its_daemon_is_killed(node, channel):
    channel.stalling.clear()
    channel.stalled.add(channel.publish("resumed", "1.0"))
    before = environments(node)
    with node.begin("deploy", project(node, "blog", "packages: [resumed]", "resumed")) as deploy:
        assert channel.stalling.wait(60)
        installer = installer_of(node)
        node.kill_daemon()
        deploy.communicate(timeout=120)
    status = Path(f"/proc/{installer}/cmdline")
    wait_until("the installer has ended", lambda: not status.exists() or not status.read_bytes())
    assert all(name.startswith(".new-") for name in environments(node) - before)
    channel.stalled.clear()
    assert node.up().status == 0
    assert page(node, "blog").startswith("resumed 1.0 ")
    wait_until("the remains are deleted", lambda: not any(name.startswith(".") for name in environments(node)))


def test_a_runtime_is_the_nodes_own_or_a_download_or_the_nearest(node, channel):
    for version in ("98.1.0", "98.2.0", "100.0.0"):
        channel.publish("nodejs", version, {"bin/node": f"#!/bin/sh\necho v{version}\n"})
    downloads = len(channel.downloads)
    printed = ok(node, "deploy", project(node, "api", f"versions: {{python: '{OWN_PYTHON}'}}"))
    assert f"Using this node's Python {OWN_PYTHON}." in printed
    assert len(channel.downloads) == downloads

    printed = ok(node, "deploy", project(node, "api", "versions: {nodejs: 98.7}", "node"))
    assert "asks for Node.js 98.7, which conda-forge does not have; using the nearest version, 98.2.0" in printed
    wait_until("the download responds", lambda: page(node, "api") == "v98.2.0")

    channel.is_down = True
    printed = ok(node, "deploy", project(node, "api", "versions: {python: '3.99'}"))
    channel.is_down = False
    assert "asks for Python 3.99" in printed and f"own Python {OWN_PYTHON}." in printed


def test_an_untrusted_node_installs_what_a_trusted_node_resolved(node, channel, mesh):
    channel.publish("remote", "1.0")
    far = add_untrusted(mesh, "--package-mirror", "none", NO_PROXY="127.0.0.1")
    folder = project(node, "edge", "packages: [remote]\nuntrusted: true\nconstraints: {place: far}", "remote")
    assert "this node does not download packages" in node.run("deploy", folder).err
    far.signal_daemon(signal.SIGTERM)
    wait_until("it has stopped", lambda: far.pid is None)
    assert far.up("--package-mirror", channel.url).status == 0
    channel.publish("remote", "2.0")
    ok(node, "deploy", folder)
    assert page(node, "edge").startswith(f"remote 1.0 in {far.home}/packages/")
    assert not (far.home / "packages" / ".index").exists()


@pytest.mark.nightly
def test_python_and_java_from_conda_forge(uplink):
    with scratch() as folder, cluster(folder) as made:
        (node,) = made.start(1)
        show = 'python -c "import sys, flask; print(sys.version)"; $JAVA_HOME/bin/java -version'
        versions = "versions: {python: '>=3.13,<3.14'}"  # excludes the node's own Python, which would come first
        source = project(node, "web", f"{versions}\npackages: [openjdk=21]\ninstall: pins.txt", show)
        Path(source, "pins.txt").write_text("flask\n")
        ok(node, "deploy", source)
        shown = page(node, "web")
        assert shown.startswith("3.13.") and 'openjdk version "21.' in shown
