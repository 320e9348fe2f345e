"""`apps exec` with input and a terminal: a WebSocket at /v1/apps/{name}/exec, relayed to the replica's node.

A binary message is a stream number (0 stdin, 1 stdout, 2 stderr) and data. A text message is a JSON object:

    client   {"command": [...], "replica": ID, "user": "root", "tty": true, "term": "xterm", "rows": 24, "columns": 80}
             {"type": "resize", "rows": N, "columns": N}
             {"type": "eof"}                      the end of input
             {"type": "ack", "bytes": N}          N more bytes of output have been consumed
    node     {"type": "started", "replica": ID, "window": N, "trusted": false if the replica's node is untrusted}
             {"type": "ack", "bytes": N}          N more bytes of input have been consumed
             {"type": "exit", "exit_code": N, "reason": TEXT}   or   {"problem": {...}}   last

Each side may have `window` bytes of data unacknowledged. Closing the WebSocket ends the command.

A browser cannot set `Authorization`. It offers the subprotocols `freecloud` and `bearer.TOKEN` instead, and gets a
refusal as a message.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import trio

from consensus.ledger.records import Assignment
from daemon.api.apps.app_exec import choose_replica, user_of
from daemon.api.apps.websocket_client import WebSocketClient, parse_message
from daemon.api.services import Services
from daemon.base.clock import deadline_in
from daemon.web.validation import schema
from mesh.errors import ProtocolError, UnreachableError, UsageError
from mesh.link.methods import rebuilt
from scheduler import exec_messages as messages
from scheduler.app_exec import check_command
from scheduler.exec_messages import DATA_BYTES_MAX, STDIN, WINDOW_BYTES, ExecChannel
from scheduler.runtimes.logs import escape_controls

START = schema(
    ("command",),
    command="string[]",
    replica="string",
    user="string",
    tty="boolean",
    term="string",
    rows="integer",
    columns="integer",
)
CONTROL = schema(("type",), type="string", rows="integer", columns="integer", bytes="integer")

CONNECT_S_MAX = 20.0
TERM_LENGTH_MAX = 64


async def serve_exec(services: Services, app: str, client: WebSocketClient) -> None:
    wanted = await client.receive_first(START)
    assignment = choose_replica(services, app, wanted)
    check_command(tuple(wanted["command"]))
    terminal = (wanted.get("term") or "xterm")[: TERM_LENGTH_MAX + 1] if wanted.get("tty") else ""
    size = (wanted.get("rows") or 24, wanted.get("columns") or 80)
    user = user_of(wanted)
    tunnel = await services.exec.connect(assignment.node, deadline=deadline_in(CONNECT_S_MAX))
    try:
        channel = ExecChannel(tunnel)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.keep_checking)
            start = messages.Start(assignment.replica_id, tuple(wanted["command"]), terminal, *size, user)
            nursery.start_soon(_relay_input, client, channel, start)
            await _relay_output(client, channel, assignment, services.ledger.state.members[assignment.node].trusted)
            nursery.cancel_scope.cancel()
    finally:
        with trio.CancelScope(shield=True):
            await tunnel.aclose()


async def _relay_input(client: WebSocketClient, channel: ExecChannel, start: messages.Start) -> None:
    # If the other node has closed the tunnel, `_relay_output` still has to read its last messages.
    with suppress(trio.BrokenResourceError):
        await channel.send(start)
        while True:
            received = await client.receive()
            if isinstance(received, str):
                await channel.send(_control_message(parse_message(received, CONTROL)))
                continue
            if received[:1] != bytes([STDIN]):
                raise UsageError("a binary message must begin with stream number 0")
            for at in range(1, len(received), DATA_BYTES_MAX):
                await channel.send(messages.Data(STDIN, received[at : at + DATA_BYTES_MAX]))


def _control_message(document: dict[str, Any]) -> messages.Message:
    match document:
        case {"type": "eof"}:
            return messages.Data(STDIN, b"")
        case {"type": "ack", "bytes": int(size_bytes)}:
            return messages.Ack(size_bytes)
        case {"type": "resize", "rows": int(rows), "columns": int(columns)}:
            return messages.Resize(rows, columns)
    raise UsageError("invalid message", why="expected eof, ack with bytes, or resize with rows and columns")


async def _relay_output(
    client: WebSocketClient, channel: ExecChannel, assignment: Assignment, is_trusted: bool
) -> None:
    while True:
        try:
            message = await channel.receive()
        except trio.BrokenResourceError as error:
            raise UnreachableError(f"lost the connection to node {assignment.node}") from error
        match message:
            case messages.Data(stream, content) if stream in (messages.STDOUT, messages.STDERR):
                await client.send_bytes(bytes([stream]) + content)
            case messages.Ack(size_bytes):
                await client.send_text({"type": "ack", "bytes": size_bytes})
            case messages.Started():
                started = {"replica": assignment.replica_id, "window": WINDOW_BYTES, "trusted": is_trusted}
                await client.send_text({"type": "started", **started})
            case messages.Exit(code, reason):
                await client.send_text({"type": "exit", "exit_code": code, "reason": escape_controls(reason)})
                return
            case messages.Failed(failure):
                raise rebuilt(failure)
            case _:
                raise ProtocolError(f"unexpected message from node {assignment.node} in the exec session")
