"""Sessions that offload every eligible statement to a worker in the test's own process, which starts quickly.

As a plugin, it applies to any test of sessions: `pytest -p tests.unit.query.in_process_worker [--to-and-fro] …`.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence
from typing import Any

import pytest
import trio

from query.access import Access
from query.channel.messages import Begin
from query.execution.fast_path.fast_transaction import FastPathTransaction
from query.execution.planning.plans import LONG_PLANS
from query.pgwire.limits import WireLimits
from query.session.dispatch import offload
from query.session.sessions import Sessions
from query.worker.client import Worker
from query.worker.messages import WorkerChannel
from query.worker.server import WorkerServer
from tests.unit.query.offloading_process import NoTurns, not_at_once

AS_IT_IS = Sessions.__init__
BEGIN = Begin(path="", key=b"", password="", salt=b"", pem="", limits=WireLimits(), memory_bytes_max=0, idle_s=0)


class Tasks:
    """In place of `ForkServer`. Its worker has the store itself, and asks nobody for it."""

    def __init__(self, access: Access) -> None:
        self._access = access

    def begin(self, descriptors: Sequence[int]) -> None:
        trio.lowlevel.spawn_system_task(self._work, socket.socket(fileno=os.dup(descriptors[1])))

    async def _work(self, end: socket.socket) -> None:
        line, sessions = WorkerChannel(end), Sessions.__new__(Sessions)
        AS_IT_IS(sessions, self._access, long_plans=LONG_PLANS)
        with end:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(line.run)
                await WorkerServer(line, sessions).run()
                nursery.cancel_scope.cancel()


def hand_over_all(monkeypatch: pytest.MonkeyPatch, *, to_and_fro: bool) -> None:
    """For sessions that are made from now on; `to_and_fro`: a transaction's rows come back between its statements."""

    def begin(sessions: Sessions, access: Any, **options: Any) -> None:
        forks: Any = Tasks(access)
        worker = Worker(forks, BEGIN, access)
        AS_IT_IS(sessions, access, worker, **options)
        sessions.turns = NoTurns()
        trio.lowlevel.spawn_system_task(worker.run)

    monkeypatch.setattr(Sessions, "__init__", begin)
    monkeypatch.setattr(FastPathTransaction, "own_few", not_at_once)
    monkeypatch.setattr(FastPathTransaction, "change_now", not_at_once)
    if not to_and_fro:
        monkeypatch.setattr(offload, "FETCHED_ROWS", -1)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--to-and-fro", action="store_true")


@pytest.fixture(autouse=True)
def _all_handed_over(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    hand_over_all(monkeypatch, to_and_fro=request.config.getoption("--to-and-fro"))
