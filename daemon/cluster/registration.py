"""The registration of one start: asked for until there is a quorum, waited for before the node is called ready."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

import trio

from consensus.ledger.boot import boot_counter, next_start, note_registered
from consensus.ledger.clone_checks import CloneGuard
from consensus.ledger.ledger import Ledger
from consensus.ledger.records import Member
from consensus.log.disk import NoSpace, RealDisk
from consensus.log.log_store import LogStore
from daemon.base.changes import ChangeSignal
from daemon.cluster.fencing import Standing, announce, register
from daemon.cluster.origin import original_place, record_origin
from daemon.cluster.quarantine import kept_damaged
from daemon.cluster.rejoin import SelfPortrait, as_admitted, forget_drained
from daemon.config.addresses import addresses_at_level
from daemon.config.home import Home
from mesh.errors import FreecloudError
from mesh.names import NodeId
from mesh.transports.address import URLS_LEVEL

A_MOMENT_S = 1.0
"""So long nobody wonders what a start waits for."""

NO_QUORUM_S = 3.0
"""A start that has found no quorum by then serves without one, and says so."""

REGISTER_S = 10.0
"""With a quorum in reach; being registered takes a second or two."""

MEMORY_GONE = "this node's Raft log is missing: the node cannot vote until it has resynced from the other nodes"


class Registration:
    """What is known of this start, and what becomes of it.

    Args:
        home: Its files count starts and tell copies apart. Blocking: make this in a worker thread.
        node_id: This node.
        log: Opened.
        portrait: What the ledger is told of this start.
    """

    def __init__(self, home: Home, node_id: NodeId, log: LogStore, portrait: SelfPortrait) -> None:
        self._home = home
        self._portrait = portrait
        self._me = node_id
        disk = RealDisk(home.root)
        self._place = original_place(home, boot_counter(disk))
        self.start = next_start(disk, log.store_id, os.urandom, place=self._place)
        record_origin(home, self._place, self.start.boot.counter)
        self._new_store = log.created
        self._has_forgotten = False  # the mesh knows another log of this node, since this start or an earlier one
        self._damaged = kept_damaged(home)
        self.boot = self.start.boot
        self.doubt = CloneGuard(node_id, doubted=self.start.copied)
        self.standing = Standing(self.boot)
        self._decided = trio.Event()  # this start counts, or it ends
        self.is_unsure = self.start.copied
        """Whether another start of this id may live beside this one: in a copied home, or with a memory that is gone.

        Then this one keeps still: it claims nothing in gossip and runs no app before the ledger has named it.
        """

    @property
    def named(self) -> trio.Event:
        """Set once the ledger, as this node knows it, names this start."""
        return self.standing.named

    def hear(self, members: tuple[Member, ...]) -> bool:
        """Take what the home, or the welcome of a joiner, says of the members: a welcome names this very start.

        Returns:
            Whether this home's memory is gone: the node is known, and its log is new.
        """
        mine = next((member for member in members if member.node_id == self._me), None)
        if mine is not None and mine.boot == self.boot:
            self._portrait = as_admitted(self._portrait)
            self.named.set()
            self._decided.set()
        self._has_forgotten = mine is not None and mine.boot.store_id != self.boot.store_id
        is_gone = self._new_store and mine is not None and mine.boot != self.boot
        self.is_unsure = self.start.copied or is_gone
        return is_gone

    async def run(self, ledger: Ledger, pulse: ChangeSignal, stop_with: Callable[[FreecloudError], None]) -> None:
        """Have the ledger name this start; then let the next one follow on it.

        Of two homes that have both lost their memory the later one to register is named, and it may be gone when this
        node's copy of the ledger is that far, sent away by a peer whose copy still named the earlier one: whoever is
        left registers again.
        """
        try:
            while not self.named.is_set():
                await register(
                    ledger,
                    self._me,
                    self.start,
                    self.standing,
                    new_store=self._new_store,
                    doubt=self.doubt,
                    pulse=pulse,
                )
                self.standing.is_registered = True
                with trio.move_on_after(REGISTER_S):
                    await self.named.wait()
                self.standing.is_registered = False
        except FreecloudError as error:
            stop_with(error)
            return
        # Before anything else is asked of the mesh: without this node's vote there may be nobody to agree on it.
        self.doubt.doubted = False
        disk = RealDisk(self._home.root)
        with suppress(NoSpace):  # then the next start follows on an earlier one: the thread is longer, and as good
            await trio.to_thread.run_sync(lambda: note_registered(disk, self.boot, place=self._place))
        try:
            await self._announce(ledger, pulse)
        except FreecloudError as error:
            stop_with(error)

    async def _announce(self, ledger: Ledger, pulse: ChangeSignal) -> None:
        """Record this start's settings in the ledger. A gateway's URL waits until all members understand URLs."""
        addresses = self._portrait.addresses
        understood = addresses_at_level(addresses, _level_of(ledger))
        await announce(ledger, self._me, replace(self._portrait, addresses=understood), pulse)
        self._decided.set()
        await trio.to_thread.run_sync(forget_drained, self._home)
        if understood != addresses:
            while _level_of(ledger) < URLS_LEVEL:
                await pulse.wait_after(pulse.count)
            await announce(ledger, self._me, SelfPortrait(addresses), pulse)

    async def wait(self, ledger: Ledger, waits: Callable[[str], None]) -> None:
        """Until this start is named or ends; not for ever, for there may be no quorum."""
        with trio.move_on_after(A_MOMENT_S):
            await self._decided.wait()
        if not self._decided.is_set():
            waits("waiting for a quorum")
        with trio.move_on_after(NO_QUORUM_S - A_MOMENT_S):
            await self._decided.wait()
        quorum = ledger.quorum()
        if len(quorum.reached) - self.doubt.doubted >= quorum.needed:
            with trio.move_on_after(REGISTER_S):
                await self._decided.wait()

    def end(self) -> None:
        """This start ends: nobody has to wait any more."""
        self._decided.set()

    def notice(self) -> str:
        """What is said of a start that serves before the ledger could name it; "" for one that is named."""
        if self.named.is_set():
            return ""
        if self.doubt.doubted:
            return (
                "this state directory was copied, moved or restored: the node does not vote or run apps until the "
                "mesh has readmitted it (if all other nodes are lost, run `freecloud recover`; if they are copies "
                "too, start them all first)"
            )
        if self._has_forgotten:
            kept = f"; the last damaged Raft state is kept in {self._damaged[-1]}" if self._damaged else ""
            return (
                "no quorum yet: this node has lost its Raft state and cannot vote until the other nodes have "
                "readmitted it (if they have no quorum without it, start all remaining nodes and run `freecloud "
                f"recover`, which discards changes that only this node held){kept}"
            )
        return "no quorum yet: this node keeps trying to register with the mesh"


def _level_of(ledger: Ledger) -> int:
    return ledger.state.mesh.feature_level if ledger.state.mesh else 0
