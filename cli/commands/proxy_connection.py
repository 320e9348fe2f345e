"""One connection of `freecloud proxy`. The protocol is described in daemon/api/apps/proxy.py.

One thread reads the WebSocket, one reads the local socket, and the caller's thread writes to the local socket. Flow
control limits the data that is queued between them.
"""

from __future__ import annotations

import json
import queue
import socket
import struct
import sys
import threading
from contextlib import suppress

from cli.commands.exec_session import receive_message
from daemon.client import Client, segment
from daemon.client_websocket import open_websocket
from mesh.errors import FreecloudError, ProtocolError, UnreachableError

PIECE_BYTES = 64 * 1024


class ProxyConnection:
    """A connection to a replica. The constructor opens it, and `relay` joins it to a local socket.

    Args:
        port: The app's port; None for the one in its manifest.
        check: Only find out whether a connection can succeed, and to which port.
    """

    def __init__(self, client: Client, app: str, port: int | None, *, check: bool = False) -> None:
        self._websocket = open_websocket(client, f"/v1/apps/{segment(app)}/proxy")
        self._inbound: queue.SimpleQueue[bytes | FreecloudError | None] = queue.SimpleQueue()  # b"": eof; None: stop
        self._acknowledged = threading.Condition()
        self._inbound_bytes = self._inbound_acknowledged = self._outbound_bytes = 0
        self._is_closed = self._has_sent_eof = False
        try:
            self._websocket.send(json.dumps({"port": port, "check": check}))
            match receive_message(self._websocket):
                case {"type": "connected", "port": int(found), "window": int(window)} if window >= 2 * PIECE_BYTES:
                    self.port, self._window = found, window
                case _:
                    raise ProtocolError("the daemon did not confirm the connection")
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._websocket.close()
        with self._acknowledged:
            self._is_closed = True
            self._acknowledged.notify()

    def relay(self, local: socket.socket) -> None:
        """Copy both directions until both have ended, or until the local program aborts the connection."""
        threading.Thread(target=self._read_node, daemon=True).start()
        sender = threading.Thread(target=self._read_local, args=(local,), daemon=True)
        sender.start()
        try:
            with suppress(OSError):  # the local program has closed its socket
                local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._write_local(local)
        finally:
            self.close()
            with suppress(OSError):
                local.shutdown(socket.SHUT_RD)  # wakes the thread that reads it
            sender.join(1.0)

    def _write_local(self, local: socket.socket) -> None:
        has_eof = False
        written = 0
        while (event := self._inbound.get()) is not None:
            if isinstance(event, FreecloudError):
                if has_eof and self._has_sent_eof:  # the node closes once the replica has got everything
                    return
                raise event
            if not event:
                has_eof = True
                local.shutdown(socket.SHUT_WR)
                continue
            local.sendall(event)
            written += len(event)
            if written >= PIECE_BYTES:
                self._inbound_acknowledged += written
                self._send(json.dumps({"type": "ack", "bytes": written}))
                written = 0

    def _read_local(self, local: socket.socket) -> None:
        try:
            while piece := local.recv(PIECE_BYTES):
                with self._acknowledged:
                    self._outbound_bytes += len(piece)
                    self._acknowledged.wait_for(lambda: self._outbound_bytes <= self._window or self._is_closed)
                if self._is_closed:
                    return
                self._send(piece)
        except OSError:
            self._inbound.put(None)
            return
        self._has_sent_eof = True
        self._send(json.dumps({"type": "eof"}))

    def _read_node(self) -> None:
        try:
            while True:
                match message := receive_message(self._websocket):
                    case bytes() if message:
                        self._inbound_bytes += len(message)
                        if self._inbound_bytes - self._inbound_acknowledged > self._window:
                            raise ProtocolError("the daemon sent more data than the window allows")
                        self._inbound.put(message)
                    case {"type": "ack", "bytes": int(size_bytes)}:
                        with self._acknowledged:
                            self._outbound_bytes -= size_bytes
                            self._acknowledged.notify()
                    case {"type": "eof"}:
                        self._inbound.put(b"")
        except FreecloudError as error:
            self._inbound.put(error)

    def _send(self, content: str | bytes) -> None:
        # The reading thread reports a lost connection, after the data that arrived before.
        with suppress(UnreachableError):
            self._websocket.send(content)


def reset(local: socket.socket) -> None:
    """Make `close` abort the connection, so that the local program cannot mistake a failure for the end of the data."""
    with suppress(OSError):  # it is closed already
        local.setsockopt(
            socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("hh" if sys.platform == "win32" else "ii", 1, 0)
        )
