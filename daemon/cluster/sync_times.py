"""Records, in a mesh with two always-on nodes, when this node last had every acknowledged write of each kind.

A takeover shows these times, because the survivor cannot know what the other node has acknowledged since. Each time is
that of the start of a check that succeeded, so it can be too early but never too late. Chunks and the snapshots of
volumes are not recorded, because a takeover looks at them directly.
"""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import asdict, field, replace
from math import inf

import trio

from consensus.fsm.parts import StoredPart
from consensus.groups.recovery import POSITIONS, GroupPosition, GroupPositionsRequest
from consensus.groups.service import Groups
from consensus.ledger.features.postgres_records import Origin, Server
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Member
from consensus.log.disk import NoSpace
from daemon.base.clock import deadline_in, wall_ms
from daemon.cluster.core import NodeCore
from daemon.cluster.takeover_mark import read_mark, remove_mark
from daemon.config.home import Home, write_atomically
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.names import NodeId

CHECK_S = 3.0
CHECK_EVERY_S, METERED_CHECK_EVERY_S = 5.0, 300.0

SAVE_EVERY_S = 600.0
"""On an idle mesh. The times are also saved after any SQL or file write, when a check fails, and at a stop."""


@dataclass(frozen=True, slots=True)
class Synced:
    """Unix times in milliseconds; 0 if there is none."""

    store_id: str = ""  # of the Raft log that the times describe
    state_ms: int = 0  # the cluster state and SQL
    index_ms: int = 0  # the object index
    postgres_ms: int = 0
    postgres_member: str = ""  # the copy that `postgres_ms` describes
    applied: dict[str, int] = field(default_factory=dict)  # the last entry in each state file at its time


def other_of_two(state: LedgerState, me: NodeId) -> Member | None:
    """Return the other always-on member, if this node is one of exactly two."""
    always_on = {node: each for node, each in state.active_members().items() if each.is_always_on and each.seen_alive}
    if len(always_on) != 2 or always_on.pop(me, None) is None:
        return None
    return next(iter(always_on.values()))


def copy_in_sync(server: Server | None, node: NodeId) -> str:
    """Return the id of a node's copy of PostgreSQL if it has every acknowledged commit, or else ""."""
    if server is None or server.origin is not Origin.EXISTING or (member := server.member_on(node)) is None:
        return ""
    is_only_standby = server.in_sync and not server.is_alone and server.synchronous == (member,)
    return member.id if is_only_standby or member == server.primary else ""


class SyncTimes:
    """Checks every few seconds whether this node is in sync with the other always-on node."""

    def __init__(self, core: NodeCore, groups: Groups) -> None:
        self._core, self._groups = core, groups
        store_id = core.ledger.statistics().log.store_id.hex()
        self.synced = self._saved = _load(core.home, store_id)
        self._saved_at = -inf
        self._awaited: tuple[int, tuple[GroupPosition, ...]] | None = None  # the other node's positions, and when

    async def run(self) -> None:
        core, wait = self._core, self._core.change_signal.reader()
        try:
            while True:
                while (other := other_of_two(core.ledger.state, core.identity.node_id)) is None:
                    await wait(inf)
                has_answered = other.node_id in core.peers.linked() and await self._check(other.node_id)
                if not has_answered or self._is_save_due():
                    await self._save()
                is_metered = not core.ledger.state.hosted.keys().isdisjoint((other.node_id, core.identity.node_id))
                await trio.sleep(METERED_CHECK_EVERY_S if is_metered else CHECK_EVERY_S)
        finally:
            with trio.CancelScope(shield=True):
                await self._save()

    def time_of(self, parts: list[StoredPart], synced_ms: int) -> int:
        """Return `synced_ms`, or 0 if one of these files is being fetched and has lost entries that it had then."""
        known = self.synced.applied
        has_shrunk = any(each.required_entry and each.applied < known.get(each.name, 0) for each in parts)
        return 0 if has_shrunk else synced_ms

    async def _check(self, other: NodeId) -> bool:
        """Advance the times that this node has reached. Return whether the mesh and the other node have answered."""
        core, began_ms, deadline = self._core, wall_ms(), deadline_in(CHECK_S)
        self._note_index()
        try:
            await core.ledger.read_barrier(deadline=deadline)
            self._note_state(began_ms)
            positions = await core.peers.call(other, POSITIONS, GroupPositionsRequest(), deadline=deadline)
        except FreecloudError:
            return False
        self._awaited = began_ms, positions.groups
        self._note_index()
        if (mark := read_mark(core.home)) is not None and mark.epoch == core.ledger.status().epoch:
            await trio.to_thread.run_sync(remove_mark, core.home)  # the other node is back before the takeover began
        return True

    def _note_state(self, at_ms: int) -> None:
        state = self._core.ledger.state
        applied = self.synced.applied | {each.name: each.applied for each in state.stored_parts.values()}
        self.synced = replace(self.synced, state_ms=at_ms, applied=applied)
        if member := copy_in_sync(state.postgres.server, self._core.identity.node_id):
            self.synced = replace(self.synced, postgres_ms=at_ms, postgres_member=member)

    def _note_index(self) -> None:
        """Compare with the other node's logs, because read barriers would keep the idle groups awake."""
        if self._awaited is None or not all(map(self._has_reached, self._awaited[1])):
            return
        applied = self.synced.applied | {each.part.name: each.part.applied for each in self._groups.hosted.values()}
        self.synced = replace(self.synced, index_ms=self._awaited[0], applied=applied)
        self._awaited = None

    def _has_reached(self, position: GroupPosition) -> bool:
        hosted = next((each for each in self._groups.hosted.values() if each.number == position.group), None)
        if hosted is None or not hosted.state.is_complete or hosted.group.epoch != position.epoch:
            return False
        return hosted.state.applied >= position.index

    def _is_save_due(self) -> bool:
        now, saved = self.synced, self._saved
        has_changed = (now.applied, now.postgres_member) != (saved.applied, saved.postgres_member)
        return has_changed or trio.current_time() >= self._saved_at + SAVE_EVERY_S

    async def _save(self) -> None:
        if (synced := self.synced) == self._saved:
            return
        with suppress(NoSpace):  # the saved times are earlier, which is safe
            await trio.to_thread.run_sync(write_atomically, self._core.home.synced, json.dumps(asdict(synced)).encode())
            self._saved, self._saved_at = synced, trio.current_time()


def _load(home: Home, store_id: str) -> Synced:
    """Read the saved times. Those of another Raft log, or in a damaged file, count as unknown."""
    try:
        synced = Synced(**json.loads(home.synced.read_bytes()))
    except FileNotFoundError, ValueError, TypeError:
        return Synced(store_id)
    return synced if synced.store_id == store_id else Synced(store_id)
