"""Tracks uploads in progress, so that garbage collection spares the chunks that they have not committed yet.

The collector asks every node for the age of its oldest unfinished upload. That costs one RPC per node, whereas
reservations would cost one per chunk. An unreachable node is assumed to have an upload of the maximum age.

A part-time node may sleep for days, so its silence counts only as an upload of age `PART_TIME_S`. In return it renews
the chunks of any upload that took longer (`storage.objects.service`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

import trio

from mesh.errors import FreecloudError
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer
from storage.replication.chunk_calls import UPLOADS, AskUploads, OldestUpload

UPLOAD_S_MAX = 6 * 3600.0
"""The time limit for uploading one object."""

LATE_S = 1800.0
"""How long a proposal may take to reach a leader after its node failed or was killed. The kernel retransmits for a
quarter of an hour.
"""

PART_TIME_S = 20.0
"""The age of the oldest upload that a silent part-time node is assumed to have."""

REQUEST_S, REQUEST_PART_TIME_S = 10.0, 2.0
TRIES, RETRY_S = 3, 5.0
"""A node is asked several times, because one broken link would otherwise delay garbage collection for hours."""


class RunningUpload:
    may_be_proposed = True

    @contextmanager
    def unproposed(self) -> Iterator[None]:
        """Mark work that comes before any proposal. An upload that fails in it can never become an object."""
        self.may_be_proposed = False
        yield
        self.may_be_proposed = True


class Uploads:
    """Tracks this node's unfinished uploads, and finds the oldest one in the mesh.

    Args:
        peers: Sends requests to other nodes.
        server: Receives their requests.
        members: Returns the always-on nodes, including this one if it is always-on.
        part_time: Returns the part-time nodes, each with whether it appears to be awake.
        is_part_time: Returns whether this node is one of them.
        boottime: Returns monotonic seconds that include system suspend.
        is_first_start: The node has never run before, so no proposal from an earlier run can be pending.
    """

    def __init__(
        self,
        peers: Peers,
        server: RpcServer,
        *,
        members: Callable[[], Sequence[NodeId]],
        boottime: Callable[[], float],
        part_time: Callable[[], Mapping[NodeId, bool]] = dict,
        is_part_time: Callable[[], bool] = bool,
        is_first_start: bool = False,
    ) -> None:
        self._peers = peers
        self._members = members
        self._part_time = part_time
        self._is_part_time = is_part_time
        self._was_part_time = False  # when any upload of this run began; the role may change during an upload
        self._boottime = boottime
        self._running: dict[int, float] = {}  # when each began
        self._count = 0
        self._late: dict[int, tuple[float, float]] = {}
        """Failed uploads, grouped by second as there may be thousands: the first start and the last failure."""
        if not is_first_start:
            self._note_late(boottime() - UPLOAD_S_MAX)  # the outcomes of the previous boot's uploads are unknown
        server.register(UPLOADS, self._serve)

    @contextmanager
    def running(self) -> Iterator[RunningUpload]:
        """Track an upload from its first stored chunk until the index references all of them."""
        self._count += 1
        self._was_part_time |= self._is_part_time()
        number, began = self._count, self._boottime()
        self._running[number] = began
        upload = RunningUpload()
        try:
            yield upload
        except BaseException:
            if upload.may_be_proposed:
                self._note_late(began)
            raise
        finally:
            del self._running[number]

    def may_be_collected(self, stored_at: float) -> bool:
        """Check whether other nodes may have deleted chunks that this node stored at that boottime and has not used."""
        return self._boottime() - stored_at >= PART_TIME_S and (self._was_part_time or self._is_part_time())

    def _note_late(self, began: float) -> None:
        now = self._boottime()
        first, _ = self._late.get(int(now), (began, now))
        self._late[int(now)] = min(first, began), now

    def oldest_s(self) -> float:
        """Return the age of the oldest upload that may still become an object; 0 if there is none."""
        now = self._boottime()
        self._late = {second: late for second, late in self._late.items() if now < late[1] + LATE_S}
        return now - min([now, *self._running.values(), *(began for began, _ in self._late.values())])

    async def all_began_after(self) -> float:
        """Return a trio time before which no upload that may still become an object began, on any node."""
        asked_at = trio.current_time()
        began = [asked_at]

        async def ask(node_id: NodeId) -> None:
            oldest_s = UPLOAD_S_MAX + LATE_S
            for tries_left in reversed(range(TRIES)):
                try:
                    response = await self._peers.call(
                        node_id, UPLOADS, AskUploads(), deadline=trio.current_time() + REQUEST_S
                    )
                except FreecloudError:
                    await trio.sleep(RETRY_S if tries_left else 0)
                else:
                    oldest_s = response.began_s_ago
                    break
            began.append(asked_at - oldest_s)

        async def ask_part_time(node_id: NodeId, is_awake: bool) -> None:
            oldest_s, deadline = PART_TIME_S, asked_at + REQUEST_PART_TIME_S
            if is_awake:
                with suppress(FreecloudError):  # it has just fallen asleep
                    oldest_s = (await self._peers.call(node_id, UPLOADS, AskUploads(), deadline=deadline)).began_s_ago
            began.append(asked_at - oldest_s)

        async with trio.open_nursery() as nursery:
            for node_id in self._members():
                nursery.start_soon(ask, node_id)
            for node_id, is_awake in self._part_time().items():
                nursery.start_soon(ask_part_time, node_id, is_awake)
        return min(began)

    async def _serve(self, caller: Caller, request: AskUploads) -> OldestUpload:
        return OldestUpload(self.oldest_s())
