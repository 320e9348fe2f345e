"""The handlers of `apps cp`. They relay a tar stream over an exec session, in which the replica's node packs it."""

from __future__ import annotations

from collections.abc import AsyncIterable, Awaitable, Callable
from contextlib import suppress

import trio

from consensus.ledger.records import Assignment
from daemon.api.apps.app_exec import choose_replica
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.base.clock import deadline_in
from daemon.cluster.remote_errors import by_name
from daemon.documents.copies import FilesCopied
from daemon.web.answers import Content, Give
from mesh.errors import FailedError, FreecloudError, MissingError, ProtocolError, UnreachableError, UsageError
from mesh.file_copy import GET, INVALID, MISSING, PUT
from mesh.link.methods import rebuilt
from mesh.rpc.failures import leaves_of, sole_error
from scheduler import exec_messages as messages
from scheduler.exec_messages import DATA_BYTES_MAX, STDERR, STDIN, STDOUT, WINDOW_BYTES, ExecChannel
from scheduler.runtimes.logs import escape_controls

CONNECT_S_MAX = 20.0
PATH_BYTES_MAX = 4096
REPORT_BYTES_MAX = 8192


async def get_files(call: Call) -> Content:
    copy = _Copy(call, GET)

    async def read(give: Give) -> None:
        await copy.run(None, give)

    return Content(200, {}, "application/x-tar", read)


async def put_files(call: Call) -> FilesCopied:
    copy, counts = _Copy(call, PUT), bytearray()

    async def take(piece: bytes) -> None:
        counts.extend(piece[: REPORT_BYTES_MAX - len(counts)])

    warnings = await copy.run(call.request.stream(), take)
    files, _, size = counts.partition(b" ")
    if not (files.isdigit() and size.isdigit() and len(counts) < 40):
        raise ProtocolError(f"replica {copy.replica.replica_id} did not report what it has copied")
    return {"replica": copy.replica.replica_id, "files": int(files), "size_bytes": int(size), "warnings": warnings}


class _Copy:
    """One copy from or to a replica. The constructor checks the request."""

    def __init__(self, call: Call, action: str) -> None:
        path, self._call = call.query("path"), call
        if not 0 < len(path.encode()) <= PATH_BYTES_MAX or "\0" in path:
            raise UsageError(f"parameter 'path' must have 1 to {PATH_BYTES_MAX} bytes, and no NUL character")
        self._services: Services = call.services
        wanted = {"command": [action], "replica": call.query("replica")}
        self.replica: Assignment = choose_replica(call.services, call.path("name"), wanted)
        self._start = messages.Start(self.replica.replica_id, (action, path), "", 0, 0, copies=True)
        self._what = f"cannot copy {'from' if action == GET else 'to'} {self.replica.app}"
        self._room, self._changed = WINDOW_BYTES, trio.lowlevel.ParkingLot()

    async def run(self, body: AsyncIterable[bytes] | None, give: Callable[[bytes], Awaitable[None]]) -> list[str]:
        """Send the body, pass on the output, and return the warnings."""
        tunnel = await self._services.exec.connect(self.replica.node, deadline=deadline_in(CONNECT_S_MAX))
        try:
            await (channel := ExecChannel(tunnel)).send(self._start)
            async with trio.open_nursery() as nursery:
                if body is not None:
                    nursery.start_soon(self._send, channel, body)
                warnings = await self._receive(channel, give)
                nursery.cancel_scope.cancel()
        except (FreecloudError, trio.BrokenResourceError, BaseExceptionGroup) as failure:
            if any(isinstance(leaf, trio.BrokenResourceError) for leaf in leaves_of(failure)):
                lost = UnreachableError(self._what, why=f"lost the connection to node {self.replica.node}")
                raise by_name(self._services, lost) from failure
            raise by_name(self._services, sole_error(failure)) from failure
        finally:
            with trio.CancelScope(shield=True):
                await tunnel.aclose()
        return warnings

    async def _send(self, channel: ExecChannel, body: AsyncIterable[bytes]) -> None:
        try:
            async for piece in body:
                await self._call.auth.check_still(self._call.principal)
                for part in (piece[at : at + DATA_BYTES_MAX] for at in range(0, len(piece), DATA_BYTES_MAX)):
                    while self._room < len(part):
                        await self._changed.park()
                    self._room -= len(part)
                    await channel.send(messages.Data(STDIN, bytes(part)))
            await channel.send(messages.Data(STDIN, b""))
        except trio.BrokenResourceError:
            return  # the node has ended the session, and `_receive` reads why

    async def _receive(self, channel: ExecChannel, give: Callable[[bytes], Awaitable[None]]) -> list[str]:
        report = b""
        while True:
            match await channel.receive():
                case messages.Data(stream, content) if stream in (STDOUT, STDERR):
                    if stream == STDOUT:
                        await give(content)
                    else:
                        report = (report + content)[-REPORT_BYTES_MAX:]
                    with suppress(trio.BrokenResourceError):  # its last messages are still to be read
                        await channel.send(messages.Ack(len(content)))
                case messages.Ack(size_bytes):
                    self._room += size_bytes
                    self._changed.unpark_all()
                case messages.Started():
                    continue
                case messages.Exit(code, reason):
                    lines = [escape_controls(line) for line in report.decode(errors="replace").splitlines()]
                    if not code:
                        return lines
                    why = escape_controls(reason) or (lines[-1] if lines else f"exit status {code}")
                    raise {MISSING: MissingError, INVALID: UsageError}.get(code, FailedError)(self._what, why=why)
                case messages.Failed(failure):
                    raise rebuilt(failure)
                case _:
                    raise ProtocolError(f"unexpected message from node {self.replica.node} during a copy")
