"""When the node adds a volume for the files that an app has written, and when it must not."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.scribe_app import SOURCE, Scribe
from tests.tools.restic import require_restic

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(600)]

ENTRY = """\
title: Scribe
description: Stores files.
version: "{version}"
homepage: https://example.test
license: MIT
"""

WRITES_AT_ITS_STOP = """
import signal
signal.signal(signal.SIGTERM, lambda *_: (act("put", "pictures/last.png", run), os._exit(0)))
"""


@pytest.fixture(scope="module")
def node():
    require_restic()
    with scratch() as folder, cluster(folder) as made:
        yield made.start(2)[0]


def test_a_move_takes_along_the_data_that_no_look_has_found_yet(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "mover")
    app.deploy("volumes: {data: data}")
    app.ask("put", "pictures/cat.png", "cat")
    (replica,) = node.client.get("/v1/apps/mover")["placed"]
    said = app.must("volumes", "move", "mover", "n2" if replica["node"] == "n1" else "n1")
    assert "mover has written data in pictures/" in said
    assert app.ask("get", "pictures/cat.png") == "cat"


def test_a_move_is_abandoned_for_data_that_comes_after_its_look(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "late-mover")
    app.deploy("volumes: {data: {path: data, replicate: false}}", {"scribe.py": WRITES_AT_ITS_STOP + SOURCE})
    run, (replica,) = app.ask("run"), node.client.get("/v1/apps/late-mover")["placed"]
    move = ("volumes", "move", "late-mover", "n2" if replica["node"] == "n1" else "n1")
    done = app.command(*move)
    assert done.status != 0
    assert "during the move, late-mover has written data in pictures/" in done.err
    assert app.ask("get", "pictures/last.png") == run
    run = app.ask("run")
    app.must(*move)
    assert app.ask("get", "pictures/last.png") == run


def test_a_removal_keeps_data_that_comes_after_its_look(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "late-leaver")
    app.deploy("volumes: {data: data}", {"scribe.py": WRITES_AT_ITS_STOP + SOURCE})
    run = app.ask("run")
    app.must("apps", "remove", "late-leaver")
    app.must("deploy", app.folder)
    assert app.ask("get", "pictures/last.png") == run


def test_a_catalog_app_gets_no_volume_and_its_other_files_are_set_aside(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "listed")
    app.edit("volumes: {data: data}", {"entry.yaml": ENTRY.format(version="1")})
    app.must("catalog", "install", "--from", app.folder, "--name", "listed")
    app.ask("put", "accounts.conf", "secret")
    app.must("apps", "restart", "listed")
    app.ask("put", "accounts.conf", "secret")
    app.edit("volumes: {data: data}", {"entry.yaml": ENTRY.format(version="2")})
    app.must("catalog", "update", "listed", "--from", app.folder)
    wait_until("the file is set aside", lambda: "listed/replica-" in app.must("volumes", "list"))
    assert app.volumes() == {"data": "data"}
