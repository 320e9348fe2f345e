"""The supervision of optional background tasks."""

import subprocess
import sys
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
import trio

from daemon.base.tasks import REPEAT_S, RESTART_MAX_S, STABLE_S, BackgroundTasks, warnings_of
from mesh.errors import DamagedError, FencedError
from mesh.faults import Isolation
from mesh.rpc.failures import leaves_of

pytestmark = pytest.mark.autojump


@asynccontextmanager
async def running(events):
    tasks = BackgroundTasks(lambda kind, text: events.append((kind, text)))
    async with trio.open_nursery() as nursery:
        await nursery.start(tasks.run)
        yield tasks
        nursery.cancel_scope.cancel()


async def fail(error):
    async with trio.open_nursery():
        raise error


async def test_a_failing_task_is_reported_and_restarted_with_backoff(caplog):
    events, starts, recovered, secret = [], [], trio.Event(), "hunter2"

    async def work():
        starts.append(trio.current_time())
        if len(starts) <= 11:
            await fail(KeyError(secret))
        recovered.set()

    async with running(events) as tasks:
        tasks.start("metrics", work)
        await recovered.wait()
        [warning] = tasks.warnings()
        await trio.sleep(STABLE_S)
        assert tasks.warnings() == []
    assert [after - before for before, after in pairwise(starts)] == [*(2**n for n in range(9)), *[RESTART_MAX_S] * 2]
    assert "'metrics' failed with KeyError at test_background_tasks.py:" in warning
    assert [kind for kind, _ in events] == ["task.failed"] * 11
    assert "raise error" in caplog.text
    assert secret not in f"{caplog.text} {events} {warning}"


async def test_work_that_must_not_repeat_and_cancelled_work_are_not_restarted():
    events = []
    async with running(events) as tasks:
        tasks.start("once", lambda: fail(ValueError()), restarts=False)
        tasks.start("cancelled", lambda: fail(ValueError())).cancel()
        await trio.sleep(60)
        assert len(tasks.warnings()) == len(events) == 2


@pytest.mark.parametrize("error", [FencedError("removed"), DamagedError("corrupt")])
async def test_fencing_and_damage_stop_the_node(error):
    with pytest.raises(ExceptionGroup) as raised:
        async with running([]) as tasks:
            tasks.start("metrics", lambda: fail(ExceptionGroup("both", [ValueError(), error])))
            await trio.sleep(60)
    assert leaves_of(raised.value) == [error]


async def test_isolated_work_that_keeps_failing_is_reported_once_a_minute_without_its_message(caplog):
    events, secret = [], "hunter2"
    async with running(events) as tasks:
        for _ in range(int(REPEAT_S) + 2):
            with Isolation("a replica of web") as isolation:
                await fail(KeyError(secret))
            await trio.sleep(1)
        [warning] = tasks.warnings()
    assert warning.startswith(f"a replica of web failed with {isolation.failure};")
    assert len(events) == caplog.text.count("Traceback of a replica of web") == 2
    assert secret not in f"{caplog.text} {events} {warning}"


@pytest.mark.parametrize("error", [FencedError("removed"), DamagedError("corrupt")])
async def test_fencing_and_damage_pass_through_isolation(error):
    async with running(events := []):
        with pytest.raises(type(error)), Isolation("a build"):
            raise error
        with pytest.raises(ExceptionGroup) as raised, Isolation("a build"):
            await fail(ExceptionGroup("both", [ValueError(), error]))
    assert (leaves_of(raised.value), len(events)) == ([error], 1)


async def test_isolation_does_not_absorb_a_cancellation_that_comes_with_a_failure():
    async with running(events := []):
        with trio.move_on_after(1) as scope, Isolation("a build"):
            try:
                await trio.sleep_forever()
            except trio.Cancelled as cancelled:
                raise BaseExceptionGroup("both", [cancelled, ValueError()]) from None
    assert (scope.cancelled_caught, len(events)) == (True, 1)


async def test_an_exception_that_nobody_would_report_is_not_suppressed():
    with pytest.raises(KeyError), Isolation("a build"):
        raise KeyError


def test_a_feature_that_cannot_list_its_warnings_becomes_a_warning():
    [warning] = warnings_of("backups", lambda: {}["record"])
    assert warning.startswith("cannot check the state of backups: KeyError at ")


CRASH = """
import os, runpy, daemon.config.config
def load_config(*arguments):
    raise ExceptionGroup("tasks", [KeyError(os.environ["KEY"])])
daemon.config.config.load_config = load_config
runpy.run_module("daemon", run_name="__main__")
"""


@pytest.mark.integration
def test_a_crash_of_the_daemon_logs_no_message(monkeypatch):
    monkeypatch.setenv("KEY", "taxes/2026.pdf")
    done = subprocess.run([sys.executable, "-c", CRASH], capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (1, "Traceback (most recent call last):\nKeyError\n")
