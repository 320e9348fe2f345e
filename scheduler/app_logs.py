"""Reading app logs from any node: each node serves the logs of its own replicas, and the requester merges them.

A log stays on the node that ran the replica until a day after the replica is removed, so every node that may have run
the app is queried. An unreachable node is reported rather than skipped.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Container, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, Kind, UsageError
from mesh.link.priorities import Priority
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, RpcServer
from scheduler.log_cursor import Cursor
from scheduler.runtimes.logs import LogPosition, LogRecord, log_path, logged_replicas, read_on, tail_start
from scheduler.runtimes.messages import RUNTIME, LogLine, LogLines, LogsRequest
from scheduler.untrusted_output import LogCheck, printable_error

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState


LINES_MAX = 10_000
TAIL_BYTES_MAX = 4 * 1024 * 1024
PIECE_BYTES_MAX = 64 * 1024
"""Of one message: far below what an RPC message may have, whatever the text becomes on the wire."""

READ_BYTES = PIECE_BYTES_MAX // 4
"""Of what was written: about one message."""

FOLLOW_EVERY_S = 0.25
"""A follower looks at the file's end four times a second, only while somebody follows: the writer is another process,
and inotify would cost every daemon a descriptor and a foreign-function library for it."""

CATCH_UP_EVERY_S = 0.03
"""The pause after a large read. It lets a follower keep up with an app that writes at its limit of 1 MiB a second."""

OPTIONAL_S = 0.5
"""The time in which a node that is not waited for must begin its answer."""

RESUME_EVERY_S = 1.0
CURSORS_MAX = 1024
"""For each node. It keeps far fewer logs of one app, so the oldest cursors belong to deleted logs."""

QUEUE_PIECES_MAX = 4
"""Waiting here for the reader, from all nodes; the others wait where they are."""

END_OF_TAIL = LogLines("", (), False)
"""Sent to a follower between the existing lines and the new ones."""

APP_LOGS = Method(
    "app.logs", LogsRequest, LogLines, RUNTIME, Role.TRUSTED, Priority.BULK, CallType.STREAM, allow_untrusted=True
)


@dataclass(frozen=True, slots=True)
class NodeLogs:
    """One message of a node's response to a log request: either log lines or an error."""

    node_id: NodeId
    lines: LogLines | None
    error: FreecloudError | None


def _unseen(piece: LogLines, cursors: dict[str, Cursor]) -> LogLines:
    """Drop the lines that an earlier stream has delivered."""
    if not piece.lines:
        return piece
    cursor = cursors[piece.replica_id] = cursors.pop(piece.replica_id, Cursor())
    if len(cursors) > CURSORS_MAX:
        del cursors[next(iter(cursors))]
    return replace(piece, lines=tuple(line for line in piece.lines if cursor.is_new(line.at_ms, line.text)))


