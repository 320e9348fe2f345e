"""`freecloud apps exec`: run a command in a replica's folder, sandbox and environment, from any node.

Like the replica, the command runs under a shim (a supervisor process). It is stopped when the client disconnects, when
the replica ends, a minute after this daemon exits, or at the time limit.

The `app.exec` RPC gives the command no input and returns lines of text. An interactive session
(`scheduler.exec_session`) carries its streams as bytes in both directions.
"""

from __future__ import annotations

import secrets
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

import trio

from mesh.errors import ExhaustedError, MissingError, UnavailableError, UsageError
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, RpcServer
from mesh.rpc.tunnel import Tunnel
from scheduler.agent.command_gate import CommandGate
from scheduler.agent.replica import Replica
from scheduler.agent.side_commands import SideCommand
from scheduler.runtimes.logs import LogPosition, LogRecord, read_on
from scheduler.runtimes.messages import RUNTIME, ExecOutput, ExecRequest, LogLine
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import RENEW_EVERY_S, Run

EXEC_S_MAX = 3600.0
EXECS_MAX = 16
STOP_GRACE_S = 2.0

ARGUMENTS_MAX, ARGUMENTS_BYTES_MAX = 256, 32 * 1024
LOOK_EVERY_S = 0.1
PIECE_BYTES_MAX = 64 * 1024

APP_EXEC = Method(
    "app.exec", ExecRequest, ExecOutput, RUNTIME, Role.TRUSTED, Priority.BULK, CallType.STREAM, allow_untrusted=True
)
EXEC_TUNNEL = "app.exec-session"


class AppExec:
    """Runs `apps exec` commands for local replicas, and forwards those for remote replicas to their nodes.

    Args:
        find: Returns the local replica with the given id, or None.
        peers: The connections to other nodes.
    """

    def __init__(self, find: Callable[[str], Replica | None], peers: Peers) -> None:
        self._find = find
        self._peers = peers
        self._running = 0

    @property
    def is_running(self) -> bool:
        """Whether a command runs on this node."""
        return self._running > 0

    def register(self, server: RpcServer) -> None:
        server.register(APP_EXEC, self._serve)
        server.register_tunnel(EXEC_TUNNEL, Role.TRUSTED, self._serve_session)

    def run(
        self, node_id: NodeId, request: ExecRequest, *, deadline: float
    ) -> AbstractAsyncContextManager[AsyncIterator[ExecOutput]]:
        """Run on the node where the replica is; leaving the block ends the command."""
        return self._peers.stream(node_id, APP_EXEC, request, deadline=deadline)

    async def connect(self, node_id: NodeId, *, deadline: float) -> Tunnel:
        """Open the tunnel of a session (`exec_messages.py`) to a replica's node; closing it ends the command."""
        return await self._peers.open_tunnel(node_id, EXEC_TUNNEL, b"", deadline=deadline, allow_untrusted=True)

    async def _serve_session(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        from scheduler.exec_session import serve_session  # most nodes never need it

        await serve_session(tunnel, self._reserve)

    async def _serve(self, caller: Caller, request: ExecRequest) -> AsyncIterator[ExecOutput]:
        async with self._reserve(request.replica_id, request.command) as (replica, folder):
            run = await replica.run_beside(
                SideCommand(request.command, folder, folder / "output.log", user=request.user)
            )
            try:
                async for piece in _follow(run, folder / "output.log", replica.commands):
                    yield piece
            finally:
                with trio.CancelScope(shield=True):
                    await run.stop(0.0)

    @asynccontextmanager
    async def _reserve(self, replica_id: str, command: tuple[str, ...]) -> AsyncIterator[tuple[Replica, Path]]:
        """Hold one of this node's places for a command, and a folder for its run."""
        replica = self._find(replica_id)
        if replica is None:
            raise MissingError(f"replica {replica_id} is not running on this node")
        check_command(command)
        if self._running >= EXECS_MAX:
            raise ExhaustedError(f"this node is already running its limit of {EXECS_MAX} exec commands")
        folder = replica.folder.path / f"exec-{secrets.token_hex(4)}"
        self._running += 1
        try:
            async with replica.commands.admitted():
                if replica.retiring:  # its folder may have gone
                    raise UnavailableError(f"replica {replica_id} is not ready", why=replica.report.detail)
                folder.mkdir(mode=0o700)
                yield replica, folder
        finally:
            self._running -= 1
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(lambda: shutil.rmtree(folder, ignore_errors=True))


def check_command(command: tuple[str, ...]) -> None:
    """Raise UsageError if a command has no arguments, too many, or too long ones."""
    if not command or len(command) > ARGUMENTS_MAX:
        raise UsageError(f"the command must have 1 to {ARGUMENTS_MAX} arguments")
    if sum(len(word.encode()) for word in command) > ARGUMENTS_BYTES_MAX:
        raise UsageError(f"the command is longer than {ARGUMENTS_BYTES_MAX} bytes")


async def _follow(run: Run, log: Path, gate: CommandGate) -> AsyncIterator[ExecOutput]:
    """What it writes, while it runs, and then how it ended; keeps it alive meanwhile."""
    position, ended, stop_reason = LogPosition(0, 0), False, ""
    started = renewed = trio.current_time()
    while True:
        if gate.stop_reason and not (ended or stop_reason):
            stop_reason = gate.stop_reason
            await run.stop(STOP_GRACE_S)
        records, position = await trio.to_thread.run_sync(read_on, log, position, PIECE_BYTES_MAX)
        lines = _lines(records)
        if lines:
            yield ExecOutput(lines, None)
        if records:
            continue
        if ended:
            break
        now = trio.current_time()
        if now - started > EXEC_S_MAX:
            await run.stop(1.0)
        elif now - renewed > RENEW_EVERY_S:
            renewed = now
            await run.renew(boottime())
        with trio.move_on_after(LOOK_EVERY_S):
            await run.wait_exit()
            ended = True  # one more look at what it wrote last
    exit_ = await run.wait_exit()
    if explanation := stop_reason or exit_.explanation:
        yield ExecOutput((LogLine(exit_.at_ms, "stderr", f"freecloud: {explanation}", False),), None)
    yield ExecOutput((), exit_.status)


def _lines(records: list[LogRecord]) -> tuple[LogLine, ...]:
    """What the command itself said; the shim's own notes are of no interest to whoever asked."""
    return tuple(
        LogLine(record.at_ms, record.stream, record.text, record.continued)
        for record in records
        if record.stream != "freecloud"
    )
