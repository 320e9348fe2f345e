"""Records each start of the node in the cluster state, so that a cloned or rolled-back state directory is detected.

It retries until there is a quorum, and the node waits briefly for it before reporting that it is ready.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress

import trio

from consensus.ledger.boot import begin_boot, boot_counter, note_registered
from consensus.ledger.clone_checks import CloneGuard
from consensus.ledger.ledger import Ledger
from consensus.ledger.records import Member
from consensus.log.disk import NoSpace, RealDisk
from consensus.log.log_store import LogStore
from daemon.base.changes import ChangeSignal
from daemon.cluster.fencing import FencingCheck, announce, register
from daemon.cluster.level_hold import forget_foreign_hold, wait_released
from daemon.cluster.origin import original_fingerprint, record_origin
from daemon.cluster.quarantine import quarantined_states
from daemon.cluster.rejoin import MemberSettings, as_admitted, forget_drained
from daemon.config.home import Home
from daemon.version import FEATURE_LEVEL
from mesh.errors import FreecloudError
from mesh.names import NodeId

SILENT_WAIT_S = 1.0
"""The time for which startup waits silently before it prints "waiting for a quorum"."""

NO_QUORUM_S = 3.0
"""The time after which a node that cannot reach a quorum reports ready anyway, with a notice."""

REGISTER_S = 10.0
"""The wait for this boot's registration when a quorum is reachable. Registration usually takes a second or two."""

LOG_MISSING_NOTICE = "this node's Raft log is missing: the node cannot vote until it has resynced from the other nodes"

MOVED_NOTICE = (
    "this state directory was copied, moved or restored, and continues as the only node of its mesh: do not start the "
    "original again (if other nodes joined after the copy was made, stop this one and join them with an empty --home)"
)


class Registration:
    """Identifies this boot (run of the node) and records it in the cluster state, so that clones are detected.

    The constructor does blocking I/O, so call it in a worker thread.

    Args:
        home: The state directory, which holds the boot counter and the files that detect copying.
        log: The open Raft log.
        settings: The addresses and settings to record once the boot is registered.
    """

    def __init__(self, home: Home, node_id: NodeId, log: LogStore, settings: MemberSettings) -> None:
        self._home = home
        self._settings = settings
        self._me = node_id
        forget_foreign_hold(home.root)
        disk = RealDisk(home.root)
        self._fingerprint = original_fingerprint(home, boot_counter(disk))
        self.start = begin_boot(disk, log.store_id, os.urandom, fingerprint=self._fingerprint)
        record_origin(home, self._fingerprint, self.start.boot.counter)
        self._new_store = log.created
        self._has_lost_log = False  # the mesh has another log id for this node, so the log was lost at some point
        self._damaged = quarantined_states(home)
        self.boot = self.start.boot
        self.clone_guard = CloneGuard(node_id, is_suspected=self.start.copied)
        self.fencing = FencingCheck(self.boot)
        self._decided = trio.Event()  # set when this boot is registered or is stopping
        self.may_have_clone = self.start.copied
        """Whether a clone of this node may be running, because the state directory is a copy or has lost its log.

        If so, this node does not gossip or run apps until its boot is registered.
        """

    @property
    def boot_applied(self) -> trio.Event:
        """The event that is set once this node sees that its current boot is registered in the cluster state."""
        return self.fencing.boot_applied

    def check_mesh_file(self, members: tuple[Member, ...]) -> bool:
        """Compare this boot with the node's record in the mesh file. A boot that has just joined is registered.

        Returns:
            Whether the Raft state was lost: the node was already a member, but its log is new.
        """
        mine = next((member for member in members if member.node_id == self._me), None)
        if mine is not None and mine.boot == self.boot:
            self._settings = as_admitted(self._settings)
            self.boot_applied.set()
            self._decided.set()
        self._has_lost_log = mine is not None and mine.boot.store_id != self.boot.store_id
        is_gone = self._new_store and mine is not None and mine.boot != self.boot
        self.may_have_clone = self.start.copied or is_gone
        return is_gone

    async def run(
        self, ledger: Ledger, change_signal: ChangeSignal, stop_with: Callable[[FreecloudError], None]
    ) -> None:
        """Register this boot in the cluster state, record that on disk, and then publish the node's settings.

        The registration is repeated if it does not show in the local cluster state. That can happen when two copies of
        a node have both lost their Raft state: the later one replaces this one's registration, but may then be stopped
        by a lagging peer.
        """
        try:
            while not self.boot_applied.is_set():
                await register(
                    ledger,
                    self._me,
                    self.start,
                    self.fencing,
                    new_store=self._new_store,
                    clone_guard=self.clone_guard,
                    change_signal=change_signal,
                )
                self.fencing.is_registered = True
                with trio.move_on_after(REGISTER_S):
                    await self.boot_applied.wait()
                self.fencing.is_registered = False
        except FreecloudError as error:
            stop_with(error)
            return
        # Allow voting before proposing anything else, because the quorum may need this node's vote.
        self.clone_guard.is_suspected = False
        disk = RealDisk(self._home.root)
        with suppress(NoSpace):  # harmless: the next boot presents a longer chain of earlier boots
            await trio.to_thread.run_sync(lambda: note_registered(disk, self.boot, fingerprint=self._fingerprint))
        try:
            await self._announce(ledger, change_signal)
        except FreecloudError as error:
            stop_with(error)

    async def _announce(self, ledger: Ledger, change_signal: ChangeSignal) -> None:
        """Record this start's settings in the ledger, and its own feature level once an upgrade's hold has ended."""
        await announce(ledger, self._me, self._settings, change_signal)
        self._decided.set()
        await trio.to_thread.run_sync(forget_drained, self._home)
        if self._settings.feature_level < FEATURE_LEVEL:
            await wait_released(self._home.root)
            await announce(ledger, self._me, MemberSettings(), change_signal)

    async def wait(self, ledger: Ledger, report_waiting: Callable[[str], None]) -> None:
        """Wait until this boot is registered or is stopping. The wait is bounded, because there may be no quorum."""
        with trio.move_on_after(SILENT_WAIT_S):
            await self._decided.wait()
        if not self._decided.is_set():
            report_waiting("waiting for a quorum")
        with trio.move_on_after(NO_QUORUM_S - SILENT_WAIT_S):
            await self._decided.wait()
        quorum = ledger.quorum()
        is_main = ledger.configuration.main == self._me and not self.may_have_clone  # it will continue alone
        if is_main or len(quorum.reached) - self.clone_guard.is_suspected >= quorum.needed:
            with trio.move_on_after(REGISTER_S):
                await self._decided.wait()

    def end(self) -> None:
        """Make `wait` return, because the node is stopping."""
        self._decided.set()

    def notice(self) -> str:
        """Return a notice for the user that explains why this boot is not registered yet, or "" if it is."""
        if self.boot_applied.is_set():
            return ""
        if self.clone_guard.is_suspected:
            return (
                "this state directory was copied, moved or restored: the node does not vote or run apps until the "
                "mesh has readmitted it (if all other nodes are lost, run `freecloud recover`; if they are copies "
                "too, start them all first)"
            )
        if self._has_lost_log:
            kept = f"; the last damaged Raft state is kept in {self._damaged[-1]}" if self._damaged else ""
            return (
                "no quorum yet: this node has lost its Raft state and cannot vote until the other nodes have "
                "readmitted it (if they have no quorum without it, start all remaining nodes and run `freecloud "
                f"recover`, which discards changes that only this node held){kept}"
            )
        return "no quorum yet: this node keeps trying to register with the mesh"
