"""Installs and builds on a real node, whose owner has a package index on loopback."""

from __future__ import annotations

import json
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Daemon, Done, cluster, wait_until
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
        (folder / name).parent.mkdir(exist_ok=True)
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
def test_package_json_is_installed_with_its_development_tools(node: Daemon, tmp_path: Path) -> None:
    package = {"name": "shop", "scripts": {"start": "node server.js"}, "devDependencies": {"greeting": "^1"}}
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
