"""Copies the audit log to the other trusted nodes.

A node sends its own entries as it writes them. When another node starts, returns or fails, it also compares all its
segments with those of the others, and sends what they lack. An idle mesh sends nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field
from functools import partial

import trio

from daemon.audit.segments import Segments
from daemon.base.changes import ChangeSignal
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from mesh.backoff import Backoff
from mesh.dataclass import dataclass
from mesh.errors import FailedError, FreecloudError
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec

CALL_S = 20.0
PAUSE_S = 1.0
"""The time between two looks at the members, because a busy mesh signals a change with every Raft entry."""

WARN_AFTER_S = 60.0

AUDIT = Codec()


@AUDIT.message("audit.list")
@dataclass(frozen=True, slots=True)
class ListSegments:
    pass


@AUDIT.message("audit.listed")
@dataclass(frozen=True, slots=True)
class SegmentSizes:
    sizes: tuple[tuple[str, int], ...]


@AUDIT.message("audit.append")
@dataclass(frozen=True, slots=True)
class Append:
    name: str
    offset: int
    content: bytes


@AUDIT.message("audit.appended")
@dataclass(frozen=True, slots=True)
class Appended:
    size_bytes: int


LIST = Method("audit.list", ListSegments, SegmentSizes, AUDIT, Role.TRUSTED, Priority.BULK, CallType.UNARY)
APPEND = Method("audit.append", Append, Appended, AUDIT, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


@dataclass(slots=True)
class _Peer:
    boot: int
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    signal: ChangeSignal = field(default_factory=ChangeSignal)
    must_compare: bool = True
    due: set[str] = field(default_factory=set)
    sizes: dict[str, int] = field(default_factory=dict)  # of its copies of the segments that are due or still grow
    error: str = ""
    failing_since: float = 0.0


class Copies:
    """Sends this node's segments to the live trusted nodes, and stores theirs."""

    def __init__(self, core: NodeCore, segments: Segments, server: RpcServer) -> None:
        self._core = core
        self._segments = segments
        self._peers: dict[NodeId, _Peer] = {}
        server.register(LIST, self._list)
        server.register(APPEND, self._append)

    def send(self, names: Iterable[str]) -> None:
        """Start to copy these segments, which have grown."""
        for peer in self._peers.values():
            peer.due.update(names)
            peer.signal.notify()

    def warnings(self) -> list[str]:
        members, now = self._core.ledger.state.members, trio.current_time()
        return [
            f"cannot copy the audit log to {members[node_id].name}: {peer.error}"
            for node_id, peer in self._peers.items()
            if peer.error and now - peer.failing_since >= WARN_AFTER_S and node_id in members
        ]

    async def run(self) -> None:
        """Keep one sender for each live trusted node, until cancelled."""
        self._peers = {}
        async with trio.open_nursery() as nursery:
            while True:
                seen, live = self._core.change_signal.count, self._live_boots()
                ended = [node_id for node_id, peer in self._peers.items() if live.get(node_id) != peer.boot]
                for node_id in ended:
                    self._peers.pop(node_id).scope.cancel()
                for peer in self._peers.values() if ended else ():  # its last entries may have reached only this node
                    peer.must_compare = True
                    peer.signal.notify()
                for node_id in live.keys() - self._peers.keys():
                    self._peers[node_id] = _Peer(live[node_id])
                    nursery.start_soon(self._keep_sending, node_id, self._peers[node_id])
                await self._core.change_signal.wait_after(seen)
                await trio.sleep(PAUSE_S)

    def _live_boots(self) -> dict[NodeId, int]:
        core, boots = self._core, {}
        for node_id, member in core.ledger.state.active_members().items():
            if member.trusted and node_id != core.identity.node_id:
                seen = observed(core, node_id)
                if seen.state in ("alive", "suspect") and seen.record:
                    boots[node_id] = seen.record.boot_counter
        return boots

    async def _keep_sending(self, node_id: NodeId, peer: _Peer) -> None:
        backoff = Backoff(1.0, WARN_AFTER_S)
        with peer.scope:
            while True:
                seen, began = peer.signal.count, trio.current_time()
                try:
                    await self._send_due(node_id, peer)
                except (FreecloudError, OSError) as error:
                    peer.failing_since = peer.failing_since if peer.error else began
                    peer.error, peer.must_compare = str(error), True
                    await trio.sleep(backoff.failed())
                else:
                    peer.error = ""
                    backoff.reset()
                    await peer.signal.wait_after(seen)

    async def _send_due(self, node_id: NodeId, peer: _Peer) -> None:
        call = partial(self._core.peers.call, node_id)
        if peer.must_compare:
            peer.must_compare = False
            if own := await trio.to_thread.run_sync(self._segments.sizes):
                theirs = dict((await call(LIST, ListSegments(), deadline=deadline_in(CALL_S))).sizes)
                peer.due.update(name for name, size in own.items() if size > theirs.get(name, 0))
                peer.sizes = {name: theirs.get(name, 0) for name in peer.due}
        while peer.due:
            peer.due.remove(name := max(peer.due))
            offset = peer.sizes.pop(name, 0)
            for _ in range(2):  # the second time from where its copy really ends
                content = await trio.to_thread.run_sync(self._segments.read, name, offset)
                reached = (await call(APPEND, Append(name, offset, content), deadline=deadline_in(CALL_S))).size_bytes
                if reached >= offset:
                    break
                offset = reached
            part = name.partition("-")[0]
            peer.sizes = {each: size for each, size in peer.sizes.items() if each in peer.due or part not in each}
            peer.sizes[name] = reached

    async def _list(self, caller: Caller, request: ListSegments) -> SegmentSizes:
        try:
            return SegmentSizes(tuple((await trio.to_thread.run_sync(self._segments.sizes)).items()))
        except OSError as error:
            raise FailedError("cannot read the audit log", why=error.strerror or "") from error

    async def _append(self, caller: Caller, request: Append) -> Appended:
        return Appended(await self.store(request.name, request.offset, request.content))

    async def store(self, name: str, offset: int, content: bytes) -> int:
        """Store a piece of a segment from another node or from a backup. Return the size that was reached."""
        try:
            return await trio.to_thread.run_sync(self._segments.merge, name, offset, content)
        except OSError as error:
            raise FailedError("cannot write the audit log", why=error.strerror or "") from error
