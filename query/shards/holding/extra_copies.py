"""Keep a part-time node's extra copies of the shards that the map does not give it.

No floor waits long for such a copy, so it can miss changes that have left the buffer. It is then *older*: no reader
uses it, but it keeps its rows until they have been compared with a holder's, by id and stamp. So the node never has
less than it had before it slept, and it fetches only the rows that differ.
"""

from __future__ import annotations

import logging
import time
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

import msgpack

from mesh.errors import ProtocolError
from query.errors import SqlError
from query.shards.holding.backend import Backend, Delete, Put, Row, row_sizes
from query.shards.holding.state import CopyState, HeldTable, Incoming
from query.shards.holding.transfer import HEDGE_S, SLICE_S
from query.shards.messages import Comparison, Holders, Page, Scan
from query.shards.reading.errors import SnapshotTooOld
from query.shards.reading.routing import Router
from query.shards.snapshot import TableSnapshot

if TYPE_CHECKING:
    from query.shards.holding.draining import Round

logger = logging.getLogger(__name__)

LISTED_ROWS = 10_000
FETCHED_ROWS = 1000
SOURCE_TIMEOUT_S = 5.0

Position = tuple[int, int]
"""`_id` and shard."""

END: Position = 2**63 - 1, 0


def keep_extra(current: Round, before: CopyState, as_of: int, *, is_recovered: bool) -> None:
    """Classify the shards that a round has not kept as their holder: as current extra copies, older ones, or leaving.

    Args:
        before: The state at the start of the round.
        as_of: The index up to which the copy shares the store's history.
    """
    shard_map, state = current.view.map, current.state
    left_out = shard_map.pinned().keys() - current.wanted
    left_out.update(state.complete, *(group.shards for group in state.incoming))
    floors = {shard: one.floor for shard, one in shard_map.all_places().items() if shard not in left_out}
    # A shard without a floor may have been emptied by `Forget`, or its name may have been dropped and used again.
    floor_min = 0 if before.version == shard_map.version else 1
    extra = {shard for shard in (*before.complete, *before.extra) if floor_min <= floors.get(shard, -1) <= as_of}
    partial = before.stored_shards() - before.followed_shards()
    older = floors.keys() - extra - partial
    comparing = tuple(
        group
        for group in before.comparing
        if not is_recovered and all(shard in older and floor_min <= floors[shard] <= as_of for shard in group.shards)
    )
    leaving = tuple(shard for shard in state.leaving if shard not in extra and shard not in older)
    current.update(extra=tuple(sorted(extra)), older=tuple(sorted(older)), comparing=comparing, leaving=leaving)


def promote(current: Round) -> None:
    """Turn the current extra copies of the shards that the map gives this node into ordinary ones."""
    state = current.state
    if promoted := current.wanted.intersection(state.extra):
        extra = tuple(shard for shard in state.extra if shard not in promoted)
        current.update(complete=tuple(sorted(promoted.union(state.complete))), extra=extra)


def accept_older(current: Round, shards: Iterable[int]) -> None:
    """Continue from the older copies of those of the shards that `Adopt` has given to this node alone."""
    shard_map, older = current.view.map, set(current.state.older)
    own = [one for one in shards if one in older and shard_map.ids(shard_map.place(one).holders) == [current.holder]]
    if own:
        current.replay(own, 0, current.state.as_of)
        _make_current(current, own)


def _make_current(current: Round, shards: Sequence[int]) -> None:
    state, done = current.state, set(shards)
    current.update(
        extra=tuple(sorted(done.union(state.extra))),
        older=tuple(shard for shard in state.older if shard not in done),
        comparing=tuple(group for group in state.comparing if done.isdisjoint(group.shards)),
        tables=tuple(replace(table, is_partial=True) if table.dropped_at else table for table in state.tables),
    )
    promote(current)
    current.save()


