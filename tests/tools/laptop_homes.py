"""Create the fixture of a part-time node whose server is lost: `python -m tests.tools.laptop_homes COMMIT`.

It has extra copies of shards and files, and the records of a standalone node, its traffic allowance and an uploaded
service. The archive holds no private key.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tarfile
import tempfile
from contextlib import closing
from pathlib import Path

from tests.e2e import standalone
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.groups import put
from tests.e2e.hosted import variables_in
from tests.e2e.s3_double import S3Double
from tests.e2e.shards import wait_placed
from tests.e2e.sql import ask
from tests.old_versions import ROOT, unpack
from tests.tools import homes
from tests.tools.mesh_homes import CLOSE_TABLES

LAPTOPS = homes.HOMES.with_name("laptops")
NAME, ALLOWANCE_BYTES = "n2", 7_000_000_000
APP = 'name: page\nruntime: static\npublic: true\nuntrusted: hosted\nconstraints: {hosted: "true"}\n'


def fill(mesh: Cluster, bucket: S3Double) -> Daemon:
    """Start a server and a laptop, and return the laptop once it has a copy of everything."""
    server, laptop = mesh.add(), mesh.add("--part-time")
    mesh.settle()
    for statement in homes.SHARDED:
        ask(server, statement)
    ask(server, homes.BUFFERED)
    wait_placed(server, [server])
    server.client.call("PUT", "/v1/buckets/files")
    for name, content in homes.FILES.items():
        put(server, "files", name, content)
    with closing(standalone.LoopbackContainer(server, mesh.folder)) as box:
        standalone.add_remote(server, bucket)
        box.variables |= variables_in(standalone.make_standalone(server, "box", bucket).out)
        box.variables |= mesh.environment
        box.start()
        (app := mesh.folder / "page").mkdir()
        (app / "app.yaml").write_text(APP)
        (app / "index.html").write_text("up")
        standalone.run(server, "deploy", str(app))
        standalone.wait_for_bucket(server, "box")
        standalone.run(server, "nodes", "set", "box", "--traffic-allowance", str(ALLOWANCE_BYTES))
        server.client.post("/v1/services", {"provider": "railway", "name": "uploaded", "upload": True})
        wait_until("the laptop has everything", lambda: "is up to date" in server.run("status").out)
        mesh.stop()
    return laptop


def make(commit: str) -> Path:
    """Write the archive and return its path."""
    full_id = subprocess.run(["git", "rev-parse", commit], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    with (
        tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as temporary,
        cluster(Path(temporary)) as mesh,
        S3Double() as bucket,
    ):
        mesh.environment = unpack(mesh.folder / "program", commit)
        level = homes.level_of_program(mesh.folder / "program")
        homes.give_key(mesh.folder / NAME, NAME)
        home = fill(mesh, bucket).home
        command = [sys.executable, "-c", homes.CLOSE_INDEX + CLOSE_TABLES, str(home)]
        subprocess.run(command, env=os.environ | mesh.environment, check=True)
        LAPTOPS.mkdir(exist_ok=True)
        with tarfile.open(fixture := LAPTOPS / f"level-{level}-{full_id[:10]}.tar.xz", "x:xz") as archive:
            for name in homes.KEPT:
                if (home / name).exists():
                    archive.add(home / name, name)
    return fixture


if __name__ == "__main__":
    print(make(*sys.argv[1:]))
