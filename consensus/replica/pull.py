"""The protocol by which observers pull the committed log from any peer.

Observers are not in the Raft configuration, so they add no work for the leader. An observer long-polls one peer at a
time for the entries after its own last one. Responses hold only committed entries, so any trusted peer can serve them
and requests can be repeated.

`Puller` decides which peer to ask and when; it does no I/O.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence

from consensus.raft.messages import Configuration, LogEntry, SnapshotMeta
from mesh.dataclass import dataclass
from mesh.machine import NO_DEADLINE
from mesh.names import MeshId, NodeId
from mesh.versioned import Codec, Limits

PULL = Codec(Limits(total_bytes_max=1024 * 1024 + 64 * 1024, bytes_max=1024 * 1024))

CHUNK_BYTES = 256 * 1024
"""Snapshot chunk size; small, so that entries and heartbeats still get through on a slow link."""

WAIT_S = 5.0
"""How long a peer may hold a long poll. Every response also reports how stale that peer is."""

ANSWER_S = 3.0
"""Time allowed for a pull response, on top of the long poll's wait."""

POLL_PEERS_S = 1.0
"""Interval for polling peers in rotation, by a replica without a leader or an observer whose sources are all stale."""

NEVER_MS = 2**53
"""The `heard_ms_ago` of a node that has not heard of a leader since boot."""

STALE_S = 2 * WAIT_S
"""A peer that last heard of a leader this long ago is a stale source, as when two observers pull from each other.

A healthy node two hops from the leader can lag by two long polls.
"""

GAP = "fenced.gap"
"""Error code: the requester cannot catch up from the log, because a recovery gave up some of the group's data."""

NEWER = "fenced.newer"
"""Error code: the requester has committed entries that a main node lost in a rollback, before it continued alone."""

PAST_THE_END = 2**53
"""A pull from this index returns the peer's position and no entries."""

BACKOFF_S_MIN, BACKOFF_S_MAX = 0.1, 2.0
SNAPSHOT_BYTES_MAX = 1024 * 1024 * 1024


@PULL.message("pull.request")
@dataclass(frozen=True, slots=True)
class PullRequest:
    """Requests the committed entries after the given index and term; index 0 requests all of them."""

    mesh_id: MeshId
    group: int
    epoch: int
    after_index: int
    after_term: int
    wait_ms: int


@PULL.message("pull.snapshot-request")
@dataclass(frozen=True, slots=True)
class SnapshotChunkRequest:
    mesh_id: MeshId
    group: int
    epoch: int
    index: int  # which snapshot; 0: the newest
    offset: int


@PULL.message("pull.answer")
@dataclass(frozen=True, slots=True)
class PullAnswer:
    """A peer's reply to a request for committed entries: the entries, or a flag that a snapshot is needed.

    It also carries the leader, term, commit index and configuration as that peer knows them.
    """

    epoch: int
    commit: int
    leader: NodeId | None
    term: int
    configuration: Configuration
    heard_ms_ago: int  # since the responder last heard from a leader, directly or through other nodes
    entries: tuple[LogEntry, ...]
    use_snapshot: bool


@PULL.message("pull.piece")
@dataclass(frozen=True, slots=True)
class PulledChunk:
    """One chunk of a Raft snapshot, sent to a peer that requested it.

    A sender that lacks one of the state machine's data files has no usable snapshot. It sends an empty chunk that only
    reports how far the log is committed, because the requester may be the last node that can rebuild the file from
    those entries.
    """

    meta: SnapshotMeta
    offset: int
    payload: bytes
    done: bool


@dataclass(frozen=True, slots=True)
class Pull:
    """Asks the I/O layer to request committed entries or a snapshot chunk from a peer.

    Report the outcome to `Puller.answered` or `Puller.failed`, with this request's `number`.
    """

    number: int
    to: NodeId
    request: PullRequest | SnapshotChunkRequest
    timeout_s: float


@dataclass(frozen=True, slots=True)
class PulledSnapshot:
    meta: SnapshotMeta
    payload: bytes


