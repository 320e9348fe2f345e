"""The generated client of docs/guides/sdks.md, run as written against a real node."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.e2e.client_guide import other_example

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module")
def remote(node):
    token = node.client.post("/v1/tokens", {"name": "guide", "scopes": ["deploy", "data"], "life_ms": 600_000})["token"]
    return {"FREECLOUD_NODE": f"http://{node.addresses['http']}", "FREECLOUD_TOKEN": token}


def run(*command, cwd, **variables):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("FREECLOUD_")}
    return subprocess.run(command, cwd=cwd, env=environment | variables, capture_output=True, text=True, timeout=120)


@pytest.mark.nightly
def test_a_generated_typescript_client_queries_the_database(node, remote, tmp_path):
    modules = ROOT / "dashboard/node_modules"
    if not (modules / ".bin/tsc").exists():
        pytest.skip("needs the dashboard's packages: make page-types")
    (tmp_path / "node_modules").symlink_to(modules)
    (tmp_path / "openapi.json").write_text(json.dumps(node.client.get("/v1/openapi.json")))
    (tmp_path / "main.mts").write_text(
        "declare const process: { env: Record<string, string> };\n" + other_example("ts")
    )
    for command in (
        (modules / ".bin/openapi-typescript", "openapi.json", "--output", "schema.d.ts"),
        (modules / ".bin/tsc", "--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022", "main.mts"),
        ("node", "main.mjs"),
    ):
        done = run(*command, cwd=tmp_path, **remote)
        assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout == "[ [ 42 ] ]\n"