class CatchUp:
    """Brings older extra copies up to date from the holders, after the round has drained the buffer into them.

    Marked rows are left to draining. For the others, every valid holder has the current version.

    Args:
        skipped: Shards whose holders have not answered since the last poll. This adds to it.
    """

    def __init__(self, current: Round, backend: Backend, holders: Holders, skipped: set[int]) -> None:
        self._round, self._backend, self._skipped = current, backend, skipped
        self._router = Router(holders, current.check_running)
        self._deadline = time.monotonic() + SLICE_S
        self._has_progressed = False

    def run(self) -> bool:
        """Compare and copy for a while. Return whether more can be done at once."""
        current = self._round
        self._begin_groups()
        for group in current.state.comparing:
            if self._skipped.isdisjoint(group.shards) and self._compare(group):
                _make_current(current, group.shards)
            if time.monotonic() > self._deadline:
                break
        current.save()
        return any(self._skipped.isdisjoint(group.shards) for group in current.state.comparing)

    def _begin_groups(self) -> None:
        """Group the shards by their holders, so that one request serves a group."""
        current = self._round
        shards = sorted(set(current.state.older).difference(*(group.shards for group in current.state.comparing)))
        groups: dict[tuple[int, ...], list[int]] = {}
        for shard in shards:
            place = current.view.map.place(shard)
            groups.setdefault(place.holders if place.floor else (), []).append(shard)
        current.replay(shards, 0, current.state.as_of)
        current.update(comparing=current.state.comparing + tuple(Incoming(tuple(one), ()) for one in groups.values()))

    def _compare(self, group: Incoming) -> bool:
        """Compare pages until the time is up. Return whether the group is current."""
        current = self._round
        for table in current.state.tables:
            while not table.dropped_at and table.oid >= group.table:
                try:
                    after = self._compare_page(group.shards, table, group.after if table.oid == group.table else (0, 0))
                except SqlError as error:
                    if isinstance(error, SnapshotTooOld) and self._has_progressed:  # go on with a newer snapshot
                        self._deadline = 0.0
                    else:
                        logger.info("the extra copy of shard %d cannot catch up yet: %s", group.shards[0], error)
                        self._skipped.update(group.shards)
                    return False
                place = (table.oid + 1, (0, 0)) if after == END else (table.oid, after)
                group, self._has_progressed = Incoming(group.shards, (), *place), True
                groups = current.state.comparing
                current.update(comparing=tuple(group if one.shards == group.shards else one for one in groups))
                if time.monotonic() > self._deadline:
                    return False
        return True

    def _compare_page(self, shards: tuple[int, ...], table: HeldTable, after: Position) -> Position:
        """Make the next rows equal to the holders', and return the position up to which they are."""
        current, snapshot = self._round, self._snapshot(table)
        listing = Scan(snapshot.scope(shards), (), (), after, LISTED_ROWS)
        their_rows, their_end = _rows_of(self._ask(snapshot, listing))
        current.save()
        own_rows, own_end = _rows_of([self._backend.scan(listing, lambda state, _: state.table(table.oid))])
        end = min(their_end, own_end)
        theirs, own = ({(row[0], row[1]): row[2] for row in rows} for rows in (their_rows, own_rows))
        differing = [one for one in theirs.keys() | own.keys() if one <= end and theirs.get(one) != own.get(one)]
        differing = sorted(one for one in differing if not current.view.is_marked(table.oid, *one))
        if gone := [one for one in differing if one not in theirs]:
            current.add(Delete(table, gone), row_sizes(gone), 0)
        missing = [one for one in differing if one in theirs]
        while missing:
            after = self._fetch(snapshot, table, replace(listing, after=after), missing[:FETCHED_ROWS])
            del missing[: bisect_right(missing, after)]
            if missing and time.monotonic() > self._deadline:
                return after
        return end

    def _fetch(self, snapshot: TableSnapshot, table: HeldTable, listing: Scan, wanted: list[Position]) -> Position:
        """Queue one page of these rows, and return the position up to which it has them all."""
        ids = Comparison(0, "in", msgpack.packb(sorted({row for row, _ in wanted})))
        request = replace(listing, columns=tuple(range(1, len(table.columns) + 1)), comparisons=(ids,))
        (rows, end), positions = _rows_of(self._ask(snapshot, request)), set(wanted)
        if rows := [row for row in rows if (row[0], row[1]) in positions]:
            sizes = row_sizes(rows)
            self._round.add(Put(table, rows, sizes), sizes, 0)
        return min(end, wanted[-1])

    def _snapshot(self, table: HeldTable) -> TableSnapshot:
        """Read as of the last entry for the shard map, because recovery sets aside a copy with newer changes."""
        view = self._round.view
        index = max(view.survived(view.epoch), view.map.horizon)
        return TableSnapshot(table.oid, index, view.map, table.first_id, True, epoch=view.epoch)

    def _ask(self, snapshot: TableSnapshot, request: Scan) -> list[Page]:
        current = self._round
        answers = self._router.ask_shards(
            snapshot,
            request.scope.shards,
            lambda _, scope: replace(request, scope=scope),
            hedge_s=HEDGE_S,
            timeout_s=SOURCE_TIMEOUT_S,
            without=(current.holder,),
        )
        pages = [answer.response for answer in answers if isinstance(answer.response, Page)]
        if len(pages) < len(answers):
            raise ProtocolError("cannot copy a shard", why="its holder did not answer with rows")
        current.update(ceiling=max([current.state.ceiling, *(page.as_of for page in pages)]))
        return pages


def _rows_of(pages: Iterable[Page]) -> tuple[list[Row], Position]:
    """Return the rows of pages for different shards, and the position up to which all pages reach."""
    rows: list[Row] = []
    end = END
    for page in pages:
        rows += msgpack.unpackb(page.rows)
        if not page.is_last:
            end = min(end, (rows[-1][0], rows[-1][1]))
    return rows, end
