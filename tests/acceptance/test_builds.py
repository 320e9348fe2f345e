"""Installs and builds on a real node, whose owner has a package index on loopback."""

from __future__ import annotations

import hashlib
import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from pip._internal.models.index import PyPI

from tests.e2e.cluster import Daemon, Done, cluster, wait_until
from tests.e2e.uplink import FETCH_S_MAX, in_the_machines_network
from tests.tools.package_index import PASSWORD, PackageIndex, package_index

EXPRESS_STYLE = """
const body = require("greeting") + ", " + require("fs").readFileSync("built.txt") + ", " + process.env.NODE_ENV;
require("http").createServer((request, response) => response.end(body)).listen(process.env.PORT);
"""


@pytest.fixture(scope="module")
def index() -> Iterator[PackageIndex]:
    with package_index() as server:
        yield server


@pytest.fixture(scope="module")
def node(index: PackageIndex) -> Iterator[Daemon]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    (folder / "pip.conf").write_text(f"[global]\nindex-url = {index.pip_url}\nrequire-virtualenv = true\n")
    (folder / "npmrc").write_text(f"registry={index.npm_url}\nomit=dev\n")
    try:
        with cluster(folder) as made:
            made.environment = {
                "PIP_CONFIG_FILE": str(folder / "pip.conf"),
                "PIP_CONSTRAINT": str(folder / "missing.txt"),
                "NPM_CONFIG_USERCONFIG": str(folder / "npmrc"),
                "NO_PROXY": "127.0.0.1",
            }
            yield made.start(1)[0]
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def deploy(node: Daemon, folder: Path, files: dict[str, str]) -> Done:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return node.run("deploy", "--manifest", str(folder / "app.yaml"))


def test_a_pyproject_that_is_no_package_gets_its_locked_dependencies(
    node: Daemon, index: PackageIndex, tmp_path: Path
) -> None:
    files = {
        "app.yaml": "name: api\ncommand: greeting\ninstall: pyproject.toml\nbuild: echo using $PIP_INDEX_URL\n",
        "pyproject.toml": '\ufeff[project]\r\nname = "hello-api"\r\nversion = "0.1.0"\r\ndependencies = ["greeting"]',
        "uv.lock": '[[package]]\nname = "greeting"\nversion = "1.0"\nsource = { registry = "https://example.test" }\n',
        "main.py": "",
    }
    done = deploy(node, tmp_path, files)
    assert done.status == 0, done
    answer = json.loads(node.get("api")[2])
    assert answer["greeting"] == "1.0"
    assert not [name for name in answer["env"] if name.upper().startswith(("PIP_", "NPM_", "NO_PROXY", "SSL_"))]
    log = node.run("apps", "logs", "api").out
    assert "Successfully installed greeting-1.0" in log
    assert "missing.txt in this node's PIP_CONSTRAINT: No such file" in log
    assert "using http://****@127.0.0.1" in log
    assert PASSWORD not in log + done.out + done.err

    index.requested.clear()
    again = deploy(node, tmp_path, {"main.py": "# changed"})
    assert again.status == 0, again
    assert "the dependencies have not changed" in node.run("apps", "logs", "api").out
    assert not index.requested
    assert "ok the state directory is private" in node.run("doctor").out

    assert node.run("apps", "remove", "api").status == 0
    wait_until("its builds are pruned", lambda: not [*node.home.glob("builds/api"), *node.home.glob("venvs/api.*")])


@pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed")
def test_package_json_is_installed_once_with_its_development_tools(
    node: Daemon, index: PackageIndex, tmp_path: Path
) -> None:
    scripts = {"start": "node server.js", "postinstall": "mkdir node_modules/made && echo made in postinstall"}
    scripts["prepare"] = "echo a nested install would include $(npm config get include)"
    package = {"name": "shop", "scripts": scripts, "devDependencies": {"greeting": "^1"}}
    files = {
        "app.yaml": "name: shop\ncommand: cd web && npm start\ninstall: web/package.json\nbuild: cd web && greet\n"
        "replicas: 2\n",
        "web/package.json": json.dumps(package),
        "web/server.js": EXPRESS_STYLE,
    }
    done = deploy(node, tmp_path, files)
    assert done.status == 0, done
    assert node.get("shop")[2] == b"hello from npm, built by greet, production"
    assert node.run("apps", "logs", "shop").out.count("==> Installing dependencies from web/package.json") == 1

    index.requested.clear()
    again = deploy(node, tmp_path, {"web/server.js": EXPRESS_STYLE.replace('require("greeting")', '"new"')})
    assert again.status == 0, again
    output = again.out + again.err
    assert "the dependencies have not changed" in output
    assert "  made in postinstall" in output  # its mkdir would fail on a copy that held the first run's directory
    assert "  a nested install would include dev" in output
    assert not index.requested
    assert node.get("shop")[2] == b"new, built by greet, production"
    assert node.run("apps", "remove", "shop").status == 0


