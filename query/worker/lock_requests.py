"""Lets the worker process for long statements request locks from the main SQL process, which detects deadlocks.

A statement runs first, and then locks its rows and keys. If it had to wait, or a row changed before it was locked, the
statement restarts and keeps the locks that it has.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from functools import partial

import msgpack

from query.emit.changes import EmittedChange
from query.execution.commit.preparation import FEW_ROWS
from query.execution.concurrency.holders import Scope
from query.execution.concurrency.locks import KEY_SHARE, UPDATE, Keys, Rows
from query.execution.concurrency.races import RaceDetector
from query.execution.concurrency.row_numbers import RowNumbers
from query.execution.fast_path.fast_transaction import FastPathTransaction
from query.execution.sequence.drawing import only_inserts
from query.execution.writing.executor import Changed, WriteExecutor
from query.execution.writing.row_evaluator import Outcome
from query.types import Value
from query.worker.messages import Claim, Finish

KEYS_MAX = 16_384
"""In one claim: the first process takes a millisecond or two for them."""

ClaimLocks = Callable[[Claim], Awaitable[bool]]
"""Has the sessions of the first process wait for them. False: one of those had some until now: look again."""


class PendingLocks:
    """The row and key locks that the worker process for long statements has yet to request."""

    def __init__(self) -> None:
        self.rows: dict[tuple[int, int], list[int]] = {}
        self.keys: dict[tuple[int, int], list[int]] = {}

    def add(self, changes: Sequence[Changed], keys: Keys) -> None:
        """Those of a statement."""
        for each in changes:
            self.rows.setdefault((each.table.oid, each.strength), []).extend(each.numbers)
        for strength, of_keys in keys.items():
            for oid, values in of_keys.items():
                self.keys.setdefault((oid, strength), []).extend(values)

    @property
    def are_few(self) -> bool:
        return sum(map(len, (*self.rows.values(), *self.keys.values()))) <= FEW_ROWS

    def claims(self) -> Iterator[Claim]:
        """Without their statement's number. A table is claimed even without rows: somebody may have locked it."""
        for (oid, strength), numbers in self.rows.items():
            yield Claim(0, oid, False, strength, *_packed(numbers))
        for (oid, strength), values in self.keys.items():
            if strength != UPDATE:  # rows, see `Keys`
                yield Claim(0, oid, True, strength, *_packed(set(values)))
                continue
            for first in range(0, len(values), KEYS_MAX):
                yield Claim(0, oid, True, strength, (), msgpack.packb(values[first : first + KEYS_MAX]))


def _packed(rows: Collection[int]) -> tuple[tuple[tuple[int, bytes], ...], bytes]:
    """As a `Claim` has them."""
    if len(rows) > FEW_ROWS:
        return tuple(RowNumbers.of(rows).pages.items()), b""
    return (), msgpack.packb(list(rows))


class ClaimingTransaction(FastPathTransaction):
    """A transaction in the worker process for long statements. It requests (claims) locks from the main SQL process."""

    claim: ClaimLocks
    others_have_keys = False
    _gathered: PendingLocks | None = None

    async def change(self, written: EmittedChange, inputs: Sequence[Value], *, is_last: bool) -> Outcome:
        """The last statement leaves keys to the store, unless it may have to wait for one."""
        minds_keys = self.others_have_keys and written.concerns_others
        return await super().change(written, inputs, is_last=is_last and not minds_keys)

    def go_by(self, finish: Finish) -> None:
        """Know what the client's own session has noted for the commit."""
        self.reads.update(finish.reads)
        self.tools.locks.tenure, self.holder.tables_said = finish.tenure, frozenset(finish.locked)
        self.locked.rely_since(finish.since)

    async def take_rows(self, rows: Rows, strength: int) -> bool:
        """In the first process."""
        wanted = PendingLocks()
        if strength == KEY_SHARE:  # not as keys, which are given back after a wait: a commit would lose its turn
            wanted.rows = {(table, strength): list(numbers) for table, numbers in rows.items()}
        else:
            wanted.add((), {strength: rows})
        return await self._claim(wanted)

    async def _let_refer(self, parents: Scope) -> bool:
        return not parents or await self.claim(Claim(0, parents[0], True, KEY_SHARE, (), msgpack.packb(parents)))

    async def as_one(self, insert: Callable[[], Awaitable[int]]) -> int:
        """INSERTs that claim together, and begin anew together: each claim takes a turn from the sessions."""
        version = self.tools.overlay.version
        while True:
            wanted = self._gathered = PendingLocks()
            try:
                count = await insert()
            finally:
                self._gathered = None
            if await self._claim(wanted):
                return count
            await self._undo(version)

    async def _changed(
        self, changes: Sequence[EmittedChange], job: Callable[[WriteExecutor], list[Changed]], *, is_last: bool
    ) -> list[Changed]:
        keys: Keys = {}

        def find(settling: WriteExecutor) -> list[Changed]:
            nonlocal keys
            keys = settling.keys
            return job(settling)

        races, version = RaceDetector(self.tools, (each.table for each in changes)), self.tools.overlay.version
        seen: object = self._data_version()
        while True:
            races.begin()
            try:
                found = await super()._changed(changes, find, is_last=is_last)
            finally:
                self.tools.locks.release(self.holder)  # nobody else has these
            wanted = self._gathered or PendingLocks()
            wanted.add(found, keys)
            if wanted is self._gathered:
                return found
            if await self._claim(wanted) and not self._is_redefined(found) and not await races.is_lost_to_any(found):
                # Who had one of the keys may have committed just before the claim. Many are left to the store.
                if not (keys and wanted.are_few) or seen in (None, self._data_version()):
                    return found
                seen = None
            await self._undo(version)
            if not all(map(only_inserts, changes)):  # see `Draws.precede_rows`
                self.tools.sequences.drop_overtaken()

    def may_carry_values(self, found: Sequence[Changed]) -> bool:
        """Never, because it claims its keys afterwards."""
        return False

    def _is_redefined(self, found: Sequence[Changed]) -> bool:
        """Whether a table was altered just before it was claimed. Begun anew, the statement finds its plan old."""
        if self.has_snapshot:
            return False
        newest = self.tools.short_reads.newest_catalog()
        return any(newest.find(each.table.oid) != each.table for each in found)

    def _data_version(self) -> object:
        """Another one whenever something was committed."""
        return self.tools.connection.sqlite.execute("PRAGMA store.data_version").get

    async def _undo(self, version: int) -> None:
        await self.tools.runner.run(partial(self._again, version), is_long=True)

    async def _are_old(self, found: Sequence[Changed], races: RaceDetector) -> bool:
        """Not before they are claimed: one that others change all the time would be old each time."""
        return self.has_snapshot and await super()._are_old(found, races)

    async def _claim(self, wanted: PendingLocks) -> bool:
        """Have all of them; returns whether that was without a wait."""
        claims = await self.tools.runner.run_between(lambda: list(wanted.claims()), is_long=not wanted.are_few)
        for claim in claims:
            if not await self.claim(claim):
                return False
        return True
