"""Registers this boot (run of the node) in the cluster state, and stops the node if it was removed or replaced.

The cluster state records one Raft log id and one boot per node. That detects three faults, each with its own message:
the state directory is an old copy, the Raft log was lost, or another copy of the directory is running.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from typing import TYPE_CHECKING

import trio

from consensus.ledger.boot import BootRecord
from consensus.ledger.ledger_entries import ChangeMember, RegisterBoot
from consensus.ledger.records import BootMark, Member, MemberStatus
from daemon.base.changes import ChangeSignal
from daemon.cluster.rejoin import MemberSettings, member_update
from daemon.config.home import Home, sync_folder, write_atomically
from mesh import file_checks
from mesh.errors import ExhaustedError, FencedError, OutcomeUnknown, RefusedError, UnavailableError
from mesh.names import NodeId

if TYPE_CHECKING:
    from consensus.ledger.clone_checks import CloneGuard
    from consensus.ledger.ledger import Ledger


PROPOSE_S = 10.0
RETRY_AFTER_S = 2.0


class RaftStatePath(Enum):
    """The files and folders of a node's Raft state, which are moved to lost+found if that state is invalid.

    The node keeps its identity, and fetches the state again from its peers.
    """

    LOG = "log"
    SNAPSHOTS = "snapshots"
    PARTS = "parts"
    BOOT = "boot"


class ResyncRequired(Exception):
    """Raised when this node's Raft state is invalid: it moves to lost+found, and the node restarts as a learner.

    Args:
        reason: The explanation for the user.
        is_abandoned: The state belongs to an epoch that the mesh abandoned in a recovery.
    """

    def __init__(self, reason: str, *, is_abandoned: bool = False) -> None:
        super().__init__(reason)
        self.is_abandoned = is_abandoned


class JoinedAsUntrusted(Exception):
    """Raised when the node has joined as an untrusted member, so that it restarts without Raft or gossip."""


class FencingCheck:
    """Checks whether this node must stop because it was removed, or a copy of its state directory replaced it.

    Each boot (run of a node) registers itself in the cluster state. A lagging local copy of that state shows an earlier
    boot, of this directory or of the one it was copied from. So until this boot appears there, only a removal stops the
    node. After that, any other boot in its place is a later one, of a clone.
    """

    def __init__(self, boot: BootMark) -> None:
        self._boot = boot
        self.boot_applied = trio.Event()
        self.is_registered = False  # the registration is committed, but not yet applied locally
        self._is_registering = False
        self._clone_error: FencedError | None = None

    @contextmanager
    def registering(self) -> Iterator[None]:
        """Mark this boot's registration as in flight for the duration of the block."""
        self._is_registering = True
        try:
            yield
        finally:
            self._is_registering = False

    def report_clone(self, error: FencedError) -> FencedError | None:
        """Record that a peer sees a clone of this node. Return the error if this boot must stop now, or else None.

        A boot does not stop while its registration is in flight: the entry could still fence the clone, and then both
        would stop.
        """
        self._clone_error = error
        return None if self._is_registering else error

    def check_no_clone(self) -> None:
        """Raise FencedError if a peer has reported a running clone of this node."""
        if self._clone_error is not None:
            raise self._clone_error

    def check_member(self, member: Member | None) -> FencedError | None:
        """Return an error if this node's member record shows that it was removed or replaced, or else None.

        Sets the `boot_applied` event when the record shows this boot.
        """
        if member is None:
            return None
        if member.status is MemberStatus.REMOVED:
            return removed_error()
        if member.boot == self._boot:
            self.boot_applied.set()
            return None
        return replaced_error("the cluster state") if self.boot_applied.is_set() else None


def replaced_error(source: str) -> FencedError:
    """Build the error for a node that was replaced by a later boot from a copy of its state directory."""
    return FencedError(
        "another copy of this state directory has replaced this node",
        why=f"according to {source}, that copy started later",
        hint="run only one copy; to add this machine as a new node, join with an empty --home",
        code="fenced.clone",
    )


def clone_running_error(source: str) -> FencedError:
    """Build the error for an unregistered boot that finds another copy of the node already running."""
    return FencedError(
        "another copy of this state directory is running",
        why=f"{source} is connected to that copy, which started first",
        hint="stop the other copy first, or join as a new node with an empty --home",
        code="fenced.clone",
    )


def removed_error() -> FencedError:
    """Build the error for a node that was removed from the mesh."""
    return FencedError(
        "this node was removed from the mesh",
        why="a removed node cannot rejoin with the same key",
        hint="join as a new node with another --home, or delete this state directory first",
        code="fenced.removed",
    )


