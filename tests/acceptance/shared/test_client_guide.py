"""The examples of docs/guides/sdks.md, run as written against a real node."""

import json
import os
import subprocess
import sys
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


def test_the_tour_runs_locally_and_again_with_a_token_file(node, remote, tmp_path):
    tour = (sys.executable, ROOT / "examples/client/tour.py")
    first = run(*tour, cwd=tmp_path, FREECLOUD_HOME=str(node.home))
    assert first.stdout.splitlines()[-2:] == ['row: [1, "it\'s stored"]', "file: hello"], first.stderr
    assert node.get("tour")[::2] == (200, b"<h1>Hello</h1>")

    (tmp_path / "token").write_text(remote["FREECLOUD_TOKEN"] + "\r\n", encoding="utf-8-sig")
    second = run(*tour, cwd=tmp_path, FREECLOUD_NODE=remote["FREECLOUD_NODE"], FREECLOUD_TOKEN_FILE="token")
    assert second.stdout.splitlines()[-2:] == ['row: [2, "it\'s stored"]', "file: hello"], second.stderr

    absent = run(*tour, cwd=tmp_path, FREECLOUD_HOME=str(tmp_path))
    assert (absent.returncode, absent.stderr.partition(":")[0]) == (1, "daemon.absent")


def test_the_python_example_prints_a_row_and_an_error_code(remote, tmp_path):
    done = run(sys.executable, "-c", other_example("python"), cwd=tmp_path, **remote)
    assert done.stdout.splitlines() == ["True", "[[42]]", "not-found"], done.stderr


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
