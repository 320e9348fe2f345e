"""Every process of a replica gets the stop signal and the grace period, after its open requests have finished."""

from __future__ import annotations

import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from scheduler.agent.replica import Replica
from scheduler.agent.runner import folders_under
from scheduler.manifest.manifest import Manifest, Stop
from scheduler.runtimes.messages import ReplicaRecord
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import RENEW_EVERY_S, RunFacts
from scheduler.runtimes.sandbox import SandboxLevel
from tests.unit.scheduler_runtime.launching import bare_sandbox, hear, launch_python, soon
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources, get
from tests.unit.scheduler_runtime.rungs import GROUPS, rung
from tests.unit.scheduler_runtime.test_machines import planned
from tests.unit.scheduler_runtime.test_one_off import until
from tests.unit.scheduler_runtime.test_ordinary_programs import app, log_of

pytestmark = pytest.mark.slow

TWO_JOBS = """
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
parent = os.getppid()
if is_child := not os.fork():
    parent = os.getppid()
    os.setsid()
tell(ready=True)
signal.sigwait([signal.SIGUSR1])
while os.getppid() == parent:
    time.sleep(0.01)
time.sleep(0.2)
print("saved", is_child, signal.sigpending())
"""
"""Each process finishes only after its parent has exited. The second one has left the process group."""

STUBBORN = "signal.signal(signal.SIGTERM, signal.SIG_IGN)\ntell(ready=True)\ntime.sleep(600)"
SHELL = ("/bin/sh", "-c", 'true && "$@" && echo next', "sh")
SLOW_TO_STOP = "import signal\nsignal.signal(signal.SIGINT, lambda *_: open('signalled', 'w').close())\n" + SERVER

every_level = pytest.mark.parametrize("which", SandboxLevel, ids=lambda which: which.value)


@every_level
async def test_every_process_finishes_after_the_shell_has_died(which: SandboxLevel, home: Path) -> None:
    sandbox = bare_sandbox() if which is SandboxLevel.NONE else await rung(which, home)
    launch = app(sandbox, home, TWO_JOBS, stop=Stop("SIGUSR1"))
    launch = replace(launch, command=(*SHELL, *launch.command))
    async with hear(launch) as caller:
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
        assert await caller.hear() == await caller.hear()
        ended = await run.stop(600)
    assert log_of(launch)[-3:-1] == ["saved False set()", "saved True set()"]
    assert (ended.reason, ended.status) == ("stopped", 128 + signal.SIGUSR1)


@pytest.mark.parametrize("which", [SandboxLevel.BUBBLEWRAP, SandboxLevel.NONE], ids=lambda which: which.value)
async def test_a_process_that_outlasts_the_grace_period_is_killed(which: SandboxLevel, home: Path) -> None:
    sandbox = bare_sandbox() if which is SandboxLevel.NONE else await rung(which, home)
    launch = app(sandbox, home, STUBBORN)
    launch = replace(launch, command=(*SHELL, *launch.command))
    async with hear(launch) as caller:
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
        await caller.hear()
        assert (await run.stop(0.2)).reason == "stopped"
        await caller.wait_dead()
    assert "killing the processes that did not exit in time after SIGTERM" in log_of(launch)


def test_the_cut_off_report_of_a_stopped_sandbox_is_a_value_error_without_the_json_package() -> None:
    script = "import sys; from scheduler.runtimes.shim_wire import decode; decode(sys.argv[1])"
    command = [sys.executable, "-S", "-c", script, '{"child-pid": 7']
    done = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, timeout=60)
    assert done.stderr.splitlines()[-1].startswith(("ValueError", "json.decoder.JSONDecodeError"))


@pytest.mark.nightly
async def test_a_stop_while_the_sandbox_is_being_built_is_not_lost(home: Path) -> None:
    sandbox = await rung(SandboxLevel.BUBBLEWRAP, home)
    for delay_ms in range(0, 150, 3):
        launch = app(sandbox, home, "time.sleep(600)")
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
        await trio.sleep(delay_ms / 1000)
        assert (await run.stop(600)).reason == "stopped"


@pytest.mark.nightly
async def test_a_grace_period_does_not_outlast_the_lease(tmp_path: Path) -> None:
    launch = launch_python(tmp_path, STUBBORN, spoken=True, exclusive=True, renewal_limit_s=3.0)
    async with hear(launch) as caller:
        run = await ProcessRuntime(bare_sandbox()).start(launch, deadline=soon())
        await run.renew(boottime())
        await caller.hear()
        assert (await run.stop(600)).signal == signal.SIGKILL


def deploy(ledger: LocalLedger, lines: str = "stop: {signal: INT, grace: 10m}") -> Sources:
    sources = Sources()
    sources.bundles["source"] = {"app.py": SLOW_TO_STOP}
    ledger.assign("web", ledger.deploy(MANIFEST + lines, "source"))
    return sources


async def test_a_grace_period_neither_delays_a_daemon_restart_nor_ends_with_it(tmp_path: Path) -> None:
    ledger = LocalLedger()
    sources = deploy(ledger)
    async with Node(tmp_path, ledger, sources).running() as node:
        port = (await node.until_healthy("web-1")).port
        ledger.unassign("web-1")
        await until((tmp_path / "apps/web-1/work/signalled").exists)
    async with Node(tmp_path, ledger, sources).running() as node:
        await until(lambda: all(replica.run_facts for replica in node.runner.replicas()))
        assert (await get(port, "/")).isdigit()
        await get(port, "/crash")
        await node.until_gone()


async def test_an_app_that_is_removed_and_deployed_again_does_not_wait_out_the_grace_period(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("scheduler.agent.replica.STOP_GRACE_S", 0.1)
    ledger = LocalLedger()
    async with Node(tmp_path, ledger, deploy(ledger)).running() as node:
        old = await node.until_healthy("web-1")
        ledger.remove("web")
        ledger.unassign("web-1")
        deploy(ledger, "")
        await node.until(lambda reports: any(each.assignment_index > old.assignment_index for each in reports))
        await node.until_healthy("web-1")
        await node.runner.stop_all(deadline=soon())


class TimedRun:
    """A double of an adopted run, which records when it is renewed and stopped."""

    def __init__(self) -> None:
        self.facts = RunFacts("run", 0, 0, 0, 0, 0, 0, "", None)
        self.renewed_at = self.stopped_at = 0.0

    async def adopt(self, *arguments: object, **options: float) -> TimedRun:
        await trio.lowlevel.checkpoint()
        return self

    async def renew(self, entitled: float) -> bool:
        self.renewed_at = trio.current_time()
        return True

    async def stop(self, grace_s: float) -> None:
        self.stopped_at = trio.current_time()


@pytest.mark.autojump
@pytest.mark.parametrize(("request_s", "stop_s"), [(0, 0), (45, 45), (500, 90)])
async def test_open_requests_delay_the_signal_up_to_the_limit(tmp_path: Path, request_s: float, stop_s: float) -> None:
    async def wait_idle(replica_id: str) -> None:
        await trio.sleep(request_s)

    run, plan = TimedRun(), planned(Manifest("web", "serve"))
    around = Mock(folders=folders_under(tmp_path), runtime=AsyncMock(), wait_idle=wait_idle, kept=AsyncMock)
    around.runtime.adopt, around.volumes = run.adopt, None
    replica = Replica(plan, around, record=ReplicaRecord(plan, "run", 8000, 0), on_change=lambda: None)
    replica.retire("replaced", leave_s=0, drain_s=90)
    await replica.run()
    assert run.stopped_at == stop_s
    assert run.renewed_at > stop_s - 2 * RENEW_EVERY_S
