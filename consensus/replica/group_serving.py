"""What a group's node gives to others: committed entries to observers, snapshots to whoever is far behind."""

from __future__ import annotations

from collections.abc import Callable

from consensus.log.log_mirror import LogMirror
from consensus.raft.messages import LogEntry, SnapshotMeta
from consensus.replica.epochs import epoch_number, epoch_of
from consensus.replica.pull import GAP, NEVER_MS, Piece, PieceRequest, PullAnswer, PullRequest
from mesh.errors import RefusedError
from mesh.machine import ASLEEP
from mesh.names import MeshId, NodeId

KEEP_S = 60.0
"""An encoded snapshot that nobody asked for in this time is let go: it may be as large as the state itself."""

BATCH_ENTRIES_MAX = 512
BATCH_BYTES_MAX = 512 * 1024


class OutgoingSnapshot:
    """The state as bytes while someone is fetching it.

    It is taken from the state machine at its applied index, not read from the disk: that is newer, everything in it
    is committed, and the disk is left alone.

    Args:
        take: Makes a snapshot of the present state.
        piece_bytes: How much is given at a time.
    """

    def __init__(self, take: Callable[[], tuple[SnapshotMeta, bytes]], piece_bytes: int) -> None:
        self._take = take
        self._piece_bytes = piece_bytes
        self._kept: tuple[SnapshotMeta, bytes] | None = None
        self.drop_at = ASLEEP

    @property
    def index(self) -> int | None:
        """Of the one that is being fetched."""
        return None if self._kept is None else self._kept[0].index

    def piece(self, index: int, offset: int, *, at_least: int, now: float) -> Piece:
        """The bytes from `offset` on of the snapshot at `index`, or the first ones of another if that is gone.

        Whoever begins while another one fetches gets the same: a newer one would end what the other has begun.

        Args:
            index: Which; 0: any.
            offset: Where to begin.
            at_least: A snapshot from before this index is of no use: the log does not reach back to it.
            now: The time.
        """
        kept = self._kept
        if kept is None or kept[0].index < at_least or (offset == 0 and index not in (0, kept[0].index)):
            kept = self._take()
        if kept[0].index != index or offset > len(kept[1]):
            offset = 0
        self._kept = kept
        self.drop_at = now + KEEP_S
        meta, payload = kept
        end = offset + self._piece_bytes
        return Piece(meta, offset, payload[offset:end], end >= len(payload))

    def drop_before(self, term: int) -> None:
        """One of an older term is of no use to anybody."""
        if self._kept is not None and self._kept[0].term < term:
            self._kept, self.drop_at = None, ASLEEP

    def tick(self, now: float) -> None:
        if now >= self.drop_at:
            self._kept, self.drop_at = None, ASLEEP


def check_asker(request: PullRequest | PieceRequest, mesh_id: MeshId, epoch: int) -> None:
    """Refuse who asks for another mesh's log, or comes from an epoch that is not ours yet.

    Raises:
        RefusedError: `pull.foreign` or `pull.behind`.
    """
    if request.mesh_id != mesh_id:
        raise RefusedError("the request is for a different mesh", code="pull.foreign")
    if request.epoch > epoch:
        raise RefusedError("this node has not seen the latest recovery yet", code="pull.behind")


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
    """What follows on the asker's last entry, as far as it is committed here.

    Nobody is led past `gap_term` by entries: he would have the data that the mesh has gone on without. Who has applied
    some in an older epoch is refused with `GAP`, and keeps that data in lost+found; who begins is given a snapshot.

    Raises:
        RefusedError: `fenced.diverged`: the asker holds another entry there. Both cannot be the mesh's history.
    """
    after = request.after_index
    if after > applied and request.epoch < epoch:
        raise _diverged(f"entry {after} was not committed in epoch {epoch_number(epoch)}")
    is_before_gap = request.after_term < gap_term and epoch_of(gap_term) <= epoch  # else that is not durable yet
    if is_before_gap and after and request.epoch < epoch_of(gap_term):
        raise _diverged(
            f"epoch {epoch_number(epoch_of(gap_term))} was recovered without some data of the previous epoch", GAP
        )
    use_snapshot = is_before_gap or after < log.base or not log.reaches_snapshot
    entries: tuple[LogEntry, ...] = ()
    if not use_snapshot and after <= applied:
        ours = log.term_at(after)
        if ours is None:
            use_snapshot = True  # cut just there: what follows would do for another history as well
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
