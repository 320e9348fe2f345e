"""A node's one-off runs, with real processes: results, time limits and daemon restarts."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from consensus.ledger.features.runs import PlaceRun, RunRecord, RunState, for_runs
from scheduler.agent.one_off import LOST
from scheduler.runtimes.logs import log_path, read_tail
from scheduler.runtimes.process import ProcessRuntime, read_record
from tests.unit.scheduler_runtime.launching import bare_sandbox
from tests.unit.scheduler_runtime.node import LocalLedger, Node, Sources

WAITS = "echo begun; while ! test -e go; do sleep 0.05; done; exit 7"


async def until(condition: Callable[[], object]) -> None:
    """Poll, because the condition is about files that another process writes."""
    while not condition():  # noqa: ASYNC110
        await trio.sleep(0.02)


class Setting:
    """One node with one placed run of a cron job."""

    def __init__(self, home: Path, command: str, timeout: str = "10m", bundle: str = "source", lines: str = "") -> None:
        self.home, self.ledger, self.sources = home, LocalLedger(), Sources()
        self.sources.bundles["source"] = {"note.txt": "from the source"}
        job = f"{{name: job, schedule: '* * * * *', command: '{command}', timeout: {timeout}}}"
        self.ledger.deploy(f"name: web\ncommand: serve\nsecrets: [KEY]\ncron: [{job}]\n{lines}", bundle)
        created_ms = self.ledger.state.releases["web", 1].created_ms
        self.run_id = self.ledger.say(
            for_runs(PlaceRun("web", 1, created_ms, self.ledger.me.node_id, "job", created_ms))
        )
        self.folder = home / "apps" / ".runs" / self.run_id.rpartition(".")[2]

    def node(self) -> Node:
        return Node(self.home, self.ledger, self.sources, KEY="secret")

    def output(self) -> list[str]:
        records, _ = read_tail(log_path(self.home / "logs", "web", self.run_id), 100, 1 << 20)
        return [record.text for record in records if record.stream == "stdout"]

    async def until_begun(self) -> None:
        await until(self.output)

    async def result(self) -> RunRecord:
        await until(lambda: not self.ledger.state.runs.of("web").active("job") and not self.folder.exists())
        return self.ledger.state.runs.of("web").runs[-1]


async def test_a_run_has_the_source_and_the_secrets_of_its_release(tmp_path: Path) -> None:
    setting = Setting(tmp_path, "echo $(cat note.txt) $KEY $FREECLOUD_REPLICA")
    async with setting.node().running():
        result = await setting.result()
    assert (result.state, result.exit_code) == (RunState.SUCCEEDED, 0)
    assert setting.output() == ["from the source secret web.job.1"]


@pytest.mark.parametrize(
    ("command", "timeout", "bundle", "detail"),
    [
        ("no-such-program", "10m", "source", "exited with status 127: command not found: no-such-program"),
        ('trap "exit 0" TERM; sleep 100 & wait', "1s", "source", "timed out after 1 s"),
        ("true", "10m", "missing", "could not start: nobody has the bundle missing"),
    ],
)
async def test_a_failed_run_names_its_cause(
    tmp_path: Path, command: str, timeout: str, bundle: str, detail: str
) -> None:
    setting = Setting(tmp_path, command, timeout, bundle)
    async with setting.node().running():
        result = await setting.result()
    assert result.state is RunState.FAILED
    assert result.detail.startswith(detail)


@pytest.mark.parametrize("meanwhile", ["runs on", "ends", "is lost"])
async def test_a_restarted_daemon_reports_the_run_and_never_repeats_it(tmp_path: Path, meanwhile: str) -> None:
    setting = Setting(tmp_path, WAITS)
    async with setting.node().running():
        await setting.until_begun()
    if meanwhile == "ends":
        (setting.folder / "work" / "go").touch()
        await until(lambda: (facts := read_record(setting.folder / "run")) and facts.exit)
    elif meanwhile == "is lost":
        await ProcessRuntime(bare_sandbox()).abandon(setting.folder / "run")
        shutil.rmtree(setting.folder)
    async with setting.node().running():
        if meanwhile == "runs on":
            (setting.folder / "work" / "go").touch()
        result = await setting.result()
    assert (result.detail, setting.output()) == (LOST if meanwhile == "is lost" else "exited with status 7", ["begun"])


async def test_removing_the_app_stops_its_run(tmp_path: Path) -> None:
    setting = Setting(tmp_path, WAITS)
    async with setting.node().running():
        await setting.until_begun()
        setting.ledger.remove("web")
        await until(lambda: not setting.ledger.state.runs.of("web").runs and not setting.folder.exists())
    records, _ = read_tail(log_path(tmp_path / "logs", "web", setting.run_id), 100, 1 << 20)
    assert "(stopped)" in records[-1].text


async def test_a_node_that_shuts_down_stops_its_run_and_reports_it(tmp_path: Path) -> None:
    setting = Setting(tmp_path, WAITS)
    async with setting.node().running() as node:
        await setting.until_begun()
        await node.runner.stop_all(deadline=trio.current_time() + 60)
    assert (await setting.result()).detail == "was stopped, because its node shut down"


async def test_a_run_gets_the_stop_signal_of_its_app_and_time_to_finish(tmp_path: Path) -> None:
    command = '(trap "sleep 0.2; echo saved; exit" HUP; echo begun; while :; do sleep 0.1; done) && echo next'
    setting = Setting(tmp_path, command, lines="stop: {signal: HUP, grace: 10m}")
    async with setting.node().running() as node:
        await setting.until_begun()
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert setting.output() == ["begun", "saved"]
