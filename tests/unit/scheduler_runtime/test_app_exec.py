"""A command beside a replica, over real links."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from mesh.errors import MissingError, UsageError
from mesh.link.methods import rebuilt
from mesh.names import NodeId
from scheduler.app_exec import AppExec
from scheduler.exec_messages import DATA_BYTES_MAX, WINDOW_BYTES, Ack, Data, ExecChannel, Exit, Failed, Start, Started
from scheduler.runtimes.messages import ExecRequest
from tests.unit.mesh.nodes import make_nodes, running
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources


@asynccontextmanager
async def one_replica_asked_from_elsewhere(tmp_path: Path) -> AsyncIterator[tuple[Node, AppExec, str]]:
    here, there = make_nodes(tmp_path / "keys", 2)
    sources, ledger = Sources(), LocalLedger()
    sources.bundles["source"] = {"app.py": SERVER}
    async with (
        running([here, there]),
        Node(tmp_path / "home", ledger, sources, KEY="hidden").running() as node,
    ):
        AppExec(node.runner.replica, here.peers).register(here.server)
        ledger.deploy(MANIFEST + "env: {MODE: prod}\nsecrets: [KEY]\n", "source")
        ledger.assign("web", 1)
        await node.until_healthy("web-1")
        yield node, AppExec(lambda name: None, there.peers), here.id
        await node.runner.stop_all(deadline=trio.current_time() + 30)


async def run(exec_: AppExec, node_id: str, *command: str, replica_id: str = "web-1") -> tuple[list[str], int | None]:
    said, code = [], None
    request = ExecRequest(replica_id, command)
    async with exec_.run(node_id, request, deadline=trio.current_time() + 30) as output:  # type: ignore[arg-type]
        async for piece in output:
            said += [f"{line.stream}: {line.text}" for line in piece.lines]
            code = piece.exit_code
    return said, code


async def test_a_command_sees_what_the_replica_sees_and_its_end_is_told(tmp_path: Path) -> None:
    async with one_replica_asked_from_elsewhere(tmp_path) as (node, exec_, node_id):
        script = "echo $MODE $KEY $FREECLOUD_REPLICA; ls; echo oops >&2; exit 7"
        said, code = await run(exec_, node_id, "sh", "-c", script)
        # Two pipes: the order holds within each.
        assert sorted(said) == ["stderr: oops", "stdout: app.py", "stdout: prod hidden web-1"]
        assert code == 7
        assert (await node.until_healthy("web-1")).restarts == 0  # the replica noticed nothing
        assert [path.name for path in (node.home / "apps" / "web-1").glob("exec-*")] == []


async def test_a_command_ends_with_whoever_asked(tmp_path: Path) -> None:
    async with one_replica_asked_from_elsewhere(tmp_path) as (node, exec_, node_id):
        request = ExecRequest("web-1", ("sh", "-c", "echo begun; sleep 600"))
        async with exec_.run(node_id, request, deadline=trio.current_time() + 30) as output:  # type: ignore[arg-type]
            piece = await anext(output)
            assert piece.lines[0].text == "begun"
        folders = [1]
        with trio.fail_after(20):
            while folders:
                folders = list((node.home / "apps" / "web-1").glob("exec-*"))
                await trio.sleep(0.02)


async def test_what_does_not_run_here_or_is_no_command_is_refused(tmp_path: Path) -> None:
    async with one_replica_asked_from_elsewhere(tmp_path) as (_, exec_, node_id):
        with pytest.raises(MissingError):
            await run(exec_, node_id, "true", replica_id="web-9")
        with pytest.raises(UsageError):
            await run(exec_, node_id)


async def start_session(exec_: AppExec, node_id: str, *command: str) -> ExecChannel:
    channel = ExecChannel(await exec_.connect(NodeId(node_id), deadline=trio.current_time() + 30))
    await channel.send(Start("web-1", command, "", 0, 0))
    return channel


async def test_output_waits_for_its_reader_and_an_idle_session_is_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with one_replica_asked_from_elsewhere(tmp_path) as (_, exec_, node_id):
        channel = await start_session(exec_, node_id, "yes")
        assert await channel.receive() == Started("web-1")
        received = 0
        while isinstance(message := await channel.receive(), Data):
            if received <= WINDOW_BYTES - DATA_BYTES_MAX < received + len(message.content):
                await channel.send(Ack(DATA_BYTES_MAX))
                monkeypatch.setattr("scheduler.exec_session.IDLE_S_MAX", 0.3)
                monkeypatch.setattr("scheduler.exec_session.STOP_GRACE_S", 0.1)
            received += len(message.content)
        assert received <= WINDOW_BYTES + DATA_BYTES_MAX
        assert isinstance(message, Exit)
        assert "without input or output" in message.reason


async def test_sessions_are_limited_and_end_with_their_replica(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("scheduler.app_exec.EXECS_MAX", 1)
    async with one_replica_asked_from_elsewhere(tmp_path) as (node, exec_, node_id):
        channel = await start_session(exec_, node_id, "sleep", "600")
        assert await channel.receive() == Started("web-1")
        refused = await (await start_session(exec_, node_id, "true")).receive()
        assert isinstance(refused, Failed)
        assert "its limit of 1 exec commands" in str(rebuilt(refused.failure))
        replica = node.runner.replica("web-1")
        assert replica is not None
        replica.retire("replaced")
        ended = await channel.receive()
        assert isinstance(ended, Exit)
        assert ended.reason == "the command was stopped because replica web-1 is stopping"


async def test_a_command_has_ended_before_the_folder_of_its_replica_moves(tmp_path: Path) -> None:
    async with one_replica_asked_from_elsewhere(tmp_path) as (node, exec_, node_id):
        script = "trap 'echo last > notes.txt; exit 3' TERM; echo begun; sleep 600 & wait"
        request = ExecRequest("web-1", ("sh", "-c", script))
        async with exec_.run(node_id, request, deadline=trio.current_time() + 60) as output:  # type: ignore[arg-type]
            assert (await anext(output)).lines[0].text == "begun"
            await node.runner.stop_all(deadline=trio.current_time() + 30)
            assert [path.read_text() for path in node.home.glob("apps/.kept.*/work/notes.txt")] == ["last\n"]
            rest = [piece async for piece in output]
        assert rest[-2].lines[0].text == "freecloud: the command was stopped because replica web-1 is stopping"
        assert rest[-1].exit_code == 3
