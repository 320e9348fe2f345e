"""A run's standard streams on every sandbox level."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.runtimes.sandbox_probe import LADDER
from scheduler.runtimes.streams import CommandStreams
from tests.unit.scheduler_runtime.launching import launch_python, soon
from tests.unit.scheduler_runtime.rungs import GROUPS, give, rung

ON_TERMINAL = """
import os, sys, time
with open("/dev/tty", "w") as tty:
    try:
        print(os.tcgetpgrp(0) == os.getpid(), *os.get_terminal_size(), os.environ["TERM"], file=tty, flush=True)
        time.sleep(600)
    except KeyboardInterrupt:
        sys.exit(5)
"""


@pytest.mark.parametrize("which", LADDER, ids=lambda which: which.value)
async def test_a_command_controls_its_terminal_and_gets_ctrl_c(which: SandboxLevel, home: Path) -> None:
    sandbox = await rung(which, home)
    launch = give(sandbox, launch_python(home / "apps" / "web-1", ON_TERMINAL), "web-1")
    with closing(CommandStreams("vt220")) as streams:
        streams.resize(30, 100)
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(replace(launch, stdio=streams.stdio), deadline=soon())
        streams.release_child_ends()
        shown = b""
        while b"\n" not in shown and (piece := await streams.read(streams.outputs[0], 4096)):
            shown += piece
        assert shown == b"True 100 30 vt220\r\n"
        await streams.write(b"\x03")
        assert (await run.wait_exit()).code == 5


@pytest.mark.nightly_except("bubblewrap")
@pytest.mark.parametrize("which", LADDER, ids=lambda which: which.value)
async def test_a_replica_can_log_to_dev_stdout(which: SandboxLevel, home: Path) -> None:
    sandbox = await rung(which, home)
    launch = give(sandbox, launch_python(home / "apps" / "web-1", "open('/dev/stdout', 'w').write('hello')"), "web-1")
    run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
    await run.wait_exit()
    assert " o hello\n" in launch.log.read_text()
