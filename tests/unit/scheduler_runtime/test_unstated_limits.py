"""On a trusted node, a process app has no limit on its memory or disk that its owner did not state."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from gossip.record import ReplicaHealth
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources

pytestmark = pytest.mark.slow

LARGE = """
kept = b"x" * (200 << 20)
with open("sparse", "wb") as file:
    file.truncate(600 << 20)
"""


@pytest.mark.parametrize(
    ("resources", "is_stopped"), [("{}", False), ("{memory: 128Mi}", True), ("{disk: 512Mi}", True)]
)
async def test_only_a_stated_limit_stops_a_large_app(tmp_path: Path, resources: str, is_stopped: bool) -> None:
    ledger, sources = LocalLedger(), Sources()
    sources.bundles["source"] = {"app.py": LARGE + SERVER}
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.assign("web", ledger.deploy(f"{MANIFEST}resources: {resources}\n", "source"))
        wanted = ReplicaHealth.BACKING_OFF if is_stopped else ReplicaHealth.HEALTHY
        await node.until(lambda reports: bool(reports) and reports[0].health is wanted)
        if not is_stopped:
            assert node.runner.replicas()[0].run_facts.is_unlimited
        await node.runner.stop_all(deadline=trio.current_time() + 30)