class AppLogs:
    """Serves this node's app logs, and fetches app logs from other nodes.

    Args:
        folder: The node's `logs` directory.
        peers: The connections to other nodes.
        living: Returns the ids of the replicas that are running on this node.
        state: Returns the cluster state, to validate responses of untrusted nodes. None if this node only serves logs.
    """

    def __init__(
        self,
        folder: Path,
        peers: Peers,
        living: Callable[[], frozenset[str]],
        state: Callable[[], LedgerState] | None = None,
    ) -> None:
        self._state = state
        self._folder = folder
        self._peers = peers
        self._living = living

    def register(self, server: RpcServer) -> None:
        server.register(APP_LOGS, self._serve)

    @asynccontextmanager
    async def gather(
        self,
        request: LogsRequest,
        nodes: Iterable[NodeId],
        *,
        deadline: float,
        resume: bool = False,
        optional: Container[NodeId] = (),
    ) -> AsyncIterator[trio.MemoryReceiveChannel[NodeLogs]]:
        """Every node's lines as they come, in order within a replica; merging by time is the reader's.

        `async with logs.gather(…) as pieces: async for piece in pieces: …`; leaving the block ends the asking.

        Args:
            request: What is wanted.
            nodes: Whom to ask, this node included.
            deadline: For everything; inf to follow until the caller has enough.
            resume: Follow a node again after its link was lost, beginning with the lines that were missed.
            optional: The nodes that are not waited for, and whose absence is not reported.
        """
        send, receive = trio.open_memory_channel[NodeLogs](QUEUE_PIECES_MAX)
        with receive:  # closed last, because a task that is still sending would fail on a closed channel
            async with trio.open_nursery() as nursery:
                for node_id in nodes:
                    nursery.start_soon(self._ask, node_id, request, deadline, resume, node_id in optional, send.clone())
                send.close()
                yield receive
                nursery.cancel_scope.cancel()

    async def _ask(
        self,
        node_id: NodeId,
        request: LogsRequest,
        deadline: float,
        resume: bool,
        is_optional: bool,
        send: trio.MemorySendChannel[NodeLogs],
    ) -> None:
        cursors: dict[str, Cursor] = {}
        is_reported = False
        async with send:
            while True:
                check = LogCheck(node_id, request)
                try:
                    with trio.move_on_after(OPTIONAL_S if is_optional and not request.follow else inf) as patience:
                        async with self._peers.stream(node_id, APP_LOGS, request, deadline=deadline) as answers:
                            async for lines in answers:
                                is_reported, patience.deadline = False, inf
                                if self._accepts(node_id, check, lines):
                                    new = _unseen(lines, cursors) if resume else lines
                                    await send.send(NodeLogs(node_id, new, None))
                    return
                except FreecloudError as error:
                    if not is_reported and not (is_optional and error.kind is Kind.UNAVAILABLE):
                        await send.send(NodeLogs(node_id, None, printable_error(error)))
                    if not resume or error.kind is not Kind.UNAVAILABLE or node_id not in self._peers.members():
                        return
                is_reported = True
                await trio.sleep(RESUME_EVERY_S)
                for cursor in cursors.values():
                    cursor.rewind()
                request = replace(request, lines_max=LINES_MAX) if cursors else request

    def _accepts(self, node_id: NodeId, check: LogCheck, lines: LogLines) -> bool:
        state = self._state() if self._state else None
        return state is None or state.members[node_id].trusted or check.accepts(lines, state)

    async def _serve(self, caller: Caller, request: LogsRequest) -> AsyncIterator[LogLines]:
        if not 0 <= request.lines_max <= LINES_MAX:
            raise UsageError(f"the number of log lines must be between 0 and {LINES_MAX}")
        for name in (request.app, request.replica_id):
            if "/" in name or name.startswith("."):
                raise UsageError(f"invalid app or replica name {name!r}")
        followed: dict[str, LogPosition] = {}
        for replica_id in await self._replicas(request):
            path = log_path(self._folder, request.app, replica_id)
            position = await trio.to_thread.run_sync(tail_start, path, request.lines_max, TAIL_BYTES_MAX)
            before, missing = None, request.lines_max
            while position != before and missing > 0:  # piece by piece: thousands of lines at once are megabytes
                before = position
                records, position = await trio.to_thread.run_sync(read_on, path, position, READ_BYTES)
                for piece in self._pieces(replica_id, records if request.follow else records[:missing]):
                    yield piece
                missing -= len(records)
            followed[replica_id] = position
        if request.follow:
            yield END_OF_TAIL
        is_behind = False
        while request.follow:
            await trio.sleep(CATCH_UP_EVERY_S if is_behind else FOLLOW_EVERY_S)
            is_behind = False
            for replica_id in await self._replicas(request):
                position = followed.get(replica_id, LogPosition(0, 0))
                path = log_path(self._folder, request.app, replica_id)
                records, followed[replica_id] = await trio.to_thread.run_sync(read_on, path, position, PIECE_BYTES_MAX)
                is_behind |= followed[replica_id].offset - position.offset > PIECE_BYTES_MAX // 2
                for piece in self._pieces(replica_id, records):
                    yield piece

    async def _replicas(self, request: LogsRequest) -> list[str]:
        found = await trio.to_thread.run_sync(lambda: [name for name, _ in logged_replicas(self._folder, request.app)])
        return [name for name in found if request.replica_id in ("", name)]

    def _pieces(self, replica_id: str, records: list[LogRecord]) -> list[LogLines]:
        """The records in messages of bounded size."""
        ended = replica_id not in self._living()
        pieces: list[list[LogLine]] = [[]]
        size = 0
        for record in records:
            line = LogLine(record.at_ms, record.stream, record.text, record.continued)
            size += 64 + len(record.text) * 4
            if size > PIECE_BYTES_MAX and pieces[-1]:
                pieces.append([])
                size = 64 + len(record.text) * 4
            pieces[-1].append(line)
        return [LogLines(replica_id, tuple(lines), ended) for lines in pieces if lines]
