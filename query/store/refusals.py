"""What the store refuses, in PostgreSQL's words: programs compare them.

A refusal is a result of the ledger, the same on every node, with the code `sql.` and the SQLSTATE.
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
"""Letters. It shows values, of any length; and a result of the ledger that is too long to be read stops the leader."""

_CONSTRAINT = re.compile(r'constraint "(.+?)"(?: on table |$)')


class NotApplied(Exception):
    """Ends an entry that cannot be applied, and takes back what it has done so far; it never leaves the store."""

    def __init__(self, sqlstate: str, what: str, detail: str = "") -> None:
        super().__init__(what)
        if len(detail) > DETAIL_MAX:
            detail = f"{detail[:DETAIL_MAX]}…"
        self.refused: Refused = refused(f"{CODE}{sqlstate}", what, detail)


def stale(what: str) -> NotApplied:
    """Something is not as it was when this was computed: it has to be computed again."""
    return NotApplied("40001", "could not serialize access due to concurrent update", what)


def sql_error(error: FreecloudError) -> FreecloudError:
    """What a session raises for a proposal that was refused; other errors are as they are."""
    if not error.stable_code.startswith(CODE):
        return error
    found = _CONSTRAINT.search(error.what) if error.stable_code.startswith(f"{CODE}23") else None
    return SqlError(
        error.stable_code.removeprefix(CODE),
        error.what,
        detail=error.why,
        hint=Limit.STAGED.hint if error.stable_code == f"{CODE}53400" else error.hint,  # the store's only such limit
        fields={"n": found[1]} if found else None,
    )
