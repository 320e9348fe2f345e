"""Build the TypeScript SDK, install it as a user does, and run programs with it."""

import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.e2e.cluster import Cluster, command_environment
from tests.tools.docs import ROOT

MODULES = ROOT / "dashboard" / "node_modules"
DEPENDENCIES = ("yaml", "@noble/hashes")
TLS = ("--http", "0.0.0.0:0")
"""The flags of a node whose API uses TLS."""

PRELUDE = """
import assert from "node:assert/strict";
import fs from "node:fs";
import * as sdk from "freecloud-sdk";
const nodes = process.env.FREECLOUD_NODE?.split(","), token = process.env.FREECLOUD_TOKEN;
const all = async (items) => { const found = []; for await (const item of items) found.push(item); return found; };
"""


def missing() -> str | None:
    return None if (MODULES / ".bin/tsc").exists() else "needs the dashboard's npm packages; run `make page-types`"


def checked(*words: object, cwd: Path, timeout: float = 600, **options) -> str:
    done = subprocess.run(list(map(str, words)), cwd=cwd, capture_output=True, text=True, timeout=timeout, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def install(folder: Path) -> Path:
    """Install the `npm pack` tarball into a new project below `folder`, and return that. No registry is contacted."""
    build, project = folder / "sdk" / "typescript", folder / "project"
    shutil.copytree(ROOT / "sdk" / "typescript", build, ignore=shutil.ignore_patterns("node_modules", "dist"))
    shutil.copy(ROOT / "LICENSE", folder)
    (build / "node_modules").symlink_to(MODULES)
    npm = ("npm", "--offline", "--no-update-notifier", "--cache", folder / "cache")
    if not (build / "src/schema.ts").exists():
        (build / "openapi.json").write_text(checked(sys.executable, "-m", "tests.tools.openapi", cwd=ROOT))
        checked(*npm, "run", "types", cwd=build)
    checked(*npm, "pack", "--pack-destination", folder, cwd=build)
    checked(*npm, "pack", "--ignore-scripts", *(MODULES / name for name in DEPENDENCIES), cwd=folder)
    shutil.rmtree(build.parent)
    project.mkdir()
    (project / "package.json").write_text('{"type": "module"}')
    checked(*npm, "install", "--no-audit", "--no-fund", *folder.glob("*.tgz"), cwd=project)
    return project


def variables_of(mesh: Cluster) -> dict[str, str]:
    """Return the addresses of all nodes, and a new token that pins the first."""
    addresses = [f"https://127.0.0.1:{node.addresses['http'].rpartition(':')[2]}" for node in mesh.nodes]
    made = mesh.nodes[0].client.post("/v1/tokens", {"name": "sdk", "scopes": ["admin"], "life_ms": 7_200_000})
    mesh.wait_applied()
    return {"FREECLOUD_NODE": ",".join(addresses), "FREECLOUD_TOKEN": made["token"]}


def run(project: Path, program: str, variables: Mapping[str, str], timeout: float = 300) -> str:
    """Run JavaScript after PRELUDE, and return its output."""
    words = ("node", "--input-type=module", "--eval", PRELUDE + program)
    return checked(*words, cwd=project, env=command_environment(None, variables), timeout=timeout)
