"""Failure detection at the default timing, while other processes use all CPUs."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from bench.meshes import mesh, scratch
from tests.e2e.cluster import Daemon, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.default_timing]

SPIN = "import time\nuntil = time.monotonic() + 3\nwhile time.monotonic() < until: pass"


def reported_down(node: Daemon) -> set[str]:
    texts = [event["text"] for event in node.client.lines("GET", "/v1/events")]
    return {text.split()[0] for text in texts if " is down" in text}


def test_only_a_killed_node_is_reported_down() -> None:
    with scratch() as folder, mesh(folder, 4) as made:
        *others, victim = made.nodes
        for spinner in [subprocess.Popen([sys.executable, "-c", SPIN]) for _ in range(os.cpu_count() or 1)]:
            spinner.wait()
        victim.kill_daemon()
        wait_until("all report the killed node", lambda: all(victim.name in reported_down(node) for node in others))
        assert [reported_down(node) for node in others] == [{victim.name}] * len(others)
