"""Create the fixture of a three-node mesh as a commit leaves it: `python -m tests.tools.mesh_homes COMMIT`.

The archive holds no private keys: `give_keys` derives them from fixed text. The nodes listen on the default loopback
ports, so run this where those are free. An existing fixture is never replaced.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tarfile
import tempfile
from contextlib import ExitStack
from pathlib import Path

from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.groups import get
from tests.e2e.sql import ask
from tests.old_versions import RELEASED, ROOT, SECOND_RELEASE, unpack
from tests.tools import homes
from tests.tools.backup_homes import run

NAMES = ("n1", "n2", "n3")
MESHES = homes.HOMES.with_name("meshes")

WORKER, DOMAIN, QUOTA_BYTES = "clerk", "where.example.com", 50_000_000
WORKER_MANIFEST = (
    f"name: {WORKER}\nsource: .\nkind: worker\ncommand: sleep infinity\ndatabase: true\nsecrets: [WORD_0]\n"
)

CLOSE_TABLES = """
from query.store.tables import open_store
tables = open_store(home / "parts/sql", me.derive_key(f"part:sql:{log.store_id.hex()}"))
close(tables)
connect(tables._state._path, tables._state._key).wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
"""
"""Continues `homes.CLOSE_INDEX`. The encrypted write-ahead logs of three nodes would add 7 MB to the archive."""


def give_keys(folder: Path, commit: str) -> None:
    """Write the nodes' keys. Control groups are named by node id, so each new fixture gets other ids."""
    salt = "" if commit[:10] in (RELEASED[:10], SECOND_RELEASE[:10]) else commit[:10]
    for name in NAMES:
        homes.give_key(folder / name, name + salt)


def _fill_to_level(mesh: Cluster, scratch: Path, level: int) -> None:
    first, *others = mesh.nodes
    mesh.wait_voters()
    wait_until("every node offers storage", lambda: all(holders(node) == len(NAMES) for node in mesh.nodes))
    homes.fill(first, "level", level, scratch, others)
    wait_until("every chunk has three copies", lambda: not first.run("storage", "check", "--json").json["short"])


def fill_and_stop(mesh: Cluster, level: int) -> None:
    """Start three nodes, use every feature of this level, and kill them while changes are in the shard buffer."""
    folder = mesh.folder
    first = Daemon(NAMES[0], folder / NAMES[0], environment=mesh.environment | {"FREECLOUD_WEBRTC": "none"})
    with ExitStack() as stack:
        stack.enter_context(homes.with_providers(first, level, "level", folder))
        stack.enter_context(homes.with_authority(first, level, folder))
        ports = ("FREECLOUD_INGRESS", "FREECLOUD_HTTPS")
        mesh.environment = {name: value for name, value in first.environment.items() if name not in ports}
        first.environment["FREECLOUD_NAMES"] = homes.API_NAME
        mesh.nodes.append(first)
        done = first.up()
        assert done.status == 0, done.err
        for name in NAMES[1:]:
            (folder / name / "freecloud.toml").write_text((first.home / "freecloud.toml").read_text())
            mesh.add("--zone", f"zone-{name}")
        _fill_to_level(mesh, folder, level)
        use_remaining_features(mesh.nodes[-1], folder)
        homes.leave_changes_in_buffer(first, stack)
        mesh.stop()


def use_remaining_features(node: Daemon, folder: Path) -> None:
    """Store what the fixtures of single homes lack."""
    (app := folder / WORKER).mkdir()
    (app / "app.yaml").write_text(WORKER_MANIFEST)
    run(node, "deploy", str(app))
    ask(node, "CREATE TABLE tasks AS SELECT 'count herons' AS task", "--role", f"app_{WORKER}")
    ask(node, "CREATE ROLE reader LOGIN; GRANT SELECT ON kept TO reader")
    run(node, "domains", "add", DOMAIN, "--app", "whereami")
    run(node, "nodes", "label", "n2", "disk=ssd")
    run(node, "storage", "quota", "files", str(QUOTA_BYTES))
    run(node, "storage", "expire", "files", "--prefix", "scratch/", "--after", "7d")
    run(node, "auth", "tokens", "create", "laptop", "--scope", "read")


def restore(mesh: Cluster, commit: str, *, keep_owners: bool = False) -> None:
    """Unpack the fixture of a release, and start its nodes with the mesh's environment."""
    give_keys(mesh.folder, commit)
    owners = "--numeric-owner" if keep_owners else "--no-same-owner"
    subprocess.run(["tar", "x", owners, "-f", fixture_of(commit), "-C", mesh.folder], check=True)
    mesh.nodes = [Daemon(name, mesh.folder / name, environment=dict(mesh.environment)) for name in NAMES]
    for node in mesh.nodes:
        homes.claim(node.home)
        done = node.up()
        assert done.status == 0, done.err
    mesh.leader()
    mesh.wait_voters()


def fixture_of(commit: str) -> Path:
    return MESHES / f"{commit[:10]}.tar.xz"


def holders(node: Daemon) -> int:
    return len(node.client.get("/v1/files")["holders"])


def check(node: Daemon) -> None:
    """Assert that this node serves the data of the first release."""
    assert {name: get(node, "files", name) for name in homes.FILES} == homes.FILES
    assert get(node, "files", "letter.txt?version=null") == b"dear"
    query = {"sql": "SELECT * FROM shown ORDER BY id"}
    assert b"".join(node.client.content("POST", "/v1/db/query", body=query, accept="text/csv")).decode() == homes.ROWS
    assert {secret["name"] for secret in node.client.get("/v1/secrets")["secrets"]} == set(homes.SECRETS)
    wait_until(f"the app responds through {node.name}", lambda: node.get("whereami")[0] == 200)


def make(commit: str) -> Path:
    """Write the archive and return its path."""
    full_id = subprocess.run(["git", "rev-parse", commit], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as temporary, cluster(Path(temporary)) as mesh:
        mesh.environment = unpack(mesh.folder / "program", commit)
        give_keys(mesh.folder, full_id)
        fill_and_stop(mesh, homes.level_of_program(mesh.folder / "program"))
        pack(mesh, fixture_of(full_id))
    return fixture_of(full_id)


def checkpoint(mesh: Cluster) -> None:
    """Checkpoint the stopped nodes' databases with their own version."""
    for name in NAMES:
        command = [sys.executable, "-c", homes.CLOSE_INDEX + CLOSE_TABLES, str(mesh.folder / name)]
        subprocess.run(command, env=os.environ | mesh.environment, check=True)


def pack(mesh: Cluster, fixture: Path) -> None:
    """Archive the homes of the stopped nodes."""
    checkpoint(mesh)
    with tarfile.open(fixture, "x:xz") as archive:
        for path in (mesh.folder / name / part for name in NAMES for part in homes.KEPT):
            if path.exists():
                archive.add(path, path.relative_to(mesh.folder))


if __name__ == "__main__":
    print(make(*sys.argv[1:]))
