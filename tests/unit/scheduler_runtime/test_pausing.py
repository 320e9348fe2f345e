"""The shim pauses all of an app's processes for a snapshot, and lets one replica at a time hold its volumes."""

from __future__ import annotations

import pytest

from mesh.errors import FailedError
from scheduler.runtimes import shim_pause
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.runtimes.shim_memory import descendants
from tests.tiers import sized
from tests.unit.scheduler_runtime.launching import bare_sandbox, hear, launch_python, soon
from tests.unit.scheduler_runtime.rungs import GROUPS, rung
from tests.unit.scheduler_runtime.test_one_off import until
from tests.unit.scheduler_runtime.test_ordinary_programs import app

BUSY = """
import subprocess, threading
def write():
    while True:
        with open("counter", "ab") as file:
            file.write(b".")
        subprocess.run(["true"])
if not os.fork():
    os.setsid()
threading.Thread(target=write).start()
tell(ready=True)
write()
"""


@pytest.mark.parametrize("which", SandboxLevel, ids=lambda which: which.value)
async def test_nothing_is_written_during_a_pause(which, home):
    sandbox = bare_sandbox() if which is SandboxLevel.NONE else await rung(which, home)
    launch = app(sandbox, home, BUSY)
    counter = launch.work / "counter"
    async with hear(launch) as caller:
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
        await caller.hear()
        await until(counter.exists)
        for _ in range(sized(10, full=300)):
            assert await run.pause()
            size = counter.stat().st_size
            assert await run.renew(launch.entitled)
            assert not any(map(shim_pause._is_running, descendants(run.facts.shim_pid)))
            assert counter.stat().st_size == size
            assert await run.resume() == ""
            await until(lambda size=size: counter.stat().st_size > size)
        assert await run.pause()
        assert (await run.stop(600)).reason == "stopped"
    assert await run.resume()
    assert not await run.pause()


def test_a_pause_that_lasts_too_long_ends_with_a_problem(monkeypatch):
    monkeypatch.setattr(shim_pause, "descendants", lambda pid: [])
    monkeypatch.setattr(shim_pause, "PAUSE_S_MAX", 0.0)
    pause = shim_pause.Pause()
    assert pause.begin()
    pause.check()
    assert (pause.wait_s(), "longest pause" in pause.problem) == (None, True)


async def test_a_second_writer_starts_only_after_the_first(tmp_path):
    runtime, code = ProcessRuntime(bare_sandbox()), "import time; time.sleep(600)"
    first, second = (launch_python(tmp_path / name, code, lock=tmp_path / "lock") for name in ("first", "second"))
    run = await runtime.start(first, deadline=soon())
    with pytest.raises(FailedError, match="another replica is still using the volumes"):
        await runtime.start(second, deadline=soon())
    await run.stop(0)
    await (await runtime.start(second, deadline=soon())).stop(0)
