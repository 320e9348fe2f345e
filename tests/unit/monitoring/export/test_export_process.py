"""The exporter with a real child process that is stopped, killed or cannot start. The node is a double."""

from __future__ import annotations

import os
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.lowlevel
import trio.testing

from daemon.base.changes import ChangeSignal
from daemon.base.clock import wall_ms
from daemon.base.tasks import BackgroundTasks
from daemon.config.home import Home
from daemon.local.events import EventLog
from daemon.monitoring.export import accounts, process
from daemon.monitoring.export.destinations import Destination
from daemon.monitoring.export.exporter import Exporter
from daemon.monitoring.export.items import Notice, Span
from daemon.monitoring.export.management import destination_of
from daemon.monitoring.export.messages import RECORD
from daemon.monitoring.export.store import DestinationStore
from tests.e2e.exporting import export_process
from tests.e2e.http_double import Response
from tests.e2e.otlp import OtlpDouble
from tests.e2e.receivers import Reply, webhook_double

pytestmark = pytest.mark.slow


@asynccontextmanager
async def exporting(
    destination: Destination, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[Exporter, EventLog]]:
    monkeypatch.setattr(DestinationStore, "read", lambda _: {destination.name: destination})
    services: Any = SimpleNamespace(
        ledger=SimpleNamespace(state=SimpleNamespace(secrets={RECORD: object()}, members={}, mesh=None)),
        keys=None,
        identity=SimpleNamespace(node_id="id"),
        config=SimpleNamespace(name="n1"),
        home=Home(folder),
        change_signal=ChangeSignal(),
        events=EventLog(wall_ms),
        tasks=BackgroundTasks(lambda kind, text: pytest.fail(text)),
    )
    with trio.fail_after(120):
        async with trio.open_nursery() as nursery:
            await nursery.start(services.tasks.run)
            exporter = Exporter(services, SimpleNamespace(), None)
            exporter.refresh()
            yield exporter, services.events
            nursery.cancel_scope.cancel()


async def until(reached: Callable[[], object]) -> None:
    while not reached():  # noqa: ASYNC110 (the state belongs to another process or thread)
        await trio.sleep(0.02)


def stop_the_process() -> int:
    child = export_process(os.getpid())
    assert child
    os.kill(child, signal.SIGSTOP)
    return child


def spans(count: int) -> list[Span]:
    return [Span(os.urandom(16), os.urandom(8), b"", "GET", "server", 1, 2, (), (), False) for _ in range(count)]


def for_traces(collector: OtlpDouble) -> Destination:
    return destination_of({"kind": "otlp", "url": collector.url, "signals": ["traces"]})


def test_a_full_pipe_and_a_killed_process_lose_only_what_is_counted(tmp_path, monkeypatch) -> None:
    async def scenario(collector: OtlpDouble) -> None:
        async with exporting(for_traces(collector), tmp_path, monkeypatch) as (exporter, events):
            (account,) = exporter.accounts.values()
            exporter.add_spans(spans(600))
            await until(lambda: account.sent == 600)
            child = stop_the_process()
            while not account.dropped:
                exporter.add_spans(spans(1000))
                await trio.lowlevel.checkpoint()
            waiting, refused = account.queued, account.dropped["pipe-full"]
            assert waiting and refused
            os.kill(child, signal.SIGKILL)
            await until(lambda: not account.queued)
            assert account.dropped == {"pipe-full": refused, "process-ended": waiting}
            assert [event.text for event in events.kept()] == ["the export process failed: it was killed by signal 9"]
            exporter.add_spans(spans(512))  # while no process runs
            await until(lambda: not account.queued)
            assert account.sent == len(collector.spans) == 1112 and not account.is_failing

    with OtlpDouble() as collector:
        trio.run(scenario, collector)
    assert not export_process(os.getpid())


def test_a_process_that_cannot_start_is_retried_with_backoff_and_gets_a_warning(tmp_path, monkeypatch) -> None:
    async def scenario() -> None:
        destination = destination_of({"kind": "otlp", "url": "http://127.0.0.1:1", "signals": ["traces"]})
        async with exporting(destination, tmp_path, monkeypatch) as (exporter, events):
            for _ in range(100):
                exporter.add_spans(spans(1))
                await trio.sleep(1)
            assert len(events.kept()) == 8  # after 0, 0.5, 1.5, 3.5, 7.5, 15.5, 31.5 and 63.5 s
            (warning,) = exporter.warnings()
            assert "traces to otlp has been failing for 1 min: the export process failed: it cannot be" in warning

    async def refuse(*_: object, **__: object) -> None:
        raise OSError(12, "Cannot allocate memory")

    monkeypatch.setattr(trio.lowlevel, "open_process", refuse)
    trio.run(scenario, clock=trio.testing.MockClock(autojump_threshold=0))


@pytest.mark.nightly
def test_a_process_that_stops_reading_is_replaced(tmp_path, monkeypatch) -> None:
    async def scenario(collector: OtlpDouble) -> None:
        async with exporting(for_traces(collector), tmp_path, monkeypatch) as (exporter, events):
            (account,) = exporter.accounts.values()
            exporter.add_spans(spans(1))
            await until(lambda: account.sent)
            child = stop_the_process()
            monkeypatch.setattr(process, "STALLED_S", 0.2)
            exporter.add_spans(spans(5000))
            await until(lambda: export_process(os.getpid()) not in (0, child))
            assert account.dropped == {"process-ended": 5000} and "did not respond" in events.kept()[0].text

    with OtlpDouble() as collector:
        trio.run(scenario, collector)


@pytest.mark.nightly
@pytest.mark.parametrize("is_down", [False, True])
def test_the_queue_is_flushed_at_shutdown(tmp_path, monkeypatch, is_down: bool) -> None:
    async def scenario(collector: OtlpDouble) -> accounts.Account:
        async with exporting(for_traces(collector), tmp_path, monkeypatch) as (exporter, _):
            (account,) = exporter.accounts.values()
            collector.outage = Response(429, headers={"Retry-After": "300"})
            exporter.add_spans(spans(3))
            await until(lambda: account.retries)
            collector.outage = Response(503) if is_down else None
            exporter.add_spans(spans(2))
        return account

    with OtlpDouble() as collector:
        account = trio.run(scenario, collector)
    assert (account.sent, account.dropped["process-ended"], account.queued) == ((0, 5, 0) if is_down else (5, 0, 0))
    assert len(collector.spans) == account.sent and not export_process(os.getpid())


def test_the_process_for_alerts_runs_only_on_demand(tmp_path, monkeypatch) -> None:
    notices = [Notice(f"id{n}", "node-down", f"n{n}", "critical", "down", "", "mesh", 1, 0) for n in range(3)]

    async def scenario(hook: Any) -> None:
        destination = destination_of({"kind": "webhook", "url": hook.url})
        async with exporting(destination, tmp_path, monkeypatch) as (exporter, events):
            await trio.testing.wait_all_tasks_blocked()
            assert not export_process(os.getpid())
            hook.script(Reply(200), Reply(429, retry_after="7"))
            delivery = await exporter.notify("webhook", notices)
            assert (delivery.retry, delivery.retry_after_s) == ((1, 2), 7)
            await until(lambda: not export_process(os.getpid()))
            assert not (await exporter.notify("webhook", notices[1:])).retry
            assert (await exporter.notify("removed", notices)).rejected == 3
            (account,) = exporter.accounts.values()
            assert (account.produced, account.sent, len(hook.alerts()), events.kept()) == (3, 3, 3, ())

    monkeypatch.setattr(process, "IDLE_S", 0.05)
    with webhook_double() as hook:
        trio.run(scenario, hook)
