"""One release has the same package versions on every node, with the real pip and npm and a double of Bundler."""

from __future__ import annotations

import json
import shutil

import pytest

from bench.meshes import scratch
from tests.acceptance.test_released_mesh import upgrade, use_released_version
from tests.acceptance.test_untrusted_apps import PINNED, add_untrusted, ok
from tests.e2e.cluster import cluster, wait_until
from tests.old_versions import LAST_RELEASE
from tests.tools.package_index import BUNDLER_DOUBLE, package_index
from tests.tools.schema_check import misfits_printed

SERVE = "exec python -m http.server $PORT --bind 127.0.0.1"
PROJECTS = {
    "pip": ("requirements.txt", "greeting\n", "python -c 'import greeting; print(greeting.VERSION)'"),
    "npm": (
        "package.json",
        json.dumps({"dependencies": {"greeting": "^1"}}),
        "node -p 'require(\"greeting/package.json\").version'",
    ),
}
NEEDS_NPM = pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed")


@pytest.fixture
def index():
    with package_index() as server:
        server.offer("1.0.0")
        yield server


def settings_for(index):
    return {"PIP_INDEX_URL": index.pip_url, "NPM_CONFIG_REGISTRY": index.npm_url, "NO_PROXY": "127.0.0.1"}


@pytest.fixture
def mesh(index):
    with scratch() as folder, cluster(folder) as made:
        made.environment = settings_for(index)
        yield made


def project(mesh, kind, lines=""):
    file, text, show = PROJECTS[kind]
    folder = mesh.folder / f"source-{kind}"
    folder.mkdir(exist_ok=True)
    (folder / file).write_text(text)
    command = json.dumps(f"{show} > version; echo $FREECLOUD_NODE >> version; {SERVE}")
    (folder / "app.yaml").write_text(f"name: {kind}\ninstall: {file}\ncommand: {command}\n{lines}")
    return str(folder)


def version_on(place, app, asked=None):
    """Wait until the app answers from a node, and return the version that it has there."""

    def answer():
        status, _, body = (asked or place).get(app, "/version")
        return status == 200 and body.decode().split()[1] == place.name and body.decode().split()[0]

    return wait_until(f"{app} runs on {place.name}", answer, limit_s=180)


@pytest.mark.parametrize("kind", ["pip", pytest.param("npm", marks=NEEDS_NPM)])
def test_a_release_keeps_its_versions_on_another_node_until_they_are_refreshed(mesh, index, kind):
    (first,) = mesh.start(1)
    folder = project(mesh, kind)
    ok(first, "deploy", folder)
    with package_index() as mirror:
        index.offer("9.0.0")  # the second node must not use this one
        mirror.offer("1.0.0", "1.1.0")
        mesh.environment = settings_for(mirror)
        second = mesh.add()
        mesh.settle()
        ok(first, "nodes", "drain", first.name)
        assert version_on(second, kind) == "1.0.0"
        assert ok(first, "apps", "packages", kind).split()[-2:] == ["greeting", "1.0.0"]
        assert not misfits_printed("apps packages", first.run("apps", "packages", kind, "--json").out)

        ok(first, "deploy", project(mesh, kind, "env: {OTHER: release}"))
        assert version_on(second, kind) == "1.0.0"
        ok(first, "deploy", folder, "--refresh-packages")
        wait_until("the new version answers", lambda: version_on(second, kind) == "1.1.0")
        ok(first, "apps", "rollback", kind)
        wait_until("the old version answers", lambda: version_on(second, kind) == "1.0.0")


@pytest.mark.nightly
def test_an_untrusted_node_installs_what_a_trusted_one_has_chosen(mesh, index):
    (trusted,) = mesh.start(1)
    with package_index() as mirror:
        mirror.offer("1.0.0", "1.1.0")
        far = add_untrusted(mesh, **settings_for(mirror))
        ok(trusted, "deploy", project(mesh, "pip", PINNED))
        assert version_on(far, "pip", trusted) == "1.0.0"


@pytest.mark.nightly
def test_an_untrusted_node_gets_the_lock_file_that_a_trusted_one_has_written(mesh, index):
    (trusted,) = mesh.start(1)
    folder = mesh.folder / "gems"
    folder.mkdir()
    (folder / "Gemfile").write_text("gem 'greeting'")
    (folder / "bundle").write_text(BUNDLER_DOUBLE)
    steps = f"build: python bundle install > version\ncommand: echo $FREECLOUD_NODE >> version; {SERVE}"
    (folder / "app.yaml").write_text(f"name: gems\n{steps}\n{PINNED}")
    with package_index() as mirror:
        mirror.offer("1.0.0", "1.1.0")
        far = add_untrusted(mesh, **settings_for(mirror))
        ok(trusted, "deploy", str(folder))
        assert version_on(far, "gems", trusted) == "1.0.0"
    assert ok(trusted, "apps", "packages", "gems").split()[-2:] == ["greeting", "1.0.0"]


@pytest.mark.nightly
def test_a_restored_app_gets_its_versions_or_fails_with_their_names(mesh, index):
    mesh.environment["FREECLOUD_BACKUP_PASSPHRASE"] = "correct horse battery"
    (node,) = mesh.start(1)
    ok(node, "deploy", project(mesh, "pip"))
    archive = str(mesh.folder / "mesh.backup")
    ok(node, "backup", "create", archive)
    index.offer("1.0.0", "1.1.0")
    with cluster(mesh.folder / "restored") as other:
        other.environment = mesh.environment
        (restored,) = other.start(1)
        ok(restored, "backup", "restore", archive)
        assert version_on(restored, "pip") == "1.0.0"
    index.offer("1.1.0")
    failed = node.run("deploy", project(mesh, "pip", "env: {PIP_RETRIES: '0'}"))  # needs another environment
    assert failed.status == 1
    assert "cannot install the recorded greeting 1.0.0" in failed.err
    assert "--refresh-packages" in failed.err


@NEEDS_NPM
@pytest.mark.nightly
def test_the_versions_that_the_last_release_installed_are_recorded_after_the_upgrade(mesh, index, tmp_path):
    use_released_version(mesh, tmp_path, LAST_RELEASE)
    mesh.environment |= settings_for(index)
    (first,) = mesh.start(1)
    ok(first, "deploy", project(mesh, "npm"))
    second = mesh.add()
    mesh.settle()
    ok(first, "nodes", "drain", second.name)
    upgrade(first)
    assert "recorded only once every trusted node is upgraded" in ok(first, "deploy", project(mesh, "pip"))
    index.offer("1.0.0", "1.1.0")
    upgrade(second)
    for app in PROJECTS:
        wait_until("it has a lock", lambda app=app: first.client.get(f"/v1/apps/{app}/packages")["dependencies"])
    ok(first, "nodes", "drain", second.name, "--off")
    ok(first, "nodes", "drain", first.name)
    assert [version_on(second, app) for app in PROJECTS] == ["1.0.0", "1.0.0"]