class Puller:
    """Schedules requests to peers for committed entries, one at a time, staying with one peer while it responds.

    Args:
        mesh_id: This node's mesh.
        group: The group number.
        epoch: Returns the log's current epoch. Sending an outdated one could get this node fenced.
        position: Returns the index and term of the last local entry that is durable and committed.
        rng: For jitter and the choice of the first peer.
    """

    def __init__(
        self,
        mesh_id: MeshId,
        group: int,
        *,
        epoch: Callable[[], int],
        position: Callable[[], tuple[int, int]],
        rng: random.Random,
    ) -> None:
        self.mesh_id = mesh_id
        self._group = group
        self._epoch = epoch
        self._position = position
        self._rng = rng
        self._sources: list[NodeId] = []
        self._number = 0
        self._in_flight: Pull | None = None
        self._answer_until = NO_DEADLINE
        self._next_at = NO_DEADLINE
        self._backoff_s = BACKOFF_S_MIN
        self._running = False
        self._long_poll = True
        self._stale_answers = 0  # in a row
        self._failures = 0  # consecutive requests that failed or reached a stale peer
        self.all_failed = False  # every source failed or was stale, and none has recovered since
        self._chunks: bytearray | None = None  # a snapshot is being fetched
        self._meta: SnapshotMeta | None = None
        self._due: Pull | None = None
        self._last: NodeId | None = None  # the peer that was asked last

    @property
    def is_running(self) -> bool:
        return self._running

    @property
    def is_fetching(self) -> bool:
        """Whether a snapshot transfer is in progress."""
        return self._chunks is not None

    def set_sources(self, sources: Sequence[NodeId], now: float) -> None:
        """Set the peers to fetch committed entries from. The current peer stays first while it is among them."""
        if self._chunks is not None and self._last is not None:
            sources = [*sources, self._last]  # the peer that offered a snapshot may be the only one that has it
        fresh = sorted(set(sources) - set(self._sources))
        self._rng.shuffle(fresh)
        self._sources = [node for node in self._sources if node in sources] + fresh
        if self._in_flight is not None and self._in_flight.to not in self._sources:
            self._abandon(now)
        elif fresh and self._next_at != NO_DEADLINE and self._in_flight is None:
            self._next_at = now

    def start(self, now: float, *, long_poll: bool = True) -> None:
        """Start fetching committed entries: with long polls, or else with periodic non-blocking requests."""
        self._long_poll = long_poll
        if not self._running:
            self._running = True
            self._next_at = now

    def expedite(self, now: float) -> None:
        """Send the next request for committed entries now, unless one is in flight."""
        if self._running and self._in_flight is None:
            self._next_at = now

    def stop(self) -> None:
        """Stop fetching committed entries from peers, and ignore any response that is in flight."""
        self._running = False
        self._in_flight = self._due = None
        self._answer_until = self._next_at = NO_DEADLINE
        self._drop_chunks()

    def pause(self) -> None:
        """Stop fetching entries, and start with another peer next time, because the current one may never respond."""
        if self._in_flight is not None:
            self._put_last(self._in_flight.to)
        self.stop()

    def next_deadline(self) -> float:
        return min(self._answer_until, self._next_at)

    def tick(self, now: float) -> None:
        """Time out an overdue request, and issue the next one if it is due."""
        if self._in_flight is not None and now >= self._answer_until:
            self._abandon(now)
        if self._in_flight is None and now >= self._next_at:
            self._request(now)

    def take(self) -> Pull | None:
        """Return the next request for committed entries or a snapshot chunk to send, at most once."""
        due, self._due = self._due, None
        return due

    def answered(self, now: float, number: int, answer: PullAnswer | PulledChunk) -> PullAnswer | PulledSnapshot | None:
        """Handle a response, and return the entries or complete snapshot to store, if any.

        The next request waits for `schedule_next`, so that entries are not requested again while they are being
        written.
        """
        if self._in_flight is None or number != self._in_flight.number:
            return None
        if isinstance(answer, PulledChunk) and not (answer.offset or answer.payload):
            self._abandon(now)
            return PulledSnapshot(answer.meta, b"")
        request, self._in_flight = self._in_flight, None
        self._answer_until = NO_DEADLINE
        self._backoff_s = BACKOFF_S_MIN
        if isinstance(answer, PullAnswer):
            self._drop_chunks()
            self._rate_source(request.to, answer)
            if answer.use_snapshot:
                self._chunks = bytearray()
                self._next_at = now
            return answer
        return self._receive_chunk(now, answer)

    def schedule_next(self, now: float) -> None:
        """Schedule the next request for committed entries, now that the last ones received are on disk."""
        if self._running and self._in_flight is None and self._next_at == NO_DEADLINE:
            all_stale = self._stale_answers >= max(1, len(self._sources))
            self._next_at = now if self._long_poll and not all_stale else now + POLL_PEERS_S
            if not self._long_poll and self._last is not None:
                self._put_last(self._last)

    def failed(self, now: float, number: int) -> None:
        """Handle a request for committed entries or a snapshot chunk that timed out or was refused."""
        if self._in_flight is not None and number == self._in_flight.number:
            self._abandon(now)

    def request_from_start(self, now: float, number: int) -> None:
        """Ask the same peer for its log from the beginning, after it refused to continue from the last local entry."""
        if self._in_flight is not None and number == self._in_flight.number:
            self._request(now, from_start=True)

    def _rate_source(self, source: NodeId, answer: PullAnswer) -> None:
        """Switch to another peer if this one has no new entries and has lost contact with the leader."""
        has_entries = bool(answer.entries) or answer.use_snapshot
        if has_entries or answer.heard_ms_ago <= STALE_S * 1000:
            self._stale_answers = self._failures = 0
            self.all_failed = False
        else:
            self._stale_answers += 1
            self._note_failure()
            self._put_last(source)

    def _note_failure(self) -> None:
        self._failures += 1
        self.all_failed = self.all_failed or self._failures >= len(self._sources)

    def _put_last(self, source: NodeId) -> None:
        if source in self._sources:
            self._sources.remove(source)
            self._sources.append(source)

    def _receive_chunk(self, now: float, chunk: PulledChunk) -> PulledSnapshot | None:
        chunks = self._chunks
        if chunks is None or (self._meta not in (None, chunk.meta)) or chunk.offset != len(chunks):
            self._drop_chunks()  # the peer switched snapshots: start over from our last entry
            self._next_at = now
            return None
        self._meta = chunk.meta
        chunks += chunk.payload
        if not chunk.done and len(chunks) <= SNAPSHOT_BYTES_MAX:
            self._next_at = now
            return None
        self._drop_chunks()
        if not chunk.done:
            self._next_at = now + BACKOFF_S_MAX
            return None
        return PulledSnapshot(chunk.meta, bytes(chunks))

    def _request(self, now: float, *, from_start: bool = False) -> None:
        if not self._sources:
            self._next_at = now + BACKOFF_S_MAX
            return
        self._number += 1
        self._next_at = NO_DEADLINE
        index, term = (0, 0) if from_start else self._position()
        # Do not long-poll a possibly stale peer until all the others have been tried.
        is_rotating = 0 < self._stale_answers < len(self._sources)
        wait_s = WAIT_S if self._long_poll and not is_rotating else 0.0
        request: PullRequest | SnapshotChunkRequest
        if self._chunks is not None:
            wait_s = 0.0
            at = self._meta.index if self._meta is not None else 0
            request = SnapshotChunkRequest(self.mesh_id, self._group, self._epoch(), at, len(self._chunks))
        else:
            request = PullRequest(self.mesh_id, self._group, self._epoch(), index, term, int(wait_s * 1000))
        self._last = self._sources[0]
        self._in_flight = self._due = Pull(self._number, self._sources[0], request, wait_s + ANSWER_S)
        self._answer_until = now + wait_s + ANSWER_S

    def _abandon(self, now: float) -> None:
        """Abandon the current request, move its peer to the end of the list, and back off."""
        assert self._in_flight is not None
        request, self._in_flight = self._in_flight, None
        self._note_failure()
        self._due = None
        self._answer_until = NO_DEADLINE
        self._drop_chunks()
        self._put_last(request.to)
        self._next_at = now + self._backoff_s * (0.5 + self._rng.random())
        self._backoff_s = min(BACKOFF_S_MAX, 2 * self._backoff_s)

    def _drop_chunks(self) -> None:
        self._chunks = None
        self._meta = None
