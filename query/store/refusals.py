"""The errors with which the SQL store refuses an entry. They use PostgreSQL's wording, because clients match on it.

A refusal is the result of a Raft entry and is identical on every node. Its code is `sql.` followed by the SQLSTATE.
"""

from __future__ import annotations

import re

from consensus.ledger.ledger_entries import Refused
from consensus.ledger.ledger_facts import refused
from mesh.errors import FreecloudError
from query.errors import SqlError
from query.limits import Limit

CODE = "sql."

DETAIL_MAX = 10_000
"""The most characters in an error's detail, which may quote long values. An oversized Raft result stops the leader."""

BUFFER_FULL = "the buffer of sharded tables is full"
TRANSACTION_TOO_LARGE = "transaction is too large for sharded tables"
ROW_TOO_LARGE = "row is too large for a sharded table"
NOT_SHARDED_COMMIT = "A table was sharded after this transaction began."

_HINTS = {
    "too much is changed by transactions that are under way": Limit.STAGED.hint,
    BUFFER_FULL: "Run `freecloud db shards` to find holders that are unreachable or full.",
    TRANSACTION_TOO_LARGE: "Change fewer rows per transaction.",
    ROW_TOO_LARGE: "Store large values as files with `freecloud storage`, or in a table that is not sharded.",
}

_CONSTRAINT = re.compile(r'constraint "(.+?)"(?: on table |$)')

_WORDING = (
    ("this change of the SQL tables makes no sense", "invalid change to the SQL tables"),
    ("too much is changed by transactions that are under way", "open transactions have changed too much data"),
    (
        r"A row was changed, or deleted, since it was read\.",
        "A row was updated or deleted after this transaction read it.",
    ),
    (r"A table that was read has changed since\.", "A table was modified after this transaction read it."),
    (
        r"An earlier piece of this transaction was thrown away\.",
        "An earlier part of this large transaction was discarded.",
    ),
    (
        r"The pieces of this transaction were thrown away\.",
        "The uncommitted changes of this large transaction were discarded.",
    ),
    (
        r"Another transaction was given its locks by another keeper\.",
        "Another transaction acquired conflicting locks after a leader change.",
    ),
    (r"Something that (.+) needs is gone\.", r"An object that \1 depends on has been dropped."),
    (r'A row of (".+") refers to one that was changed\.', r"A row in \1 references a row that was modified."),
    (r"There is no sequence (\d+) any more\.", r"Sequence \1 has been dropped."),
    (r"(-?\d+) values of a sequence cannot be taken at once", r"cannot reserve \1 sequence values at once"),
)
"""Stored refusal texts, and the texts that clients see. The stored ones must be the same in every version."""


class NotApplied(Exception):
    """Aborts and rolls back a Raft entry that cannot be applied. The store catches it and returns a refusal."""

    def __init__(self, sqlstate: str, what: str, detail: str = "") -> None:
        super().__init__(what)
        if len(detail) > DETAIL_MAX:
            detail = f"{detail[:DETAIL_MAX]}…"
        self.refused: Refused = refused(f"{CODE}{sqlstate}", what, detail)


def stale(what: str) -> NotApplied:
    """Return a serialization failure (40001): the transaction's inputs have changed, and it must be retried."""
    return NotApplied("40001", "could not serialize access due to concurrent update", what)


def sql_error(error: FreecloudError) -> FreecloudError:
    """Convert the store's refusal of an entry to an `SqlError` for the client. Return other errors unchanged."""
    if not error.stable_code.startswith(CODE):
        return error
    found = _CONSTRAINT.search(error.what) if error.stable_code.startswith(f"{CODE}23") else None
    return SqlError(
        error.stable_code.removeprefix(CODE),
        _reworded(error.what),
        detail=_reworded(error.why),
        hint=_HINTS.get(error.what, error.hint),
        fields={"n": found[1]} if found else None,
    )


def is_buffer_full(error: FreecloudError) -> bool:
    """Return whether a commit was refused because too many sharded rows await copying to their shards' nodes."""
    return error.what == BUFFER_FULL


def _reworded(stored: str) -> str:
    for pattern, shown in _WORDING:
        if match := re.fullmatch(pattern, stored):
            return match.expand(shown)
    return stored
