"""Reserve a session's sequence values through Raft, so that they rise in the order of the calls on all nodes.

`nextval` runs inside a SQLite statement and cannot wait, and the number of calls is not known beforehand. A statement
that can be repeated therefore runs on *predicted* values, and then reserves as many as it used. If it gets others, it
restarts with those, unless its commit has put them into its rows. Any other statement aborts with `NoValueLeft`,
reserves more values, and restarts.

No value outlives its statement, unless the sequence has a CACHE. Anything that repositions a sequence, such as
`setval`, rewrites its catalog entry, which every statement checks, so every session notices that its values are void.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import field
from functools import partial
from itertools import starmap, takewhile
from operator import eq

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.levels import GATE
from query.access import Access, harmless
from query.bound.serial_columns import SerialColumn
from query.catalog.catalog import Catalog
from query.catalog.definitions import CATALOG, Sequence
from query.errors import SqlError
from query.execution.sequence.forecast import Forecast, Prediction
from query.store.entries import SQL, Commit, ObjectChange, Release, Reserve, ReservingCommit, SequenceAt, SetSequence
from query.store.sequences import COUNT_MAX, LEVEL

logger = logging.getLogger(__name__)

EXACT_RESERVATIONS = 3
"""After this many reservations, a statement that keeps needing a few more values, like a loop, gets spare ones."""

FEW_VALUES = 256
SPARE_MAX = 100_000

RESERVE_S = 10.0

Taken = tuple[int, int, deque[int] | Prediction]
"""A drawn value: the sequence's oid, the value, and the queue to return it to on a restart.

