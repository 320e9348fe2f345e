"""The apps of the last release keep their data through an upgrade, including the files that are in no volume."""

from __future__ import annotations

import ast
import tarfile
from pathlib import Path

import pytest

from bench.meshes import scratch
from cli.ssh.wheels import dependencies, write_wheel
from daemon.version import FEATURE_LEVEL
from tests.acceptance.shared.test_containers import deployed, inside
from tests.acceptance.test_released_mesh import levels, start, stop, upgrade, use_released_version
from tests.acceptance.test_upgrade_command import QUICK, released_build
from tests.e2e import images
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.scribe_app import Scribe
from tests.e2e.upgrades import Site, install, site, this_build
from tests.old_versions import LAST_RELEASE
from tests.tools.docs import ROOT
from tests.tools.restic import require_restic, search_path
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = pytest.mark.deadline(1800)

BUILD = "build: mkdir -p lib && cp version.txt lib/version.txt && echo built > lib/extra.bin"
VOLUMES = "volumes: {pictures: pictures, rows: {file: app.db}}"
needs_containers = pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))


@pytest.fixture
def mesh():
    require_restic()
    with scratch() as folder, cluster(folder) as made:
        use_released_version(made, folder, LAST_RELEASE)
        yield made


class Writer(Scribe):
    """An app with a SQLite database beside its code and a folder of uploads. It remembers what was acknowledged."""

    def __init__(self, node: Daemon, parent: Path, name: str, lines: str = "") -> None:
        super().__init__(node, parent, name)
        self.lines, self.written = lines, []
        self.release("one")
        self.write()

    def release(self, version: str) -> str:
        return self.deploy(self.lines, {"version.txt": version})

    def write(self) -> None:
        text = f"entry-{len(self.written):02}"
        self.ask("insert", "app.db", text)
        self.ask("put", f"pictures/{text}.png", text)
        self.written.append(text)

    def check(self, version: str = "one") -> None:
        """Check the release and all data, and write more."""
        path = "lib/version.txt" if BUILD in self.lines else "version.txt"
        wait_until(f"version {version} of {self.name} serves", lambda: self.ask("get", path) == version, limit_s=180)
        assert self.ask("rows", "app.db") == self.written
        assert [self.ask("get", f"pictures/{text}.png") for text in self.written] == self.written
        self.write()


class RemoteWriter(Writer):
    """One on a machine whose ingress the tests cannot reach."""

    def ask(self, verb: str, path: str = "", text: str = ""):
        done = self.command("apps", "exec", self.name, "--", "python", "scribe.py", verb, path, text)
        assert done.status == 0, done.err + done.out
        return ast.literal_eval(done.out) if verb == "rows" else done.out.strip()


def must(node: Daemon, *words: object) -> str:
    done = node.run(*map(str, words))
    assert done.status == 0, done.err + done.out
    return done.err + done.out


def wait_upgraded(mesh: Cluster) -> None:
    wait_until("the feature level is raised", lambda: levels(mesh) == {FEATURE_LEVEL})


def reboot(*nodes: Daemon) -> None:
    for node in nodes:
        node.destroy()
    for node in nodes:
        start(node)


def deploy_and_roll_back(*apps: Writer) -> None:
    for app in apps:
        app.check()
        app.release("two")
        app.check("two")
        app.must("apps", "rollback", app.name)
        app.check()


def stateless(node: Daemon, parent: Path) -> Scribe:
    app = Scribe(node, parent, "pair")
    app.deploy(f"replicas: 2\n{BUILD}", {"version.txt": "one", "countries.csv": "shipped"})
    app.ask("put", "logs/app.log", "a line")
    return app


def check_stateless(app: Scribe, version: str, lines: str = "") -> None:
    output = app.deploy(f"replicas: 2\n{BUILD}\n{lines}", {"version.txt": version})
    assert "has written" not in output
    assert (app.volumes(), app.node.client.get("/v1/apps/pair")["healthy"]) == ({}, 2)


def place_on(node: Daemon) -> str:
    node.client.post(f"/v1/nodes/{node.name}/labels", {"labels": [f"name={node.name}"]})
    return f"constraints: {{name: {node.name}}}"


def offer_dependencies(made: Site, index: Path) -> None:
    """Give pip on each machine the dependencies, which the released command fetches if the new version has others."""
    index.mkdir()
    for package in dependencies():
        write_wheel(package, index)
    for box, _ in made.boxes.values():
        (settings := box.folder / "root/.config/pip").mkdir(parents=True)
        (settings / "pip.conf").write_text(f"[global]\nno-index = true\nfind-links = {index}\n")


def test_files_in_no_volume_outlast_the_upgrade_a_reboot_a_deploy_and_a_rollback(mesh: Cluster) -> None:
    (node,) = mesh.start(1)
    app = Writer(node, mesh.folder, "blog")
    upgrade(node)
    wait_upgraded(mesh)
    app.check()
    reboot(node)
    deploy_and_roll_back(app)