UV_ROOT = """
[project]
name = "api"
version = "1"
requires-python = ">=3.11"
dependencies = ["core"]
[dependency-groups]
dev = ["absent"]
[tool.uv]
workspace.members = ["core"]
sources.core.workspace = true
"""
UV_MEMBER = """
[project]
name = "core"
version = "1"
dependencies = ["greeting"]
scripts.serve = "core:serve"
[build-system]
requires = ["uv_build"]
build-backend = "uv_build"
"""
UV_CODE = """
import greeting
def serve():
    greeting.VERSION += " from " + __file__
    greeting.main()
"""
UV_LOCK = """
version = 1
requires-python = ">=3.11"
manifest.members = ["api", "core"]
[[package]]
name = "absent"
version = "1"
source.registry = "DEFAULT_INDEX"
wheels = [{ url = "https://example.test/absent-1-py3-none-any.whl", hash = "sha256:HASH" }]
[[package]]
name = "api"
version = "1"
source.virtual = "."
dependencies = [{ name = "core" }]
dev-dependencies.dev = [{ name = "absent" }]
metadata.requires-dist = [{ name = "core", editable = "core" }]
metadata.requires-dev.dev = [{ name = "absent" }]
[[package]]
name = "core"
version = "1"
source.editable = "core"
dependencies = [{ name = "greeting" }]
metadata.requires-dist = [{ name = "greeting" }]
[[package]]
name = "greeting"
version = "1.0"
source.registry = "DEFAULT_INDEX"
wheels = [{ url = "https://example.test/greeting-1.0-py3-none-any.whl", hash = "sha256:HASH" }]
""".replace("DEFAULT_INDEX", PyPI.simple_url)


def add_uv(index: PackageIndex, folder: Path) -> None:
    """Put the real uv on the index."""
    command = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--dest", str(folder), "uv"]
    with in_the_machines_network():
        subprocess.run(command, check=True, capture_output=True, timeout=FETCH_S_MAX)
    (path,) = folder.iterdir()
    index.files["/simple/uv/"] = f'<a href="{path.name}">{path.name}</a>'.encode()
    index.files[f"/simple/uv/{path.name}"] = path.read_bytes()


@pytest.mark.nightly
def test_uv_installs_a_workspace_from_the_owners_index(node: Daemon, index: PackageIndex, tmp_path: Path) -> None:
    add_uv(index, tmp_path / "wheels")
    locked = hashlib.sha256(index.files["/simple/greeting/greeting-1.0-py3-none-any.whl"]).hexdigest()
    files = {
        "app.yaml": "name: locked\ninstall: api/uv.lock\ncommand: cd api && uv run serve\n",
        "api/.python-version": "3.99\n",
        "api/pyproject.toml": UV_ROOT,
        "api/uv.lock": UV_LOCK.replace("HASH", locked),
        "api/core/pyproject.toml": UV_MEMBER,
        "api/core/src/core/__init__.py": UV_CODE,
    }
    folder = tmp_path / "source"
    done = deploy(node, folder, files)
    assert done.status == 0, done
    assert PASSWORD not in done.out + done.err

    index.requested.clear()
    again = deploy(node, folder, {"api/core/src/core/__init__.py": UV_CODE.replace(" from ", " in ")})
    assert again.status == 0, again
    assert not index.requested
    answer = json.loads(node.get("locked")[2])
    assert answer["greeting"] == f"1.0 in {answer['env']['HOME']}/api/core/src/core/__init__.py"
    assert PASSWORD not in str(answer)

    without_dev = UV_ROOT.replace('["absent"]', "[]")
    stale = deploy(node, folder, {"api/pyproject.toml": without_dev})
    assert stale.status != 0
    assert "api/uv.lock does not match pyproject.toml; run `uv lock`" in stale.err
    assert node.run("apps", "remove", "locked").status == 0
