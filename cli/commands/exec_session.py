"""The client's side of an `apps exec` session. The protocol is described in daemon/api/apps/exec_websocket.py.

One thread reads the connection and one reads stdin, so a blocked stdout never keeps pings from being answered. The
main thread writes the output. Flow control limits the data that is queued between the threads.
"""

from __future__ import annotations

import json
import os
import queue
import select
import sys
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from enum import Enum
from typing import Any

from cli import output
from cli.commands import exec_input
from cli.commands.terminal_filter import TerminalFilter
from daemon.client import Client, problem_to_error
from daemon.client_websocket import WebSocket, open_websocket
from mesh.errors import FailedError, FreecloudError, ProtocolError, UnreachableError

PIECE_BYTES = 32 * 1024
FIRST_INPUT_S_MAX = 5.0


class Input(Enum):
    NONE = "none"
    ALL = "all"
    ON_DEMAND = "on demand"  # stdin stays unread unless the command reads its first bytes


def run_session(client: Client, path: str, request: dict[str, Any], stdin: Input) -> tuple[int, str]:
    """Run a command and return its exit status, and the reason if the node ended it."""
    connection = open_websocket(client, path)
    with closing(connection):
        if not request["tty"]:
            return _Session(connection, request, stdin).run()
        from cli.commands import exec_terminal  # termios is not on every system

        session = _Session(connection, request | exec_terminal.window_size(), stdin)
        is_raw = stdin is not Input.NONE and os.isatty(exec_input.STDIN)
        ended_itself = False
        try:
            with exec_terminal.attached(raw=is_raw, on_resize=lambda: session.resize(exec_terminal.window_size())):
                status, reason = session.run()
            ended_itself = not reason and session.is_trusted  # an untrusted node may leave modes on deliberately
            return status, reason
        finally:
            if not ended_itself:
                exec_terminal.reset_screen()


def receive_message(connection: WebSocket) -> bytes | dict[str, Any]:
    """Return the daemon's next message as data or as a JSON object. Raise the error if it reports one."""
    message = connection.receive()
    if isinstance(message, bytes):
        return message
    try:
        document = dict(json.loads(message))
    except (ValueError, TypeError) as error:
        raise ProtocolError("the daemon's message is not a JSON object", why=str(error)) from error
    if "problem" in document:
        raise problem_to_error(document["problem"])
    return document


class _Session:
    """The client of one `apps exec` session. The constructor starts the command, and `run` relays its streams."""

    def __init__(self, connection: WebSocket, request: dict[str, Any], stdin: Input) -> None:
        self._connection = connection
        self._stdin = stdin
        self._is_terminal = bool(request["tty"])
        self._events: queue.SimpleQueue[bytes | dict[str, Any] | FreecloudError] = queue.SimpleQueue()
        self._acknowledged = threading.Condition()
        self._input_in_flight = 0
        self._output_received = self._output_acknowledged = 0
        self._filters = {1: TerminalFilter(), 2: TerminalFilter()}
        connection.send(json.dumps(request))
        match self._receive():
            case {"type": "started", "window": int(window), **rest} if window >= 2 * PIECE_BYTES:
                self._window = window
                self.is_trusted = rest.get("trusted") is not False
            case _:
                raise ProtocolError("the daemon did not confirm the start of the command")

    def resize(self, size: dict[str, int]) -> None:
        """Have the main thread send a new size. Safe in a signal handler, unlike sending."""
        if size:
            self._events.put({"type": "resize", **size})

    def run(self) -> tuple[int, str]:
        self._in_thread(self._read_connection)
        self._in_thread(self._forward_input)
        written = 0
        while True:
            match event := self._events.get():
                case bytes():
                    self._write(event[0], event[1:])
                    written += len(event) - 1
                    if written >= PIECE_BYTES:
                        self._output_acknowledged += written
                        self._send(json.dumps({"type": "ack", "bytes": written}))
                        written = 0
                case {"type": "resize"}:
                    self._send(json.dumps(event))
                case {"type": "warning", "text": str(text)}:
                    output.warn(text)
                case {"type": "exit", "exit_code": int(status), "reason": str(reason)}:
                    return status, reason
                case FreecloudError():
                    raise event

    def _in_thread(self, work: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                work()
            except FreecloudError as error:
                self._events.put(error)
            except OSError as error:
                self._events.put(FailedError("cannot read stdin", why=error.strerror or str(error)))

        threading.Thread(target=guarded, daemon=True).start()

    def _send(self, content: str | bytes) -> None:
        # The reading thread reports a lost connection, after the output and exit status that arrived before.
        with suppress(UnreachableError):
            self._connection.send(content)

    def _receive(self) -> bytes | dict[str, Any]:
        message = receive_message(self._connection)
        if isinstance(message, bytes) and message[:1] not in (b"\1", b"\2"):
            raise ProtocolError("the daemon sent output of an unknown stream")
        return message

    def _read_connection(self) -> None:
        while True:
            match message := self._receive():
                case bytes():
                    self._output_received += len(message) - 1
                    if self._output_received - self._output_acknowledged > self._window:
                        raise ProtocolError(f"the daemon sent more than {self._window} bytes of unacknowledged output")
                    self._events.put(message)
                case {"type": "ack", "bytes": int(size)}:
                    with self._acknowledged:
                        self._input_in_flight -= size
                        self._acknowledged.notify()
                case {"type": "exit"}:
                    self._events.put(message)
                    return

    def _write(self, fd: int, content: bytes) -> None:
        stream = sys.stdout if fd == 1 else sys.stderr
        if stream.isatty() and not self._is_terminal:
            stream.buffer.write(content)  # escapes control characters
            return
        if stream.isatty() and not self.is_trusted:
            content = self._filters[fd].feed(content)
        while content:
            try:
                content = content[os.write(stream.fileno(), content) :]
            except BlockingIOError:
                select.select([], [stream.fileno()], [])

    def _forward_input(self) -> None:
        if self._stdin is Input.ALL or (self._stdin is Input.ON_DEMAND and self._offer_input()):
            while piece := exec_input.read(PIECE_BYTES):
                self._send_input(piece, until=self._window - PIECE_BYTES)
        self._send(json.dumps({"type": "eof"}))

    def _offer_input(self) -> bool:
        """Send a copy of the first bytes of stdin, and consume them once the command has read them."""
        if not exec_input.wait_input(FIRST_INPUT_S_MAX):
            self._warn(
                f"stdin was empty for {FIRST_INPUT_S_MAX:g} s and is ignored; use -i to wait, or -n for no input"
            )
            return False
        first = exec_input.peek()
        if first is None:
            self._warn("stdin is ignored; use -i to forward it on this system, or -n for no input")
        if not first:
            return False
        self._send_input(first, until=0)
        exec_input.discard(len(first))
        return True

    def _send_input(self, piece: bytes, *, until: int) -> None:
        """Send input, then wait until no more than `until` bytes are unacknowledged."""
        with self._acknowledged:
            self._input_in_flight += len(piece)
        self._send(b"\0" + piece)
        with self._acknowledged:
            self._acknowledged.wait_for(lambda: self._input_in_flight <= until)

    def _warn(self, text: str) -> None:
        self._events.put({"type": "warning", "text": text})