Repositioning the sequence discards that queue, so a stale value is never reused.
"""


class NoValueLeft(Exception):
    """Aborts a statement until more values of a sequence are reserved. The statement then restarts."""

    def __init__(self, sequence: int) -> None:
        super().__init__(sequence)
        self.sequence = sequence


@dataclass(slots=True)
class _Block:
    """The values of one sequence that a session has reserved."""

    sequence: Sequence
    entry: int  # the Raft index of that definition
    cache: int
    unused: deque[int] = field(default_factory=deque)
    newest: range = range(0)  # the last reservation
    reservations: int = 0  # by the current statement
    reserved: int = 0  # the number of values in them

    @property
    def has_spare(self) -> bool:
        """Whether it has unused values that must not outlive the statement."""
        return self.cache == 1 and bool(self.unused)

    def unused_end(self) -> range:
        """Return the unused values at the end of the last reservation. A restart can leave earlier ones too."""
        pairs = zip(reversed(self.unused), reversed(self.newest), strict=False)
        count = sum(takewhile(bool, starmap(eq, pairs)))
        return self.newest[len(self.newest) - count :]

    def request(self, needed: int) -> Reserve:
        """Return the entry that reserves at least this many more values, or as many as one entry may."""
        if self.reservations >= EXACT_RESERVATIONS and needed < FEW_VALUES:
            needed = max(needed, min(3 * self.reserved, SPARE_MAX))
        count = min(needed + -needed % self.cache, COUNT_MAX)
        return Reserve(self.sequence.oid, count, self.entry if GATE.allows(LEVEL) else 0)


class SequenceValues:
    """One session's reserved and predicted sequence values.

    Args:
        forecast: The process's knowledge of where the sequences stand.
        newest: Reads this node's latest catalog.
        uses_cache: Whether a sequence's CACHE applies.
    """

    def __init__(
        self, access: Access, forecast: Forecast, newest: Callable[[], Catalog], *, uses_cache: bool = True
    ) -> None:
        self._access, self._forecast, self._newest, self._uses_cache = access, forecast, newest, uses_cache
        self._blocks: dict[int, _Block] = {}
        self._may_predict = False
        self._predictions: dict[int, Prediction] = {}
        self._current_before: dict[int, int] = {}  # without the predicted values
        self.current: dict[int, int] = {}
        """Each sequence's `currval`, by oid. Key 0 holds the oid of the last sequence used, for `lastval`."""

    # --- drawing ----------------------------------------------------------------------------------------------

    def take(self, oid: int, stored: Catalog) -> Taken:
        """Draw a sequence's next reserved or predicted value, or raise `NoValueLeft`."""
        if (prediction := self._predictions.get(oid)) is None:
            block = self._block(oid, stored)
            if block.unused:
                return oid, block.unused.popleft(), block.unused
            if not self._may_predict:
                raise NoValueLeft(oid)
            if not self._predictions:
                self._current_before = dict(self.current)
            prediction = self._predictions[oid] = self._forecast.begin(block.sequence, block.entry)
        if prediction.count == COUNT_MAX or (value := prediction.draw()) is None:
            raise NoValueLeft(oid)
        return oid, value, prediction

    def _block(self, oid: int, stored: Catalog) -> _Block:
        """Return the sequence's block. A newer definition in `stored` replaces it with an empty one."""
        block, entry = self._blocks.get(oid), stored.entry_of(oid)
        if block is None or entry > block.entry:
            if not isinstance(sequence := stored.find(oid), Sequence):
                raise _conflict()
            block = self._blocks[oid] = _Block(sequence, entry, sequence.cache if self._uses_cache else 1)
        return block

    def is_void(self, taken: Taken, newest: Catalog) -> bool:
        """Return whether a drawn value is invalid, because its sequence was repositioned after it was reserved."""
        oid, _, source = taken
        if isinstance(source, Prediction):
            return newest.entry_of(oid) > source.entry
        return oid not in self._blocks or self._block(oid, newest).unused is not source

    def follow_all(self, newest: Catalog) -> None:
        """Discard the values that a `setval` or DDL has invalidated, according to the newest catalog."""
        for oid in list(self._blocks):
            self._block(oid, newest)

    # --- reserving --------------------------------------------------------------------------------------------

    async def fetch(self, oid: int, needed: int = 1) -> None:
        """Reserve more values for a statement that ran out."""
        block, values = await self._reserve(oid, needed)
        block.unused.extend(values)

    async def _reserve(self, oid: int, needed: int) -> tuple[_Block, range]:
        """Reserve values under the sequence's latest definition.

        Raises:
            SqlError: 2200H if the sequence is exhausted; 40001 if it was dropped, or keeps being changed.
        """
        deadline = trio.current_time() + RESERVE_S
        while True:
            block = self._block(oid, self._newest())
            try:
                with harmless("could not reserve sequence values"):
                    answer = await self._access.propose(SQL.encode(block.request(needed)), deadline=deadline)
            except SqlError as error:
                if error.sqlstate != "40001" or trio.current_time() >= deadline:
                    raise
                await self._access.read_barrier(deadline=deadline)
                if self._block(oid, self._newest()) is block:
                    raise
            else:
                first, last = map(int, answer.split())
                return block, self._note(block, first, last)

    def _note(self, block: _Block, first: int, last: int) -> range:
        """Record a reservation, and return its values."""
        step = block.sequence.increment
        block.newest = range(first, last + step, step)
        block.reservations, block.reserved = block.reservations + 1, block.reserved + len(block.newest)
        self._forecast.note(block.sequence.oid, block.entry, block.newest)
        return block.newest

    async def set(self, wanted: SetSequence) -> None:
        """Commit a `setval` through Raft immediately, outside any transaction.

        Raises:
            SqlError: 40001 if the sequence was dropped, or keeps being changed concurrently.
        """
        oid, deadline = wanted.sequence, trio.current_time() + RESERVE_S
        stands = SequenceAt(oid, wanted.value, wanted.is_called)
        while (known := self._newest().objects.get(oid)) is not None and trio.current_time() < deadline:
            entry = Commit((ObjectChange(oid, known[0], CATALOG.encode(known[1])),), (), sequences=(stands,))
            try:
                await self._access.propose(SQL.encode(entry), deadline=deadline, takes_long=True)
            except SqlError as error:
                if error.sqlstate != "40001":
                    raise
                await self._access.read_barrier(deadline=deadline)
            else:
                self._block(oid, self._newest())
                return
        raise _conflict()

    # --- predicting -------------------------------------------------------------------------------------------

    @contextmanager
    def predicting(self) -> Iterator[None]:
        """Let `take` predict values. They count only after `reserve_predicted`, or with a commit that carries them."""
        self._may_predict = True
        try:
            yield
        finally:
            self._may_predict = False

    @property
    def predicted(self) -> Collection[int]:
        """The sequences with predicted values that are not reserved yet."""
        return self._predictions.keys()

    def count_predicted(self, oid: int) -> int:
        return self._predictions[oid].count if oid in self._predictions else 0

    async def reserve_predicted(self) -> bool:
        """Reserve as many values as were predicted. Return False if they differ: the statement must then restart."""
        are_right, before = True, self._current_before
        try:
            for oid, prediction in list(self._predictions.items()):
                block, values = await self._reserve(oid, prediction.count)
                are_right &= self._settle(prediction, block, values)
        finally:
            if self._predictions or not are_right:
                self.drop_predicted()
                self.current = before
        return are_right

    def _settle(self, prediction: Prediction, block: _Block, values: range) -> bool:
        """End a prediction, and return whether it was right. If not, all reserved values are still unused."""
        self._forecast.end(self._predictions.pop(block.sequence.oid))
        is_right = block.entry == prediction.entry and values[: prediction.count] == prediction.values
        if is_right:
            prediction.queue, values = block.unused, values[prediction.count :]
        else:
            self._forecast.note_miss(block.sequence.oid)
        block.unused.extend(values)
        return is_right

    def drop_predicted(self) -> None:
        """Forget the predicted values, because their statement restarts or has failed."""
        if self._predictions:
            self.current = self._current_before
        while self._predictions:
            self._forecast.end(self._predictions.popitem()[1])

    @property
    def can_carry(self) -> bool:
        """Whether a commit entry can reserve the predicted values."""
        return len(self._predictions) == 1 and GATE.allows(LEVEL)

    @property
    def is_trusted(self) -> bool:
        """Whether the predicted values are likely to be right."""
        return all(map(self._forecast.is_trusted, self._predictions))

    def note_miss(self) -> None:
        for oid in self._predictions:
            self._forecast.note_miss(oid)

    def allow_correction(self, serial: SerialColumn | None, rows: int) -> None:
        """Let the commit of an INSERT of this many rows replace its predicted values. It must not have locked them."""
        for prediction in self._predictions.values():
            if prediction.count == rows:  # otherwise a CACHE has provided some
                prediction.serial = serial

    @property
    def correctable(self) -> Prediction | None:
        """The prediction whose values the commit may replace."""
        return next((each for each in self._predictions.values() if each.serial is not None), None)

    def carried(self, commit: bytes) -> tuple[bytes, Callable[[str], bool]]:
        """Return an entry that reserves the predicted values, and applies the commit if they were right or correctable.

        Also return the function that takes the entry's result, and returns whether the commit was applied.
        """
        ((oid, prediction),) = self._predictions.items()
        block = self._blocks[oid]
        reserve = block.request(prediction.count)
        column, highest = (prediction.serial.number, prediction.serial.highest) if prediction.serial else (0, 0)
        entry = ReservingCommit(oid, reserve.count, prediction.entry, prediction.first, commit, column, highest)
        return SQL.encode(entry), partial(self._take_result, prediction, block)

    def _take_result(self, prediction: Prediction, block: _Block, answer: str) -> bool:
        first, last, is_committed = map(int, answer.split())
        values = self._note(block, first, last)
        if self._predictions.get(block.sequence.oid) is not prediction:  # the client has gone
            return bool(is_committed)
        if first != prediction.first:
            self.note_miss()
        if is_committed:
            prediction.shift, prediction.first = first - prediction.first, first
            self.current[block.sequence.oid] = prediction.values[-1]
            return self._settle(prediction, block, values)
        self.drop_predicted()
        block.unused.extend(values)
        return False

    # --- unused values ----------------------------------------------------------------------------------------

    def has_unused(self, oid: int) -> bool:
        return oid in self._blocks and bool(self._blocks[oid].unused)

    def drop_overtaken(self) -> None:
        """Discard the spare values of each sequence from which another session has drawn later ones."""
        for block in self._blocks.values():
            if block.has_spare and self._forecast.stored_next(block.sequence) != block.newest.stop:
                block.unused.clear()
                block.reservations = block.reserved = 0

    async def release_spare(self) -> None:
        """End a statement. Give its spare values back to their sequences, so that they leave no gap."""
        spare = [block for block in self._blocks.values() if block.has_spare and GATE.allows(LEVEL)]
        self.end_statement()
        for block in spare:
            oid = block.sequence.oid
            if not (unused := block.unused_end()):
                continue
            entry = SQL.encode(Release(oid, block.entry, unused[0], unused[-1]))
            self._forecast.forget(oid)
            try:
                await self._access.propose(entry, deadline=trio.current_time() + RESERVE_S)
            except FreecloudError as error:  # the statement may have committed, and a gap is no reason to fail it
                logger.info("a sequence skips %d values that could not be given back: %s", len(unused), error)

    def end_statement(self) -> None:
        """Discard all values except those that a CACHE keeps."""
        self.drop_predicted()
        for oid, block in list(self._blocks.items()):
            block.reservations = block.reserved = 0
            if block.cache == 1 or not block.unused:
                del self._blocks[oid]

    def note_drawn_elsewhere(self, current: dict[int, int]) -> None:
        """Adopt the `currval`s of a statement that ran in the worker process. Cached values are lower, and so go."""
        self.current.update(current)
        for oid in current:
            self._blocks.pop(oid, None)

    def forget(self) -> None:
        """Forget all cached values, `currval` and `lastval`, for DISCARD SEQUENCES."""
        self._blocks.clear()
        self.current.clear()


def _conflict() -> SqlError:
    return SqlError("40001", "could not serialize access due to concurrent update")
