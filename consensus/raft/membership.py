"""Raft membership: the configuration in effect at each log index, and which changes are allowed.

A configuration takes effect when its entry is appended, committed or not, and reverts if the entry is truncated (thesis
§4.1). A change of voters uses joint consensus, in which every decision needs both majorities. The leader appends the
final configuration once the joint one is applied (thesis §4.3).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from consensus.raft import quorum
from consensus.raft.log_view import LogView
from consensus.raft.messages import RAFT, Configuration, EntryKind, LogEntry, SnapshotMeta
from mesh.names import NodeId

CATCH_UP_ENTRIES_MAX = 64
"""A learner counts as caught up when it is at most this many entries (one batch) behind the leader."""


class Membership:
    """The Raft configurations in the log, oldest first. The last one is in effect."""

    def __init__(self, log: LogView) -> None:
        self._log = log
        self._history: list[tuple[int, Configuration]] = [(log.snapshot.index, log.snapshot.configuration)]
        self.current = self._history[-1][1]
        self.current_index = self._history[-1][0]
        self.everyone: tuple[NodeId, ...] = ()
        # Scan the whole log before any timer can fire, so that replay never exposes an older, smaller configuration.
        entries = log.entries(log.first_index, log.last_index) if log.last_index >= log.first_index else ()
        self.note_appended(entry for entry in entries if entry.index > log.snapshot.index)
        self._refresh()

    @property
    def is_pending(self) -> bool:
        """Whether the current configuration is still uncommitted."""
        return self.current_index > self._log.commit

    def committed(self) -> Configuration:
        return self.at(self._log.commit)

    def at(self, index: int) -> Configuration:
        """Return the configuration in effect at `index`, which a snapshot at that index must include."""
        return next(configuration for position, configuration in reversed(self._history) if position <= index)

    def was_promoted_after(self, node_id: NodeId, index: int) -> bool:
        """Return whether a log entry after `index`, committed or not, made the node a voter."""
        before: Configuration | None = None
        for position, configuration in self._history:
            if position > index and configuration.is_voter(node_id) and not (before and before.is_voter(node_id)):
                return True
            before = configuration
        return False

    def note_appended(self, entries: Iterable[LogEntry]) -> bool:
        """Record the CONFIG entries among newly appended entries, and return whether there were any."""
        found, config = False, EntryKind.CONFIG  # hoisted: the enum lookup would double the cost of the loop
        for entry in entries:
            if entry.kind is config:
                self._history.append((entry.index, RAFT.decode(entry.payload, Configuration)))
                found = True
        if found:
            self._refresh()
        return found

    def note_truncated(self, index: int) -> bool:
        """Drop the configurations from `index` on, and return whether the current configuration changed."""
        before = len(self._history)
        while self._history[-1][0] >= index:
            self._history.pop()
        self._refresh()
        return len(self._history) < before

    def note_restored(self, snapshot: SnapshotMeta) -> None:
        """Reset the configuration history to that of a snapshot that has replaced the log."""
        self._history = [(snapshot.index, snapshot.configuration)]
        self._refresh()

    def note_compacted(self, snapshot: SnapshotMeta) -> None:
        """Drop the configurations older than the one in effect at the snapshot's index."""
        while len(self._history) > 1 and self._history[1][0] <= snapshot.index:
            self._history.pop(0)

    def _refresh(self) -> None:
        self.current_index, self.current = self._history[-1]
        self.everyone = self.current.everyone()

    def may_campaign(self, node_id: NodeId) -> bool:
        """Return whether the node may campaign for leadership.

        A voter in either half of the current configuration may, because an incoming voter might be the only one with
        the newest committed entries. So may a voter whose removal is uncommitted, because it might be the only one with
        that entry (thesis §4.2.2). A learner may not.
        """
        if self.current.is_voter(node_id):
            return True
        return self.is_pending and self.committed().is_voter(node_id)


def next_configuration(
    current: Configuration,
    voters: frozenset[NodeId],
    learners: frozenset[NodeId],
    *,
    main: NodeId | None = None,
    is_caught_up: Callable[[NodeId], bool],
    is_alive: Callable[[NodeId], bool],
) -> Configuration | str:
    """Return the configuration to append for a membership change (joint if voters change), or the reason to refuse it.

    Args:
        current: The current configuration, committed and not joint.
        voters: The requested voters.
        learners: The requested learners. A replica in neither set is removed.
        main: The requested main node, if there are two voters.
        is_caught_up: Returns whether a replica is near the end of the leader's log.
        is_alive: Returns whether the leader heard from a replica within an election timeout.
    """
    if not voters:
        return "a group needs a voter"
    if voters & learners:
        return "a replica is either a voter or a learner"
    if main is not None and (main not in voters or len(voters) != 2):
        return "a main node is one of two voters"
    solo = current.solo if voters == current.voters else None
    wanted = Configuration(voters, frozenset(), learners, main, solo=solo)
    if wanted == current:
        return "nothing would change"
    for node_id in sorted(voters - current.voters):
        # Promotion is an operation of its own on a learner, never a side effect.
        if node_id not in current.learners:
            return f"{node_id} has to be a learner first"
        if not is_alive(node_id) or not is_caught_up(node_id):
            return f"{node_id} has not caught up yet"
    if not quorum.is_quorum(wanted, [node_id for node_id in sorted(voters) if is_alive(node_id)]):
        return "the voters that remain would have no live quorum"
    if (voters, main) == (current.voters, current.main) or voters == {current.main}:
        return wanted  # every quorum stays, or includes the main node as before
    return Configuration(voters, current.voters, learners, main, current.main)


def left_configuration(joint: Configuration) -> Configuration:
    """Return the final configuration that follows a joint one."""
    assert joint.is_joint, "only a joint configuration is left"
    return Configuration(joint.voters, frozenset(), joint.learners, joint.main)
