"""A stopped service in stored homes and archives that has a volume, a snapshot of it, and a published port."""

from __future__ import annotations

import os
import tarfile
import tempfile
from pathlib import Path

from tests.tools import restic
from tests.tools.backup_homes import run

VOLUMES_LEVEL = 24

APP = "keeper"
MANIFEST = f"""\
name: {APP}
kind: service
command: python -m http.server --bind 127.0.0.1 $PORT
port: 8000
publish: 18000
uses: {{self: {APP}}}
volumes: {{data: {{path: data, size: 10Mi, snapshots: off}}}}
resources: {{cpu: 0.05}}
"""


def with_restic(node):
    """Give a node that has not started yet the tests' restic."""
    node.environment["PATH"] = f"{restic.FOLDER}:{node.environment.get('PATH', os.environ['PATH'])}"


def without_scratch(member):
    """Leave the tools' working files and the records of ended runs out of a stored home."""
    return None if Path(member.name).name in (".jobs", ".runs") else member


def use_volumes(node, folder):
    (app := folder / APP).mkdir()
    (app / "app.yaml").write_text(MANIFEST)
    run(node, "deploy", str(app))
    run(node, "apps", "exec", APP, "-n", "--", "sh", "-c", "echo saved > data/note")
    run(node, "volumes", "snapshot", APP)
    run(node, "apps", "exec", APP, "-n", "--", "sh", "-c", "echo later > data/note")
    run(node, "apps", "stop", APP)


def exported_note(node, *flags):
    with tempfile.TemporaryDirectory() as folder:
        run(node, "volumes", "export", APP, "-o", str(archive := Path(folder, "data.tar")), *flags)
        with tarfile.open(archive) as opened:
            return opened.extractfile("note").read()


def check_volumes(node, *, has_snapshots):
    restic.require_restic()
    settings = {each["key"]: each["value"] for each in node.client.get(f"/v1/apps/{APP}")["settings"]}
    assert [settings[key] for key in ("kind", "port", "publish", "uses")] == [
        "service",
        "8000",
        "18000",
        f"{{self: {APP}}}",
    ]
    assert exported_note(node) == b"later\n"
    if has_snapshots:
        assert exported_note(node, "--snapshot", "1") == b"saved\n"
