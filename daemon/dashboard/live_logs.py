"""Streams one app's logs to the dashboard's WebSocket from every node, including those that join or return later."""

from __future__ import annotations

from collections import defaultdict
from math import inf

import trio

from daemon.api.apps.app_logs import optional_log_nodes
from daemon.api.services import Services
from daemon.base.clock import wall_ms, when
from daemon.cluster.remote_errors import by_name
from daemon.dashboard.live_log_buffer import Line, LogBuffer
from daemon.dashboard.live_outbox import Feed
from daemon.deploys.views.logs import LOG_LINES_MAX, log_nodes
from daemon.documents.apps import LogLine
from mesh.errors import FreecloudError, MissingError
from mesh.names import NodeId
from scheduler.app_logs import CURSORS_MAX, END_OF_TAIL
from scheduler.log_cursor import Cursor
from scheduler.runtimes.logs import shown_text
from scheduler.runtimes.messages import LogLines, LogsRequest

TAIL_SILENT_S_MAX = 2.0
TAIL_S_MAX = 8.0
"""The first batch waits this long at most for nodes that are slow, or too old to mark the end of their tail."""

GAP_S_MIN = 0.1
RETRY_EVERY_S = 1.0


async def follow_logs(services: Services, request: LogsRequest, feed: Feed) -> None:
    """Send the app's logs whenever it exists, and a problem whenever it does not."""
    wait_for_change = services.change_signal.reader()
    while True:
        if request.app not in services.ledger.state.apps:
            feed.put_problem(MissingError(f"app {request.app!r} not found", hint="see `freecloud apps list`"))
        while request.app not in services.ledger.state.apps:
            await wait_for_change(inf)
        await _Follower(services, request, feed).run()


class _Follower:
    """Follows the logs of an app until the app is removed."""

    def __init__(self, services: Services, request: LogsRequest, feed: Feed) -> None:
        self._services = services
        self._request = request
        self._feed = feed
        self._buffer = LogBuffer(request.lines_max)
        self._readers: dict[NodeId, trio.CancelScope] = {}
        self._cursors: defaultdict[NodeId, dict[str, Cursor]] = defaultdict(dict)
        self._failing: set[NodeId] = set()
        self._awaited = set(log_nodes(services, request.app)) - optional_log_nodes(services, request.app)
        self._tail_wait = trio.move_on_after(TAIL_SILENT_S_MAX)
        self._received = trio.lowlevel.ParkingLot()

    async def run(self) -> None:
        wait_for_change = self._services.change_signal.reader()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send)
            while self._request.app in self._services.ledger.state.apps:
                nodes = set(log_nodes(self._services, self._request.app))
                for node_id in self._readers.keys() - nodes:
                    self._readers.pop(node_id).cancel()
                for node_id in nodes - self._readers.keys():
                    self._readers[node_id] = trio.CancelScope()
                    nursery.start_soon(self._keep_reading, node_id, self._readers[node_id])
                await trio.sleep(GAP_S_MIN)
                await wait_for_change(trio.current_time() + RETRY_EVERY_S)
            nursery.cancel_scope.cancel()

    async def _keep_reading(self, node_id: NodeId, scope: trio.CancelScope) -> None:
        with scope:
            while True:
                await self._read(node_id)
                await trio.sleep(RETRY_EVERY_S)

    async def _read(self, node_id: NodeId) -> None:
        """Read one node's lines until the stream fails. A node that was read before is asked for what was missed."""
        lines_max = LOG_LINES_MAX if self._cursors[node_id] else self._request.lines_max
        request = LogsRequest(self._request.app, self._request.replica_id, lines_max, True)
        for cursor in self._cursors[node_id].values():
            cursor.rewind()
        since_ms = self._buffer.tail_start_ms
        optional = optional_log_nodes(self._services, request.app)
        async with self._services.logs.gather(request, [node_id], deadline=inf, optional=optional) as pieces:
            async for piece in pieces:
                if node_id in self._awaited:
                    self._tail_wait.relative_deadline = TAIL_SILENT_S_MAX
                if piece.error is not None:
                    self._add_failure(node_id, piece.error)
                    self._awaited.discard(node_id)
                elif piece.lines == END_OF_TAIL:
                    since_ms = 0
                    self._failing.discard(node_id)
                    self._awaited.discard(node_id)
                elif piece.lines is not None:
                    self._add_lines(node_id, piece.lines, since_ms)
                self._received.unpark_all()

    def _add_lines(self, node_id: NodeId, piece: LogLines, since_ms: int) -> None:
        cursors = self._cursors[node_id]
        cursor = cursors.pop(piece.replica_id, Cursor())
        cursors[piece.replica_id] = cursor
        if len(cursors) > CURSORS_MAX:
            del cursors[next(iter(cursors))]
        node = self._name(node_id)
        for line in piece.lines:
            if cursor.is_new(line.at_ms, line.text) and line.at_ms >= since_ms:
                self._buffer.add(Line(line.at_ms, node, piece.replica_id, line.stream, line.text))

    def _add_failure(self, node_id: NodeId, error: FreecloudError) -> None:
        if node_id not in self._failing:
            self._failing.add(node_id)
            text = f"cannot get logs from this node: {by_name(self._services, error)}"
            self._buffer.add(Line(wall_ms(), self._name(node_id), None, "freecloud", text))

    def _name(self, node_id: NodeId) -> str:
        member = self._services.ledger.state.members.get(node_id)
        return member.name if member else node_id

    async def _send(self) -> None:
        await self._wait_for_tails()
        self._buffer.end_tail()
        app, replica_id = self._request.app, self._request.replica_id
        if replica_id and not self._buffer and replica_id not in self._services.ledger.state.assignments:
            what = f"{app} has no replica {replica_id!r} and no logs from one"
            self._feed.put_problem(MissingError(what, hint=f"see `freecloud apps show {app}`"))
            await self._wait_for_lines()
        reset = True
        while True:
            lines, dropped = self._buffer.take()
            self._feed.put_data({"reset": reset, "lines": [_document(line) for line in lines], "dropped": dropped})
            reset = False
            await self._feed.wait_taken()
            if not self._buffer:
                await trio.sleep(GAP_S_MIN)
                await self._wait_for_lines()

    async def _wait_for_tails(self) -> None:
        with trio.move_on_after(TAIL_S_MAX), self._tail_wait:
            while self._awaited:
                await self._received.park()

    async def _wait_for_lines(self) -> None:
        while not self._buffer:
            await self._received.park()


def _document(line: Line) -> LogLine:
    text = shown_text(line.stream, line.text)
    return {"at": when(line.at_ms), "node": line.node, "replica": line.replica, "stream": line.stream, "text": text}