@pytest.mark.nightly
def test_builds_and_volumes_keep_their_data_and_a_stateless_app_gets_no_volume(mesh: Cluster) -> None:
    (node,) = mesh.start(1)
    apps = Writer(node, mesh.folder, "built", BUILD), Writer(node, mesh.folder, "stated", VOLUMES)
    pair = stateless(node, mesh.folder)
    upgrade(node)
    wait_upgraded(mesh)
    check_stateless(pair, "two")
    deploy_and_roll_back(*apps)
    must(node, "down")
    start(node)
    for app in apps:
        app.check()
    assert apps[1].volumes() == {"pictures": "pictures", "rows": "app.db"}
    assert not node.client.get("/v1/volumes")["set_aside"]


@pytest.mark.nightly
@needs_containers
@pytest.mark.parametrize("do_apps_end", [False, True], ids=["by hand", "as in a container"])
def test_layers_and_folders_are_kept_whether_or_not_the_apps_end_with_the_old_daemon(mesh, do_apps_end) -> None:
    require_own_network()
    (node,) = mesh.start(1)
    apps = Writer(node, mesh.folder, "built", BUILD), Writer(node, mesh.folder, "stated", VOLUMES)
    deployed(node, mesh.folder, "board")
    inside(node, "board", "echo kept > /www/note")
    stop(node)
    if do_apps_end:
        node.destroy()
    start(node)
    wait_upgraded(mesh)
    for step in (lambda: None, lambda: reboot(node)):
        step()
        wait_until("the container serves its file", lambda: node.get("board", "/note")[2] == b"kept\n", limit_s=180)
        for app in apps:
            app.check()
    deployed(node, mesh.folder, "board", files={"www/new": "of the next image"})
    wait_until("its file is set aside", lambda: node.client.get("/v1/volumes")["set_aside"])
    must(node, "volumes", "export", "board", "--set-aside", "--output", archive := mesh.folder / "files.tar")
    with tarfile.open(archive) as opened:
        assert opened.extractfile("www/note").read() == b"kept\n"


@pytest.mark.nightly
def test_until_the_last_node_is_upgraded_only_the_changes_that_would_lose_data_are_refused(mesh: Cluster) -> None:
    first, second, last = mesh.start(3)
    mesh.wait_voters()
    apps = [
        Writer(first, mesh.folder, "here", place_on(first)),
        Writer(first, mesh.folder, "built", f"{place_on(second)}\n{BUILD}"),
        Writer(first, mesh.folder, "old", place_on(last)),
    ]
    stated, pair = Writer(first, mesh.folder, "stated", f"{place_on(second)}\n{VOLUMES}"), stateless(first, mesh.folder)
    for node in (first, second):
        upgrade(node)
        mesh.settle()
    for app in apps:
        for words in (("deploy", app.folder), ("apps", "restart", app.name), ("apps", "set", app.name, "env.A=b")):
            done = app.command(*words)
            assert done.status == 4 and "app.db" in done.err and "finish the upgrade" in done.err, done
        app.check()
    for words in (f"nodes drain {last.name}", "apps stop old", "apps scale old --replicas 0", "apps remove old --yes"):
        done = first.run(*words.split())
        assert done.status == 4 and "app.db" in done.err, done
    check_stateless(pair, "two")
    must(first, "apps", "restart", "pair")
    check_stateless(pair, "three", "volumes: {}")
    deploy_and_roll_back(stated)

    upgrade(last)
    wait_upgraded(mesh)
    mesh.settle()
    reboot(first, second, last)
    mesh.settle()
    deploy_and_roll_back(*apps)
    stated.check()
    assert not first.client.get("/v1/volumes")["set_aside"]


@pytest.mark.nightly
def test_the_last_release_continues_with_the_folders_of_a_node_that_returns_to_it(mesh: Cluster) -> None:
    node, _ = mesh.start(2)
    released, here = dict(node.environment), place_on(node)
    plain, stated = Writer(node, mesh.folder, "plain", here), Writer(node, mesh.folder, "stated", f"{here}\n{VOLUMES}")
    upgrade(node)
    mesh.settle()
    must(node, "down")
    start(node)
    mesh.settle()
    stated.release("two")
    for do_apps_end in (False, True):
        plain.check()
        stated.check("two")
        stop(node)
        if do_apps_end:
            node.destroy()
        start(node, **released)
        mesh.settle()
    plain.check()
    stated.check("two")
    assert not list((node.home / "lost+found").iterdir())

    for each in mesh.nodes:
        upgrade(each)
    wait_upgraded(mesh)
    mesh.settle()
    deploy_and_roll_back(plain)
    stated.check("two")


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.parametrize(("count", "is_new_command"), [(1, True), (3, False)], ids=["new command", "released command"])
def test_the_upgrade_command_keeps_the_data(count: int, is_new_command: bool) -> None:
    require_restic()
    variables = {"PATH": search_path()}
    with scratch() as folder, site(released_build(folder, LAST_RELEASE), ["root"] * count, variables) as made:
        nodes = made.mesh.nodes
        apps = [RemoteWriter(nodes[0], folder, f"on-{node.name}", place_on(node)) for node in nodes]
        if is_new_command:
            made.command = str(install(this_build(folder / "wheels"), folder / "pipx-run"))
        else:
            offer_dependencies(made, folder / "index")
        done = made.upgrade(ROOT, QUICK)
        assert done.status == 0, done.err
        wait_upgraded(made.mesh)
        for app in apps:  # a command that starts meanwhile could lose its access to the folder
            wait_until(f"{app.name} has got a volume", app.volumes, limit_s=300)
        deploy_and_roll_back(*apps)
