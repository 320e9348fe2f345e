"""One `apps exec` session on the replica's node: carry the command's streams over a tunnel until either side ends."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, closing, suppress
from pathlib import Path

import trio
from trio.lowlevel import FdStream

from mesh.errors import FreecloudError, ProtocolError, UsageError
from mesh.link.methods import FAILURE, failure_of
from mesh.rpc.failures import leaves_of, sole_error
from mesh.rpc.tunnel import Tunnel
from scheduler.agent.replica import Replica
from scheduler.agent.side_commands import SideCommand
from scheduler.exec_messages import (
    DATA_BYTES_MAX,
    STDIN,
    STDOUT,
    WINDOW_BYTES,
    Ack,
    Data,
    ExecChannel,
    Exit,
    Failed,
    Resize,
    Start,
    Started,
)
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import RENEW_EVERY_S, Run
from scheduler.runtimes.streams import CommandStreams

START_MESSAGE_S_MAX = 10.0
LAST_MESSAGE_S_MAX = 10.0
IDLE_S_MAX = 3600.0
SESSION_S_MAX = 24 * 3600.0
CHECK_EVERY_S = 0.5
STOP_GRACE_S = 2.0
SIZE_MAX = 65_535
TERM = re.compile(r"[A-Za-z0-9._+-]{0,64}")

Reserve = Callable[[str, tuple[str, ...]], AbstractAsyncContextManager[tuple[Replica, Path]]]
"""Checks a replica id and a command, and holds one of the node's places; gives the replica and a folder for the run."""


async def serve_session(tunnel: Tunnel, reserve: Reserve) -> None:
    """Serve one session. When this returns, nothing of the command is left."""
    channel = ExecChannel(tunnel)
    last: Exit | Failed
    try:
        last = await _run(channel, reserve)
    except (FreecloudError, OSError, trio.BrokenResourceError, BaseExceptionGroup) as error:
        if any(isinstance(leaf, trio.BrokenResourceError) for leaf in leaves_of(error)):
            return  # the client left
        last = Failed(failure_of(sole_error(error)).removeprefix(FAILURE))
    with trio.move_on_after(LAST_MESSAGE_S_MAX), suppress(trio.BrokenResourceError):
        await channel.send(last)


async def _run(channel: ExecChannel, reserve: Reserve) -> Exit:
    start = None
    with trio.move_on_after(START_MESSAGE_S_MAX):
        start = await channel.receive()
    if not isinstance(start, Start):
        raise ProtocolError("the exec session did not begin with a command")
    if not TERM.fullmatch(start.terminal):
        raise UsageError("invalid terminal type", why="it may have up to 64 letters, digits and ._+-")
    async with reserve(start.replica_id, start.command) as (replica, folder):
        with closing(CommandStreams(start.terminal)) as streams:
            _resize(streams, start.rows, start.columns)
            command = SideCommand(start.command, folder, folder / "output.log", streams.stdio, start.user, start.copies)
            run = await replica.run_beside(command)
            try:
                streams.release_child_ends()
                await channel.send(Started(start.replica_id))
                return await _Session(channel, streams, run, replica).run()
            finally:
                streams.close()
                with trio.CancelScope(shield=True):
                    await run.stop(STOP_GRACE_S)


def _resize(streams: CommandStreams, rows: int, columns: int) -> None:
    if not (0 <= rows <= SIZE_MAX and 0 <= columns <= SIZE_MAX):
        raise UsageError("invalid terminal size", why=f"rows and columns must be from 0 to {SIZE_MAX}")
    streams.resize(rows, columns)


class _Session:
    """Relays the stdin, stdout and stderr of a running `apps exec` command, with flow control."""

    def __init__(self, channel: ExecChannel, streams: CommandStreams, run: Run, replica: Replica) -> None:
        self._channel = channel
        self._streams = streams
        self._run = run
        self._replica = replica
        self._input = bytearray()  # not acknowledged yet
        self._input_ended = False
        self._output_room = WINDOW_BYTES
        self._changed = trio.lowlevel.ParkingLot()
        self._started_at = self._active_at = trio.current_time()
        self._stop_reason = ""

    async def run(self) -> Exit:
        """Return once the command has ended and its output is sent, or a limit has ended it."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._receive)
            nursery.start_soon(self._write_input)
            async with trio.open_nursery() as outputs:
                nursery.start_soon(self._supervise, outputs.cancel_scope)
                for stream, output in enumerate(self._streams.outputs, STDOUT):
                    outputs.start_soon(self._send_output, stream, output)
            ended = await self._run.wait_exit()
            nursery.cancel_scope.cancel()
        return Exit(ended.status, self._stop_reason or ended.explanation)

    async def _receive(self) -> None:
        while True:
            match await self._channel.receive():
                case Data(stream, content) if stream == STDIN and not self._input_ended:
                    if len(self._input) + len(content) > WINDOW_BYTES:
                        raise ProtocolError(f"the client sent more than {WINDOW_BYTES} bytes of unacknowledged input")
                    self._input += content
                    self._input_ended = not content
                case Ack(size_bytes) if 0 <= size_bytes <= WINDOW_BYTES - self._output_room:
                    self._output_room += size_bytes
                case Resize(rows, columns):
                    _resize(self._streams, rows, columns)
                case Ack():
                    raise ProtocolError("the client acknowledged output that was not sent")
                case _:
                    raise ProtocolError("unexpected message in the exec session")
            self._changed.unpark_all()

    async def _write_input(self) -> None:
        is_first = True
        while True:
            while not self._input and not self._input_ended:
                await self._changed.park()
            piece = bytes(self._input[:DATA_BYTES_MAX])
            if not piece:
                await self._streams.end_input()
                return
            if not await self._streams.write(piece):
                return
            if is_first:
                await self._streams.wait_read()
            is_first, self._active_at = False, trio.current_time()
            del self._input[: len(piece)]
            await self._channel.send(Ack(len(piece)))

    async def _send_output(self, stream: int, output: FdStream) -> None:
        while piece := await self._streams.read(output, DATA_BYTES_MAX):
            while self._output_room < len(piece):
                await self._changed.park()
            self._output_room -= len(piece)
            self._active_at = trio.current_time()
            await self._channel.send(Data(stream, piece))

    async def _supervise(self, outputs: trio.CancelScope) -> None:
        """Renew the run's lease, and stop it at a limit or when its replica goes."""
        renewed_at = trio.current_time()
        while not (reason := self._reason_to_stop()):
            await trio.sleep(CHECK_EVERY_S)
            if trio.current_time() - renewed_at >= RENEW_EVERY_S:
                renewed_at = trio.current_time()
                await self._run.renew(boottime())
        self._stop_reason = reason
        await self._run.stop(STOP_GRACE_S)
        outputs.deadline = trio.current_time() + STOP_GRACE_S

    def _reason_to_stop(self) -> str:
        now = trio.current_time()
        if self._replica.retiring:
            return f"the command was stopped because replica {self._replica.plan.replica_id} is stopping"
        if reason := self._replica.commands.stop_reason:
            return reason
        if now - self._active_at > IDLE_S_MAX:
            return f"the command was stopped after {IDLE_S_MAX / 60:g} minutes without input or output"
        if now - self._started_at > SESSION_S_MAX:
            return f"the command was stopped at the limit of {SESSION_S_MAX / 3600:g} hours"
        return ""