def check_not_removed(home: Home) -> None:
    """Raise FencedError if an earlier boot recorded that this node was removed. Peers may not report it again."""
    if file_checks.exists(home.removed):
        raise removed_error()


def record_removal(home: Home, error: FencedError) -> None:
    """Write a marker file if the error says that this node was removed, because peers may not report it again."""
    if error.stable_code == "fenced.removed":
        write_atomically(home.removed, b"")


async def register(
    ledger: Ledger,
    node_id: NodeId,
    start: BootRecord,
    fencing: FencingCheck,
    *,
    new_store: bool,
    clone_guard: CloneGuard,
    change_signal: ChangeSignal,
) -> None:
    """Register this boot in the cluster state, retrying until there is a quorum.

    Raises:
        ResyncRequired: The state directory is an old copy, so its Raft state must be moved aside.
        FencedError: Another copy of the state directory is running, or the node was removed.
    """
    while True:
        entry = RegisterBoot(node_id, start.boot, new_store, start.follows, clone_guard.is_suspected)
        try:
            with fencing.registering():
                await _propose_with_retry(ledger, entry, change_signal, before=fencing.check_no_clone)
        except RefusedError as error:
            fencing.check_no_clone()
            if entry.copied and not clone_guard.is_suspected:
                continue  # the operator has meanwhile recovered the mesh from this Raft state
            if error.stable_code == "fenced.store" and ledger.is_leader and not new_store:
                # An earlier boot created this log but found no quorum. The node leads only because the operator ran a
                # recovery.
                new_store = True
                continue
            # After a recovery on another node, a former sole voter still lists only itself, but is not the leader.
            is_alone = ledger.is_leader and ledger.quorum().voters == (node_id,)
            raise _rejection_error(error, is_alone=is_alone) from error
        else:
            return


def _rejection_error(error: RefusedError, *, is_alone: bool) -> ResyncRequired | FencedError:
    """Choose the error for a rejected registration. Stale Raft state causes a resync, unless no other voter exists."""
    if error.stable_code in ("fenced.old", "fenced.store"):
        if not is_alone:
            return ResyncRequired(f"{error.what} ({error.why})")
        why, hint = (
            "the Raft log and the boot counter are from different points in time",
            "restore the whole state directory from one backup",
        )
        return FencedError(error.what, why=why, hint=hint, code="fenced.torn")
    return FencedError(error.what, why=error.why, hint=error.hint, code=error.stable_code)


async def announce(ledger: Ledger, node_id: NodeId, settings: MemberSettings, change_signal: ChangeSignal) -> None:
    """Propose an update of this node's member record if its addresses, settings or feature level have changed.

    A node that has just joined waits for that record, which its copy of the cluster state may still lack.
    """
    while (member := ledger.state.members.get(node_id)) is None:
        with trio.move_on_after(RETRY_AFTER_S):
            await change_signal.wait_after(change_signal.count)
    if (change := member_update(member, settings)) is not None:
        await _propose_with_retry(ledger, change, change_signal)


async def _propose_with_retry(
    ledger: Ledger,
    entry: RegisterBoot | ChangeMember,
    change_signal: ChangeSignal,
    before: Callable[[], None] = lambda: None,
) -> None:
    """Retry an idempotent proposal until it commits. `before` runs ahead of each attempt, and may raise to stop."""
    while True:
        before()
        seen = change_signal.count
        try:
            await ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)
        except (UnavailableError, OutcomeUnknown, ExhaustedError) as error:
            if error.stable_code == "limit.entry":
                raise  # the entry is too large, so a retry cannot help
            # There is no quorum, or waiting client proposals fill the queue. Retry after any change, which may mean a
            # quorum; the timeout covers changes that this node does not see.
            with trio.move_on_after(RETRY_AFTER_S):
                await change_signal.wait_after(seen)
        else:
            return


def delete_empty_raft_state(home: Home) -> None:
    """Delete the empty Raft state that was created before the node learned that it had joined as untrusted."""
    for part in (RaftStatePath.LOG, RaftStatePath.SNAPSHOTS, RaftStatePath.PARTS):
        shutil.rmtree(home.root / part.value)
    home.prepare()


def move_aside(home: Home, stamp: str) -> str:
    """Move the Raft state to lost+found/STAMP and return that path. The daemon never deletes anything there.

    The log moves first, so after a crash midway the next boot has a new log id and cannot vote.
    """
    folder = home.lost_and_found / stamp
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    sync_folder(home.lost_and_found)
    for part in RaftStatePath:
        path = home.root / part.value
        if file_checks.exists(path):
            path.rename(folder / part.value)
    sync_folder(folder)
    sync_folder(home.root)
    home.prepare()
    return str(folder)
