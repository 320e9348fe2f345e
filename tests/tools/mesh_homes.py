"""Create the fixture of a three-node mesh as a commit leaves it: `python -m tests.tools.mesh_homes COMMIT`.

The archive holds no private keys: `give_keys` derives them from fixed text. The nodes listen on the default loopback
ports, so run this where those are free. An existing fixture is never replaced.
"""

from __future__ import annotations

import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.sql import ask
from tests.earlier import ROOT, unpack
from tests.tools import homes

NAMES = ("n1", "n2", "n3")
MESHES = homes.HOMES.with_name("meshes")


def give_keys(folder: Path) -> None:
    for name in NAMES:
        homes.give_key(folder / name, name)


def fill(mesh: Cluster, scratch: Path) -> None:
    """Start three nodes and store an app, rows, files and secrets, with three copies of every chunk."""
    first, *_ = mesh.start(len(NAMES))
    mesh.wait_voters()
    wait_until("every node offers storage", lambda: all(holders(node) == len(NAMES) for node in mesh.nodes))
    homes.fill(first, "level", homes.SQL_LEVEL, scratch)
    wait_until("every chunk has three copies", lambda: not first.run("storage", "check", "--json").json["short"])


def holders(node: Daemon) -> int:
    return len(node.client.get("/v1/files")["holders"])


def check(node: Daemon, scratch: Path) -> None:
    """Assert that this node serves everything that `fill` stored."""
    for name, content in homes.FILES.items():
        target = Path(tempfile.mkdtemp(dir=scratch))
        done = node.run("storage", "download", name, "--to", str(target))
        assert done.status == 0, done.err
        assert (target / name).read_bytes() == content
    assert node.run("storage", "cat", "letter.txt", "--version", "null").out == "dear"
    assert ask(node, "SELECT * FROM shown ORDER BY id", "--csv") == homes.ROWS
    assert {secret["name"] for secret in node.client.get("/v1/secrets")["secrets"]} == set(homes.SECRETS)
    wait_until(f"the app responds through {node.name}", lambda: node.get("whereami")[0] == 200)


def make(commit: str) -> Path:
    """Write the archive and return its path."""
    full_id = subprocess.run(["git", "rev-parse", commit], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as temporary, cluster(Path(temporary)) as mesh:
        mesh.environment = unpack(mesh.folder / "program", commit)
        give_keys(mesh.folder)
        fill(mesh, mesh.folder)
        mesh.stop()
        MESHES.mkdir(exist_ok=True)
        fixture = MESHES / f"{full_id[:10]}.tar.xz"
        with tarfile.open(fixture, "x:xz") as archive:
            for path in (mesh.folder / name / part for name in NAMES for part in homes.KEPT):
                if path.exists():
                    archive.add(path, path.relative_to(mesh.folder))
    return fixture


if __name__ == "__main__":
    print(make(*sys.argv[1:]))
