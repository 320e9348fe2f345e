"""The recorder and the live stream on a mock clock. The collector, the transport and the node's state are doubles."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from daemon.documents.metrics import Metrics
from daemon.monitoring.metrics import cluster
from daemon.monitoring.metrics.fields import SECONDS, Values, node_key
from daemon.monitoring.metrics.query import parse_query
from daemon.monitoring.metrics.recorder import Recorder
from mesh.errors import RefusedError

pytestmark = pytest.mark.autojump

START = 1_767_225_603.0


class FakeNode:
    """A recorder with a counter of requests as its source."""

    def __init__(self, folder: Path, skew_s: float = 0.0) -> None:
        self.requests = self.samples = 0
        self.is_hung = False
        self.events: list[str] = []
        self.handlers: dict[str, Any] = {}
        self.recorder = Recorder(
            self, folder, self, lambda _, text: self.events.append(text), lambda: wall_s() + skew_s
        )

    def register(self, method: Any, handler: Any) -> None:
        self.handlers[method.name] = handler

    async def sample(self) -> Values:
        self.samples += 1
        return {node_key(SECONDS): trio.current_time(), ("requests", "web", "", "2xx"): self.requests}

    def prune(self) -> None:
        """The double has no series to forget."""


def wall_s() -> float:
    return START + trio.current_time()


@asynccontextmanager
async def running(nodes: dict[str, FakeNode]) -> AsyncIterator[tuple[Any, trio.Nursery]]:
    @asynccontextmanager
    async def stream(node_id: str, method: Any, request: Any, *, deadline: float) -> AsyncIterator[Any]:
        if nodes[node_id].is_hung:
            await trio.sleep_forever()
        yield nodes[node_id].handlers[method.name](None, request)

    members = {name: SimpleNamespace(node_id=name, name=name, trusted=True) for name in nodes}
    services = SimpleNamespace(
        ledger=SimpleNamespace(state=SimpleNamespace(active_members=lambda: members, assignments={})),
        identity=SimpleNamespace(node_id="n1"),
        peers=SimpleNamespace(stream=stream),
    )
    async with trio.open_nursery() as nursery:
        for node in nodes.values():
            nursery.start_soon(node.recorder.run)
        yield services, nursery
        nursery.cancel_scope.cancel()


@pytest.fixture(autouse=True)
def doubles(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_inline(function: Any, *arguments: Any, **options: Any) -> Any:
        await trio.lowlevel.checkpoint()
        return function(*arguments)  # the mock clock would jump ahead while a thread works

    monkeypatch.setattr(cluster, "time", SimpleNamespace(time=wall_s))
    monkeypatch.setattr(cluster, "_can_respond", lambda services, member: True)
    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)
    monkeypatch.setattr(trio.from_thread, "check_cancelled", lambda: None)


def start_watch(nursery: trio.Nursery, services: Any) -> trio.MemoryReceiveChannel[Metrics]:
    send, receive = trio.open_memory_channel[Metrics](1000)
    nursery.start_soon(cluster.watch, services, parse_query({"name": "requests_per_second"}), send.send)
    return receive


async def test_a_request_shows_in_the_next_live_value(tmp_path: Path) -> None:
    node = FakeNode(tmp_path)
    async with running({"n1": node}) as (services, nursery):
        await trio.sleep(30.2)
        values = start_watch(nursery, services)
        for _ in range(30):
            last = await values.receive()
        assert last["series"][0]["values"] == [0]
        node.requests += 10
        shown = await values.receive()
        assert shown["start_s"] - last["start_s"] == shown["step_s"] == 0.5
        assert shown["series"][0]["values"] == [2]


async def test_watchers_share_samples_and_an_unwatched_node_samples_every_10_s(tmp_path: Path) -> None:
    node = FakeNode(tmp_path)
    async with running({"n1": node}) as (services, _):
        async with trio.open_nursery() as watchers:
            for _ in range(20):
                start_watch(watchers, services)
            await trio.sleep(10.2)
            watchers.cancel_scope.cancel()
        assert node.samples <= 23
        node.samples = 0
        await trio.sleep(100)
        assert node.samples == 10


async def test_a_hung_node_and_nodes_beyond_25_are_silent(tmp_path: Path) -> None:
    nodes = {f"n{number}": FakeNode(tmp_path / str(number)) for number in (1, *range(10, 36))}
    async with running(nodes) as (services, nursery):
        await trio.sleep(2)
        values = start_watch(nursery, services)
        assert (await values.receive())["silent"] == ["n34", "n35"]
        nodes["n10"].is_hung = True
        shown = [await values.receive() for _ in range(10)]
        assert shown[-1]["start_s"] - shown[0]["start_s"] == 4.5
        assert shown[-1]["silent"] == ["n10", "n34", "n35"]


async def test_an_error_of_emit_ends_the_watch_unwrapped(tmp_path: Path) -> None:
    async def refuse(metrics: Metrics) -> None:
        raise RefusedError("revoked")

    async with running({"n1": FakeNode(tmp_path)}) as (services, _):
        with pytest.raises(RefusedError, match="revoked"):
            await cluster.watch(services, parse_query({}), refuse)


async def test_the_history_of_a_node_with_a_wrong_clock_lines_up(tmp_path: Path) -> None:
    nodes = {"n1": FakeNode(tmp_path / "1"), "n2": FakeNode(tmp_path / "2", skew_s=-7200)}
    async with running(nodes) as (services, _):
        for wait_s in (20, 20):
            await trio.sleep(wait_s)
            for node in nodes.values():
                node.requests += 30
        found = await cluster.read_history(
            services, parse_query({"name": "requests_per_second", "by": "node", "since": "1m"})
        )
    assert [each["values"] for each in found["series"]] == [[None, None, 0, 0, 3, 0, 10]] * 2


async def test_a_failing_disk_is_reported_once_and_queries_go_on(tmp_path: Path) -> None:
    folder = tmp_path / "metrics"
    folder.write_text("a file in place of the folder")
    node = FakeNode(folder)
    async with running({"n1": node}) as (services, _):
        await trio.sleep(40)
        found = await cluster.read_history(services, parse_query({"name": "requests_per_second", "since": "20s"}))
        assert (found["silent"], found["series"][0]["values"]) == ([], [None, None, 0])
        folder.unlink()
        await trio.sleep(40)
    assert [text.split()[0] for text in node.events] == ["cannot", "the"]
