"""Records running deploys in the cluster state, so that an event reports one that ended with its node.

A record is an internal secret that names the node and its boot. Every other trusted node adds the event when it sees
that node down, and the node itself adds it when it starts again. The record lasts until then, or until the node is
removed from the mesh.
"""

from __future__ import annotations

import itertools
import logging
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import trio

from consensus.ledger.ledger_entries import RemoveSecret
from consensus.ledger.ledger_state import LedgerState
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from daemon.secrets.records import change_secret, read_secret
from mesh.errors import DamagedError, FreecloudError, MissingError
from mesh.names import NodeId

logger = logging.getLogger(__name__)

PREFIX = "deploy:"

WRITE_S = 5.0
PAUSE_S = 1.0
"""The time between two looks at the records, because a busy mesh signals a change with every Raft entry."""


def deploying_nodes(state: LedgerState) -> set[NodeId]:
    """Return the nodes that run a deploy, or did when they stopped."""
    return {NodeId(name.split(":")[1]) for name in state.secrets if name.startswith(PREFIX)}


class JobRecords:
    """Writes the records of this node's deploys, and watches those of all nodes."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._own_prefix = f"{PREFIX}{core.identity.node_id}:{secrets.token_hex(4)}:"
        self._numbers = itertools.count(1)
        self._running: set[str] = set()
        self._reported: set[str] = set()

    @asynccontextmanager
    async def recorded(self, subject: str) -> AsyncIterator[None]:
        """Keep a record during the block. It stays if the block is cancelled, as when the node stops."""
        core, name = self._core, f"{self._own_prefix}{next(self._numbers)}"
        self._running.add(name)
        try:
            await change_secret(core.ledger, core.keys, name, lambda _: subject.encode(), deadline=deadline_in(WRITE_S))
        except FreecloudError as error:  # such as the limit of secrets, which must not prevent a deploy
            logger.warning("cannot record %s, so no event would report its interruption: %s", subject, error)
        try:
            yield
        except Exception:
            self._running.discard(name)
            raise
        self._running.discard(name)
        if core.ledger.leader is not None:
            with suppress(FreecloudError):  # `watch` tries again
                await self._remove(name)

    async def watch(self) -> None:
        """Report interrupted deploys and delete the records that are no longer needed, until cancelled."""
        core = self._core
        while True:
            seen = core.change_signal.count
            try:
                await self.check()
            except FreecloudError as error:
                logger.debug("cannot check the records of deploys yet: %s", error)
            else:
                await core.change_signal.wait_after(seen)
            await trio.sleep(PAUSE_S)

    async def check(self) -> None:
        """Look at each record once."""
        core = self._core
        self._reported &= core.ledger.state.secrets.keys()
        names = [name for name in core.ledger.state.secrets if name.startswith(PREFIX) and name not in self._running]
        for name in names:
            node_id = NodeId(name.split(":")[1])
            is_obsolete = node_id == core.identity.node_id or node_id not in core.ledger.state.active_members()
            is_interrupted = is_obsolete or observed(core, node_id).state in ("down", "left", "away")
            if is_interrupted and name not in self._reported and not name.startswith(self._own_prefix):
                await self._report(name, node_id)
            if is_obsolete:
                await self._remove(name)

    async def _report(self, name: str, node_id: NodeId) -> None:
        core = self._core
        await core.ledger.read_barrier(deadline=deadline_in(WRITE_S))  # this node's copy may lack the deploy's end
        try:
            subject = read_secret(core.ledger, core.keys, name)
        except DamagedError:
            subject = b"a deploy"
        if subject is not None:
            member = core.ledger.state.members.get(node_id)
            what = "stopped" if node_id == core.identity.node_id else "is down"
            cause = f"{subject.decode()} was interrupted, because {member.name if member else node_id} {what}"
            core.events.add("deploy.interrupted", f"{cause}; if it had created its release, that still rolls out")
        self._reported.add(name)

    async def _remove(self, name: str) -> None:
        if name in self._core.ledger.state.secrets:
            with suppress(MissingError):  # another task or node came first
                await self._core.ledger.propose(RemoveSecret(name), deadline=deadline_in(WRITE_S))
