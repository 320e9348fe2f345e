"""Serves committed entries to peers that pull the log outside Raft, and snapshots to peers that are far behind."""

from __future__ import annotations

from collections.abc import Callable

from consensus.log.log_mirror import LogMirror
from consensus.raft.messages import LogEntry, SnapshotMeta, Solo
from consensus.raft.solo import is_other_branch
from consensus.replica.epochs import epoch_number, epoch_of
from consensus.replica.pull import GAP, NEVER_MS, NEWER, PullAnswer, PulledChunk, PullRequest, SnapshotChunkRequest
from mesh.errors import RefusedError
from mesh.machine import NO_DEADLINE
from mesh.names import MeshId, NodeId

KEEP_S = 60.0
"""An encoded snapshot is dropped after this long without a request, because it may be as large as the whole state."""

BATCH_ENTRIES_MAX = 512
BATCH_BYTES_MAX = 512 * 1024


class OutgoingSnapshot:
    """An encoded snapshot, cached while peers fetch it.

    It is taken from the state machine at its applied index. That is newer than the snapshot on disk, holds only
    committed entries, and needs no disk read.

    Args:
        take: Makes a snapshot of the current state.
        chunk_bytes: The chunk size.
    """

    def __init__(self, take: Callable[[], tuple[SnapshotMeta, bytes]], chunk_bytes: int) -> None:
        self._take = take
        self._chunk_bytes = chunk_bytes
        self._kept: tuple[SnapshotMeta, bytes] | None = None
        self.drop_at = NO_DEADLINE

    @property
    def index(self) -> int | None:
        """The index of the snapshot being fetched, if any."""
        return None if self._kept is None else self._kept[0].index

    def chunk(self, index: int, offset: int, *, at_least: int, now: float) -> PulledChunk:
        """Return the chunk at `offset` of snapshot `index`, or the first chunk of another snapshot if it is gone.

        Concurrent transfers share one snapshot, because taking a newer one would restart those in progress.

        Args:
            index: The snapshot's index; 0 for any.
            offset: The byte offset.
            at_least: The lowest usable snapshot index, because the log reaches no further back.
            now: The current time.
        """
        kept = self._kept
        if kept is None or kept[0].index < at_least or (offset == 0 and index not in (0, kept[0].index)):
            kept = self._take()
        if kept[0].index != index or offset > len(kept[1]):
            offset = 0
        self._kept = kept
        self.drop_at = now + KEEP_S
        meta, payload = kept
        end = offset + self._chunk_bytes
        return PulledChunk(meta, offset, payload[offset:end], end >= len(payload))

    def drop_before(self, term: int) -> None:
        """Drop the cached snapshot if its term is older than `term`."""
        if self._kept is not None and self._kept[0].term < term:
            self._kept, self.drop_at = None, NO_DEADLINE

    def tick(self, now: float) -> None:
        if now >= self.drop_at:
            self._kept, self.drop_at = None, NO_DEADLINE


def check_request(request: PullRequest | SnapshotChunkRequest, mesh_id: MeshId, epoch: int) -> None:
    """Refuse a request for log data from another cluster, or from a node that has seen a later disaster recovery.

    Raises:
        RefusedError: `pull.foreign` or `pull.behind`.
    """
    if request.mesh_id != mesh_id:
        raise RefusedError("the request is for a different mesh", code="pull.foreign")
    if request.epoch > epoch:
        raise RefusedError("this node has not seen the latest recovery yet", code="pull.behind")


def check_branch(request: PullRequest, solo: Solo, *, applied: int, last: int | None) -> None:
    """Refuse a node that has committed entries which the main node lacked when it continued alone.

    Args:
        applied: The last entry that this node knows to be committed.
        last: The end of the log if this node is the leader, beyond which nothing can be committed.

    Raises:
        RefusedError: `NEWER`. The requester must stop and keep its data.
    """
    index = request.after_index
    is_beyond = last is not None and index > last and request.after_term > 0  # term 0 only asks for the position
    if is_beyond or (index <= applied and is_other_branch(solo, index, request.after_term)):
        raise RefusedError(
            "the requesting node has changes that the main node has lost",
            why=f"entry {index} of term {request.after_term} is not in the main node's log",
            code=NEWER,
        )


def pull_answer(
    request: PullRequest,
    log: LogMirror,
    *,
    applied: int,
    epoch: int,
    leader: NodeId | None,
    term: int,
    age_s: float,
    gap_term: int = 0,
) -> PullAnswer:
    """Return the locally committed entries that follow the requester's last entry.

    `gap_term` is the term of a disaster recovery that accepted data loss. Entries are never served across it, because
    the requester would keep data that the group gave up. A requester with entries from before that recovery is refused
    with `GAP` and moves its data to lost+found. One with an empty log gets a snapshot.

    Raises:
        RefusedError: `fenced.diverged`: the requester has a different entry at that index.
    """
    after = request.after_index
    if after > applied and request.epoch < epoch:
        raise _diverged(f"entry {after} was not committed in epoch {epoch_number(epoch)}")
    is_before_gap = request.after_term < gap_term and epoch_of(gap_term) <= epoch  # else the gap is not durable yet
    if is_before_gap and after and request.epoch < epoch_of(gap_term):
        raise _diverged(
            f"epoch {epoch_number(epoch_of(gap_term))} was recovered without some data of the previous epoch", GAP
        )
    use_snapshot = is_before_gap or after < log.base or not log.reaches_snapshot
    entries: tuple[LogEntry, ...] = ()
    if not use_snapshot and after <= applied:
        ours = log.term_at(after)
        if ours is None:
            use_snapshot = True  # compacted at exactly this index, so the terms cannot be compared
        elif ours != request.after_term:
            raise _diverged(f"entry {after} is of term {ours} here and of term {request.after_term} there")
        else:
            entries = log.batch(after + 1, applied, entries_max=BATCH_ENTRIES_MAX, bytes_max=BATCH_BYTES_MAX)
    return PullAnswer(
        epoch=epoch,
        commit=applied,
        leader=leader,
        term=term,
        configuration=log.configuration_at(applied),
        heard_ms_ago=min(int(age_s * 1000), NEVER_MS) if age_s != float("inf") else NEVER_MS,
        entries=entries,
        use_snapshot=use_snapshot and after < applied,
    )


def _diverged(why: str, code: str = "fenced.diverged") -> RefusedError:
    return RefusedError(
        "the requesting node's Raft log has diverged from the mesh",
        why=why,
        hint="it must resync from an empty log",
        code=code,
    )
