"""Replicas of `kind: worker`, and the host that a web replica is checked with, on a real runner."""

from __future__ import annotations

from pathlib import Path

import pytest

from scheduler.agent import run_monitor
from scheduler.runtimes.logs import RUN_STARTED, log_path
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources


def placed(manifest: str, program: str) -> tuple[LocalLedger, Sources]:
    ledger, sources = LocalLedger(), Sources()
    sources.bundles["one"] = {"app.py": program}
    ledger.assign("web", ledger.deploy(manifest, "one"))
    return ledger, sources


async def test_a_worker_is_healthy_without_a_port_and_outlives_its_daemon(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_monitor, "WORKER_HEALTHY_AFTER_S", 0.2)
    ledger, sources = placed("name: web\nkind: worker\ncommand: sleep 60\n", "")
    async with Node(tmp_path, ledger, sources).running() as node:
        report = await node.until_healthy("web-1")
        assert (report.port, node.runner.local_port("web-1", report.assignment_index)) == (0, None)
    async with Node(tmp_path, ledger, sources).running() as node:
        await node.until_healthy("web-1", restarts=0)
        ledger.unassign("web-1")
        await node.until_gone()
    assert log_path(tmp_path / "logs", "web", "web-1").read_text().count(RUN_STARTED) == 1


async def test_a_worker_that_keeps_finishing_cannot_start(tmp_path: Path) -> None:
    ledger, sources = placed("name: web\nkind: worker\ncommand: echo\nrestart: {backoff: 100ms..1s}\n", "")
    async with Node(tmp_path, ledger, sources).running() as node:
        (report,) = await node.until(lambda reports: any("cannot start" in each.detail for each in reports))
        assert report.restarts == 3
        assert "a worker must keep running" in report.detail
        ledger.unassign("web-1")
        await node.until_gone()


async def test_a_health_check_uses_the_first_domain(tmp_path: Path) -> None:
    program = SERVER.replace('os.path.exists("sick")', 'self.headers["Host"] != "shop.example.com"')
    ledger, sources = placed(f"{MANIFEST}domains: [shop.example.com, www.example.com]\n", program)
    async with Node(tmp_path, ledger, sources).running() as node:
        await node.until_healthy("web-1", restarts=0)
        ledger.unassign("web-1")
        await node.until_gone()
