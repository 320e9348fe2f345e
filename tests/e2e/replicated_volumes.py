"""Deploys an app with a replicated volume, and finds its members."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import pytest

from daemon.config.home import Home
from scheduler.volumes.filesystem.probe import why_no_mount
from tests.e2e import notes_app, synced_app
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.notes_app import Writer, ask
from tests.tools.restic import require_restic

APP = "notes"
RECOVERY_S = 120.0


def require_mounts() -> None:
    if why := why_no_mount():
        pytest.skip(why)
    require_restic()


def deploy(node: Daemon, folder: Path, more: str = "") -> None:
    notes_app.deploy(node, folder, APP, "replicate: true", more, code=synced_app.SOURCE)


def replication(node: Daemon) -> dict:
    """Return the app's stores, as a node sees them."""
    volumes = node.client.get("/v1/volumes")["volumes"]
    assert volumes and "replication" in volumes[0], f"the volume is not replicated: {volumes}"
    return volumes[0]["replication"]


def wait_for_copies(mesh: Cluster, count: int, seer: Daemon | None = None) -> list[Daemon]:
    """Wait until this many members work and the app could fail over. Return their nodes, the primary's first."""

    def working() -> list[Daemon]:
        found = replication(seer or next(node for node in mesh.nodes if node.pid is not None))
        states = [(each["role"], each["state"]) for each in found["copies"]]
        assert states == [("primary", "serving")] + [("standby", "streaming")] * (count - 1), found
        assert found["can_fail_over"] or count < 3, found
        by_name = {node.name: node for node in mesh.nodes}
        return [by_name[each["node"]] for each in found["copies"]]

    return wait_until(f"{count} working copies", working, RECOVERY_S)


def check(writer: Writer, node: Daemon) -> None:
    """Check that the app has every acknowledged note, and no damaged database."""
    acknowledged = set(writer.acknowledged.copy())
    lost = acknowledged - set(ask(node, APP, "/notes", timeout=60))
    assert not lost, f"{len(lost)} of {len(acknowledged)} acknowledged notes were lost: {sorted(lost)[:10]}"
    assert ask(node, APP, "/damage", timeout=60) == []


def longest_pause_s(writer: Writer, since: float) -> float:
    """Return the longest time after `since` in which no note was acknowledged."""
    times = [since, *sorted(at for at in writer.acknowledged.copy().values() if at > since), time.monotonic()]
    return max(later - earlier for earlier, later in pairwise(times))


@contextmanager
def logs_on_failure(mesh: Cluster) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        for home in (Home(node.home) for node in mesh.nodes):
            for path in (home.daemon_log, *home.volumes.glob("*/stores/*/output.log")):
                if os.access(path, os.R_OK):
                    error.add_note(f"{path} ends:\n{path.read_text(errors='replace')[-6000:]}")
        raise
