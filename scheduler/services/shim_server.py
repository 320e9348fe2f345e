"""Answers the shims (supervisor processes) of apps that connect to a service or to a port of their node.

`scheduler.runtimes.shim_services` describes the requests. A shim asks only for what its release names. It runs as the
daemon's user, outside the sandbox, so the socket's permissions authenticate it, also after the daemon has restarted.
"""

from __future__ import annotations

import errno
import socket
from array import array
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, closing
from math import inf
from pathlib import Path
from typing import Protocol

import trio

from mesh.errors import ExhaustedError, FreecloudError, ProtocolError
from mesh.http.streams import ByteStream
from mesh.loop.descriptors import is_unreserved
from mesh.stream_copy import abort, join_streams, watched
from scheduler.ports import key_of
from scheduler.services.connector import ServiceConnector

REQUEST_BYTES_MAX = 256
REQUEST_S = 5.0
BACKLOG = 4096
NOTE_AGAIN_S = 10.0
ACCEPT_AGAIN_S = 0.1
OUT_OF_RESOURCES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS)


class NodePorts(Protocol):
    """The part of `daemon.apps.ports.app_access.AppAccess` that lets apps reach ports of nodes."""

    async def is_direct(self, port: int, host: str) -> bool: ...
    def connect(self, app: str, port: int, host: str) -> AbstractAsyncContextManager[ByteStream]: ...


class ShimServer:
    """Serves the socket through which shims find replicas and hand over connections.

    Args:
        note: Adds an event to the node's log.
    """

    def __init__(
        self, path: Path, connector: ServiceConnector, node: NodePorts, note: Callable[[str, str], None]
    ) -> None:
        self._path = path
        self._connector = connector
        self._node = node
        self._note = note
        self._noted_at = -inf

    async def run(self) -> None:
        with trio.socket.from_stdlib_socket(_bind(self._path)) as listener:
            async with trio.open_nursery() as nursery:
                while True:
                    try:
                        channel, _ = await listener.accept()
                    except OSError as error:
                        if error.errno not in OUT_OF_RESOURCES:
                            raise
                        await trio.sleep(ACCEPT_AGAIN_S)
                    else:
                        nursery.start_soon(self._serve, channel)

    async def _serve(self, channel: trio.socket.SocketType) -> None:
        client: socket.socket | None = None
        try:
            with channel, trio.fail_after(REQUEST_S):
                request, client = await _receive(channel)
                if client is None:
                    await channel.send((await self._find(request)).encode())
                    return
        except OSError, trio.TooSlowError:
            return  # the shim has ended, or has stopped waiting
        await self._carry(request, client)

    async def _find(self, request: bytes) -> str:
        try:
            word, app, asked, host = _parse(request, "find", "knock")
            if word == "knock":
                return "open" if await self._node.is_direct(asked, host) else "relay"
            await self._connector.probe(app, asked)
            port = self._connector.direct_port(self._connector.check(app, asked))
        except FreecloudError as error:
            return f"refused {'; '.join(filter(None, (error.what, error.why, error.hint)))}"
        if port is None:
            return "relay"
        if key := key_of(port):
            return f"direct {port} {key.hex()}" if request.endswith(b" keys") else "relay"
        return f"direct {port}"

    async def _carry(self, request: bytes, sock: socket.socket) -> None:
        goal = ""
        try:
            word, app, port, host = _parse(request, "carry", "visit")
            goal = app if word == "carry" else f"port {port} of {host or 'the node'}"
            if not is_unreserved(sock.fileno()):
                hint = "raise its open file limit"
                raise ExhaustedError("this node has too many connections", hint=hint, code="limit.descriptors")
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            opening = self._connector.connect(app, port) if word == "carry" else self._node.connect(app, port, host)
            async with opening as replica:
                with closing(watched(sock)) as client:
                    await join_streams(client, replica)
        except FreecloudError as error:
            abort(sock)
            if trio.current_time() >= self._noted_at + NOTE_AGAIN_S:
                self._noted_at = trio.current_time()
                self._note("service.unreachable", f"an app's connection to {goal} was reset: {error}")
        finally:
            sock.close()


def _bind(path: Path) -> socket.socket:
    """Listen in a folder that only the daemon's user can enter."""
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    try:
        listener.bind(str(path))
        path.chmod(0o600)
        listener.listen(BACKLOG)
    except OSError:
        listener.close()
        raise
    return listener


async def _receive(channel: trio.socket.SocketType) -> tuple[bytes, socket.socket | None]:
    descriptors = array("i")
    room = socket.CMSG_LEN(descriptors.itemsize)
    request, ancillary, _, _ = await channel.recvmsg(REQUEST_BYTES_MAX, room, socket.MSG_CMSG_CLOEXEC)
    for level, kind, content in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            descriptors.frombytes(content)
    return request, socket.socket(fileno=descriptors[0]) if descriptors else None


def _parse(request: bytes, *operations: str) -> tuple[str, str, int, str]:
    match request.split():
        case [b"1", word, app, port, *host] if word in map(str.encode, operations) and port.isdigit():
            return word.decode(), app.decode(errors="replace"), int(port), b"".join(host).decode(errors="replace")
    raise ProtocolError("invalid request from a replica's supervisor process", hint="restart the app")
