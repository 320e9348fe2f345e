"""A run that is killed for lack of memory says so, whatever enforces the limit."""

from __future__ import annotations

import json
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from scheduler.runtimes import shim_memory
from scheduler.runtimes.cgroups import NO_CONTROL_GROUPS
from scheduler.runtimes.process import ProcessRuntime, read_record
from scheduler.runtimes.runtime import Launch
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.runtimes.shim_memory import OomKills
from tests.tiers import MISSING_IN_KERNEL
from tests.unit.scheduler_runtime.launching import bare_sandbox, launch_python, soon
from tests.unit.scheduler_runtime.rungs import GROUPS, give, rung

MESSAGE = "killed: out of memory (limit 64Mi); raise resources.memory in app.yaml"
HUNGRY = "import time; held = b'x' * (200 << 20); time.sleep(600)"

needs_cgroups = pytest.mark.skipif(not GROUPS.controls("memory"), reason=MISSING_IN_KERNEL + "the memory controller")


def launch_shell(folder: Path, python: object, script: str, **changes: Any) -> Launch:
    """Make a launch of a shell script in which `hungry` takes more than the limit."""
    command = ("/bin/sh", "-c", f'hungry() {{ {python} -c "{HUNGRY}"; }}; {script}')
    launch = launch_python(folder, "", command=command, group=f"oom-{os.getpid()}", **changes)
    return replace(launch, limits=replace(launch.limits, memory_bytes=64 << 20))


@pytest.mark.parametrize("enforcer", [pytest.param("cgroups", marks=needs_cgroups), "shim"])
@pytest.mark.parametrize("script", ["hungry; exit $?", pytest.param("hungry || exit 1", marks=pytest.mark.nightly)])
async def test_the_exit_and_the_log_name_the_limit(enforcer: str, script: str, home: Path) -> None:
    sandbox = await rung(SandboxLevel.BUBBLEWRAP, home)
    launch = launch_shell(home / "apps" / "web-1", sandbox.interpreter.path, script)
    launch = replace(give(sandbox, launch, "web-1"), command=launch.command)
    runtime = ProcessRuntime(sandbox, groups=GROUPS if enforcer == "cgroups" else NO_CONTROL_GROUPS)
    run = await runtime.start(launch, deadline=soon())
    ended = await run.wait_exit()
    assert (str(ended), ended.out_of_memory, run.facts.oom_kills) == (MESSAGE, True, 1)
    assert f" s {MESSAGE}\n" in launch.log.read_text()


@needs_cgroups
async def test_a_killed_child_is_reported_while_the_run_continues(tmp_path: Path) -> None:
    sandbox = bare_sandbox()
    launch = launch_shell(tmp_path, sandbox.interpreter.path, "hungry; exec sleep 600")
    run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run.wait_exit)
        while not run.facts.oom_kills:
            await run.wait_change(run.facts)
        assert (run.facts.oom_kills, run.facts.oom_message, run.facts.exit) == (1, MESSAGE, None)
        assert f"a child process was {MESSAGE}" in launch.log.read_text()
        assert (await run.stop(0)).reason == "stopped"


@needs_cgroups
@pytest.mark.parametrize(
    ("script", "expected", "kills"), [("hungry; exit 0", "exit status 0", 1), ("exit 137", "exit status 137", 0)]
)
async def test_other_exits_are_not_blamed_on_memory(script: str, expected: str, kills: int, tmp_path: Path) -> None:
    sandbox = bare_sandbox()
    launch = launch_shell(tmp_path, sandbox.interpreter.path, script)
    run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
    assert (str(await run.wait_exit()), run.facts.oom_kills) == (expected, kills)


async def test_a_launch_can_give_other_advice(tmp_path: Path) -> None:
    sandbox = bare_sandbox()
    launch = launch_shell(tmp_path, sandbox.interpreter.path, "hungry", memory_advice="build less")
    run = await ProcessRuntime(sandbox).start(launch, deadline=soon())
    assert str(await run.wait_exit()) == "killed: out of memory (limit 64Mi); build less"


def test_the_version_2_counter_is_read_from_its_value_at_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A plain file stands in for the control group."""
    events = "low 0\nhigh 0\nmax 31\noom 4\noom_kill {}\noom_group_kill 0\n"
    (tmp_path / "memory.events").write_text(events.format(2))
    kills = OomKills([str(tmp_path)])
    assert (kills.finish(), kills.is_recent()) == (0, False)
    (tmp_path / "memory.events").write_text(events.format(5))
    assert (kills.finish(), kills.count, kills.is_recent()) == (3, 3, True)
    monkeypatch.setattr(shim_memory, "FATAL_WITHIN_S", -1.0)
    assert not kills.is_recent()


def test_the_record_of_an_older_shim_gives_the_message_without_the_limit(tmp_path: Path) -> None:
    record = {
        "v": 1, "ok": True, "run": "abcd", "shim_pid": 2, "shim_start": 1, "pid": 3, "start_time": 1, "group": 3,
        "started_ms": 0, "boot_id": "b", "exit": {"code": None, "signal": 9, "at_ms": 1, "reason": "out of memory"},
    }  # fmt: skip
    (tmp_path / "status.json").write_text(json.dumps(record))
    facts = read_record(tmp_path)
    assert facts is not None
    assert (str(facts.exit), facts.oom_kills) == ("killed: out of memory; raise resources.memory in app.yaml", 1)
