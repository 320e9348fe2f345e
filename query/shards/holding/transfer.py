"""Fetch newly assigned shards from the nodes or external servers that already store them.

The rows come by ordinary scans, outdated ones included, and a transfer resumes where it stopped. A moving shard's
recent changes stay in the replicated buffer, so replaying them at the end covers all that the sources lacked. The
receiver takes over the sources' highest log index (`ceiling`), which keeps older snapshots away from their newer rows.
"""

from __future__ import annotations

import logging
import time
from dataclasses import replace

import msgpack

from mesh.errors import ProtocolError
from query.errors import SqlError
from query.shards.holding.backend import Put, Row, row_sizes
from query.shards.holding.draining import Round
from query.shards.holding.state import HeldTable, Incoming
from query.shards.messages import Holders, Page, Scan
from query.shards.reading.errors import SnapshotTooOld
from query.shards.reading.routing import Router
from query.shards.snapshot import TableSnapshot

logger = logging.getLogger(__name__)

SLICE_S = 1.0
"""Copying pauses after this long, so that the holder drains in between."""

SOURCE_TIMEOUT_S = 10.0
HEDGE_S = 3.0


class Transfer:
    """Fetches a server's newly assigned shards from other replicas, after its existing shards have been updated.

    Args:
        skipped: Shards whose holders have not answered since the last poll. The transfer adds to it.
    """

    def __init__(self, current: Round, holders: Holders, skipped: set[int]) -> None:
        self._round, self._skipped = current, skipped
        self._router = Router(holders, current.check_running)
        self._deadline = time.monotonic() + SLICE_S
        self._has_copied = False

    def run(self) -> bool:
        """Copy for a while. Return whether more can be copied at once."""
        current = self._round
        current.update(incoming=current.state.incoming + self._new_groups())
        for group in current.state.incoming:
            if self._skipped.isdisjoint(group.shards) and self._copy(group):
                self._finish(group)
            if time.monotonic() > self._deadline:
                break
        current.save()
        return any(self._skipped.isdisjoint(group.shards) for group in current.state.incoming)

    def _new_groups(self) -> tuple[Incoming, ...]:
        """Group the missing shards by their holders, so that one request serves a group."""
        current, shard_map = self._round, self._round.view.map
        groups: dict[tuple[int, ...], dict[int, int]] = {}
        for shard in sorted(current.wanted - current.state.stored_shards()):
            place = shard_map.place(shard)
            if not place.floor:
                groups.setdefault((), {})[shard] = 0
            elif current.holder not in shard_map.ids(place.holders):  # else the leader drops this holder first
                groups.setdefault(place.holders, {})[shard] = place.floor
        return tuple(Incoming(tuple(floors), tuple(floors.values())) for floors in groups.values())

    def _copy(self, group: Incoming) -> bool:
        """Copy pages until the time is up. Return whether the group has all of its trimmed rows."""
        for table in self._round.state.tables:
            while any(group.floors) and not table.dropped_at and table.oid >= group.table:
                after = group.after if table.oid == group.table else (0, 0)
                try:
                    pages = self._ask(group, table, after)
                except SqlError as error:
                    if isinstance(error, SnapshotTooOld) and self._has_copied:  # go on with a newer snapshot
                        self._deadline = 0.0
                        return False
                    logger.info("holder %s cannot copy shard %d yet: %s", self._round.holder, group.shards[0], error)
                    self._skipped.update(group.shards)
                    return False
                group, self._has_copied = self._store(group, table, pages), True
                if time.monotonic() > self._deadline:
                    return False
        return True

    def _ask(self, group: Incoming, table: HeldTable, after: tuple[int, int]) -> list[Page]:
        view, columns = self._round.view, tuple(range(1, len(table.columns) + 1))
        # Marks below a floor are trimmed late, so the table counts as trimmed whatever the store says now.
        answers = self._router.ask_shards(
            TableSnapshot(table.oid, view.index, view.map, table.first_id, True, epoch=view.epoch),
            group.shards,
            lambda _, scope: Scan(scope, columns, (), after),
            hedge_s=HEDGE_S,
            timeout_s=SOURCE_TIMEOUT_S,
            without=(self._round.holder,),
        )
        pages = [answer.response for answer in answers if isinstance(answer.response, Page)]
        if len(pages) < len(answers):
            raise ProtocolError("cannot copy a shard", why="its holder did not answer with rows")
        return pages

    def _store(self, group: Incoming, table: HeldTable, pages: list[Page]) -> Incoming:
        """Queue the rows, and return the group at the position up to which all pages reach."""
        rows: list[Row] = []
        ends = []
        for page in pages:
            rows += msgpack.unpackb(page.rows)
            if not page.is_last:
                ends.append((rows[-1][0], rows[-1][1]))
        moved = replace(group, table=table.oid if ends else table.oid + 1, after=min(ends, default=(0, 0)))
        current = self._round
        current.update(incoming=tuple(moved if one.shards == group.shards else one for one in current.state.incoming))
        current.update(ceiling=max(current.state.ceiling, *(page.as_of for page in pages)))
        if rows:
            sizes = row_sizes(rows)
            current.add(Put(table, rows, sizes, keeps_newer=True), sizes, 0)
        return moved

    def _finish(self, group: Incoming) -> None:
        current = self._round
        current.replay(group.shards, 0, current.state.as_of)
        state = current.state
        current.update(
            complete=tuple(sorted(state.complete + group.shards)),
            incoming=tuple(one for one in state.incoming if one.shards != group.shards),
            tables=tuple(replace(table, is_partial=True) if table.dropped_at else table for table in state.tables),
        )
        current.save()
