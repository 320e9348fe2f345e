"""Each way to redeploy without an app.yaml keeps the data of an app that earlier detection rules had deployed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import freecloud
from bench.meshes import scratch
from daemon.apps.source.identity import with_project
from tests.acceptance.test_first_deploy import APP, EXTERNAL, run_in, seen_by
from tests.e2e.cluster import cluster
from tests.e2e.git_server import git_server
from tests.unit.apps.source.test_pack import write

STORED = """\
# detection rules 3
name: shop
command: python app.py
database: true
volumes: {disk: {path: var}}
env: {SIGNING_KEY: known}
generated_secrets: [SESSION_KEY]
"""
"""Detection finds none of the last four keys in the project, and would generate SIGNING_KEY."""


def files(mode: str) -> dict[str, str]:
    variables = {"MODE": mode, "SIGNING_KEY": {"generator": "secret"}}
    return {"Procfile": "web: python app.py", "app.py": APP, "app.json": json.dumps({"env": variables})}


@pytest.fixture(scope="module")
def server():
    with scratch() as folder, git_server(folder) as made:
        yield made


@pytest.fixture(scope="module")
def node(server):
    with scratch() as folder, cluster(folder) as made:
        yield made.start(1, "--local-git-hosts", server.host)[0]


def test_the_name_the_database_the_volume_and_the_secrets_stay(node, server, tmp_path: Path) -> None:
    repository, shop = server.repository("shop"), tmp_path / "shop"
    repository.commit(files("git"))
    repository.git("clone", "-q", ".", str(shop))
    repository.git("-C", str(shop), "remote", "set-url", "origin", repository.url)
    write(shop, {"old.yaml": with_project(STORED, shop), "external.env": EXTERNAL})
    run_in(shop, node, "deploy", "--manifest", "old.yaml")
    run_in(shop, node, "apps", "exec", "shop", "--", "touch", "var/order")
    kept = {name: seen_by(node, "shop")["env"][name] for name in ("DATABASE_URL", "SESSION_KEY", "SIGNING_KEY")}

    def check_and_restore(mode: str) -> None:
        assert seen_by(node, "shop")["env"].items() >= {**kept, "MODE": mode}.items()
        assert "order" in run_in(shop, node, "apps", "exec", "shop", "--", "ls", "var").out
        assert [app["name"] for app in node.client.get("/v1/apps")["apps"]] == ["shop"]
        run_in(shop, node, "deploy", "--manifest", "old.yaml")

    write(shop, files("command"))
    printed = run_in(shop, node, "deploy", "--env-file", "external.env").err
    assert "env.MODE: (not set) -> command" in printed
    assert "keeping from release 1: " in printed
    check_and_restore("command")

    run_in(shop, node, "deploy", repository.url)
    check_and_restore("git")

    write(shop, files("sdk"))
    with freecloud.connect(home=node.home) as cloud:
        cloud.apps.deploy(shop)
    check_and_restore("sdk")

    found = node.client.post("/v1/apps/detect", {"folder": "shop", "files": [], "texts": files("wizard")})
    assert {"database", "volumes"} <= {choice["key"] for choice in found["choices"]}
    manifest = with_project(found["manifest"], shop)
    bundle = node.client.get("/v1/apps/shop")["releases"][-1]["bundle"]
    assert "env.MODE" in [
        change["key"] for change in node.client.post("/v1/apps/plan", {"manifest": manifest})["changes"]
    ]
    list(node.client.lines("POST", "/v1/apps", body={"manifest": manifest, "bundle": bundle}))
    check_and_restore("wizard")
