"""Guessed lock requests, which let a follower's statement get its locks and its read barrier in one round trip.

The follower finds the locks on its own copy, which may be stale. The leader grants them only if they are all free and
the statement would need them on the leader's copy too. The statement then runs as usual, and requests nothing more if
it has every lock that it needs. A guess therefore never decides a result. See docs/design/sql.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import lru_cache
from math import inf

import apsw
import trio

from mesh.errors import FreecloudError
from query.access import NEWEST_S, Access
from query.errors import SqlError
from query.execution.concurrency.holders import Holder
from query.execution.concurrency.locks import UPDATE, RowLocks
from query.execution.uncommitted.overlay import tables_named
from query.locking.messages import ASKED_BYTES_MAX, LAYERS_MAX, Basis, Granted, Want
from query.shards.snapshot import store_index

ROWS_MAX = 200
"""The most rows in a guess. The leader looks each one up on its event loop."""

LEASED_S = 0.025
"""For this long after a guess found a read lease at the leader, the next one is expected to.

The leader renews a lease that has `RENEWED_S` left, which must cover this gap and a round trip that is no longer.
"""


@lru_cache(256)
def tables_deciding(text: str, *, is_insert: bool) -> tuple[int, ...]:
    """Return the tables in which any change may spare a statement one of its locks, given its SQLite text.

    There are none if it tests each row of one table by itself, and locks all that pass.
    """
    tables, plain = tables_named(text), text.replace(" LIMIT -1)", ")")
    is_by_row = len(tables) == 1 and not is_insert and " LIMIT " not in plain and " OVER " not in plain
    return () if is_by_row else tuple(sorted(set(tables)))


class Guess:
    """Passes a statement's read barrier on a follower, and meanwhile requests the locks that it probably needs.

    The caller must have begun a lock layer for the statement. Afterwards it calls `LockClient.settle` or `drop_guess`.

    Args:
        locks: The process's lock table, which must have a remote lock manager.
        tell: Called later, once: with None if this node's copy is current and the lock manager has answered, or with
            the barrier's error. It must not raise.
    """

    def __init__(
        self, locks: RowLocks, access: Access, holder: Holder, tell: Callable[[FreecloudError | None], None]
    ) -> None:
        assert locks.keeper is not None, "only a follower guesses"
        self._locks, self._keeper, self._access, self._holder = locks, locks.keeper, access, holder
        self._tell: Callable[[FreecloudError | None], None] | None = tell
        self._began_at, self._times_let_go = trio.current_time(), holder.times_let_go
        self._is_answered = self._is_current = self._has_barrier = False

    def send(self, wants: Sequence[Want], basis: Basis, *, is_last: bool, trusts_lease: bool) -> None:
        """Send the request and begin the barrier.

        Args:
            is_last: The transaction commits right after the statement.
            trusts_lease: A reply from a leader with a read lease may stand in for the barrier.
        """
        keeper, holder = self._keeper, self._holder
        wants = [replace(want, wait="") if want.wait else want for want in keeper.missing(holder, wants)]

        def take(granted: Granted | None) -> None:
            if granted is not None:
                keeper.leased_at = self._began_at if keeper.is_reply_current else -inf
                self._is_current |= keeper.is_reply_current and trusts_lease
            if granted is not None and granted.count and holder.times_let_go == self._times_let_go:
                keeper.note(holder, wants, is_last=is_last)
            elif holder.times_let_go == self._times_let_go:
                keeper.guessed.discard(holder)
            self._is_answered = True
            self._advance()

        self._is_answered = not (wants and _is_small(wants) and len(holder.layers) <= LAYERS_MAX)
        if not self._is_answered:
            keeper.guessed.add(holder)
            keeper.ask_soon(holder, wants, take, is_last=is_last, basis=basis)
        expects_lease = trusts_lease and self._locks.is_replica and self._began_at < keeper.leased_at + LEASED_S
        if self._is_answered or not expects_lease:
            self._begin_barrier()

    def _begin_barrier(self) -> None:
        self._has_barrier = True
        self._access.read_soon(lambda: None, deadline=trio.current_time() + NEWEST_S, tell=self._end_barrier)

    def _end_barrier(self, error: FreecloudError | None) -> None:
        if error is None:
            self._is_current = True
            self._advance()
        else:
            self._finish(error)

    def _advance(self) -> None:
        if self._is_answered and self._is_current:
            self._finish(None)
        elif not self._has_barrier:
            self._begin_barrier()

    def _finish(self, error: FreecloudError | None) -> None:
        tell, self._tell = self._tell, None
        if tell is not None:
            tell(error)


def _is_small(wants: Sequence[Want]) -> bool:
    if any(want.pages for want in wants) or sum([want.size for want in wants]) > ASKED_BYTES_MAX:
        return False
    return sum([len(want.numbers) for want in _for_rows(wants)]) <= ROWS_MAX


def _for_rows(wants: Sequence[Want]) -> Iterator[Want]:
    return (want for want in wants if not want.mode and not (want.is_key and want.strength == UPDATE))


class GuessChecker:
    """Compares guesses with the leader's copy, so that a stale one cannot block another transaction."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._sqlite: apsw.Connection | None = None

    def is_current(self, basis: Basis, wants: Sequence[Want]) -> bool:
        """Return whether the catalog, the deciding tables and the requested rows are as the follower saw them."""
        if not _is_small(wants):
            return False
        try:
            sqlite = self._sqlite = self._sqlite or self._access.connect()
            if store_index(sqlite) <= basis.index:
                return True
            changed = "SELECT 1 FROM store.changed WHERE oid = ? AND entry > ?"
            if any(sqlite.execute(changed, (oid, basis.index)).get for oid in (0, *basis.tables)):
                return False
            return all(
                sqlite.execute(f"SELECT _stamp <= ? FROM store.t{want.oid} WHERE _id = ?", (basis.index, number)).get
                for want in _for_rows(wants)
                for number in want.numbers
            )
        except apsw.Error, SqlError:  # as when a table was just dropped; the follower makes an ordinary request
            return False
