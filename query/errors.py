"""SQL errors in PostgreSQL's form, with an SQLSTATE and a position in the statement.

Source: PostgreSQL 15, appendix A (error codes) and section 55.8 (fields of errors and notices).
"""

from __future__ import annotations

import logging
from collections.abc import Sequence

from mesh.errors import FreecloudError, Kind
from query.limits import Limit
from query.types import Value

logger = logging.getLogger(__name__)


class SqlError(FreecloudError):
    """An error with a PostgreSQL SQLSTATE, which clients act on.

    Args:
        sqlstate: The five-character code.
        what: The message. Use PostgreSQL's wording where it is known, because applications match on it.
        detail, hint: The DETAIL and HINT fields.
        position: The 1-based character offset of the error in the statement, or 0 if unknown.
        fields: Further ErrorResponse fields by their letter, such as `n` for the constraint.
    """

    code = "sql"
    kind = Kind.REFUSED

    def __init__(
        self,
        sqlstate: str,
        what: str,
        *,
        detail: str = "",
        hint: str = "",
        position: int = 0,
        fields: dict[str, str] | None = None,
    ) -> None:
        super().__init__(what, why=detail, hint=hint, code=f"sql.{sqlstate}")
        self.sqlstate = sqlstate
        self.detail = detail
        self.position = position
        self.fields = fields or {}
        self.rows: Sequence[tuple[Value, ...]] = ()
        """Those that the statement had found before it failed."""

    def again(self) -> SqlError:
        """The same, to be raised once more: what was raised keeps all places that it has come through."""
        position, fields = self.position, dict(self.fields)
        kind = Unsupported if isinstance(self, Unsupported) else SqlError
        return kind(self.sqlstate, self.what, detail=self.detail, hint=self.hint, position=position, fields=fields)


class SqlUnavailable(SqlError):
    """An SQL error caused by unavailability in the cluster, and not by the statement."""

    kind = Kind.UNAVAILABLE


class Unsupported(SqlError):
    """A refusal of something that PostgreSQL can do."""


POSTGRES_HINT = (
    "The mesh can also run PostgreSQL itself: set `database: {engine: postgres}` in app.yaml, "
    "or move an app's data with `freecloud db move APP --to postgres`."
)

OTHER_RESULT = "cached plan must not change result type"


def other_types() -> SqlError:
    """A new statement was understood by definitions that have turned out to be old."""
    detail = "A table was altered while this statement was being parsed."
    return SqlError("40001", "could not serialize access due to concurrent update", detail=detail)


def aborted() -> SqlError:
    """The transaction has failed, and this does not end it."""
    return SqlError("25P02", "current transaction is aborted, commands ignored until end of transaction block")


def unsupported(what: str, *, position: int = 0) -> SqlError:
    """Make the error for a feature that PostgreSQL has and this engine lacks."""
    return Unsupported("0A000", f"{what} is not supported", hint=POSTGRES_HINT, position=position)


def too_deep() -> SqlError:
    """More is nested than the parser, Python or SQLite can follow."""
    return SqlError("54001", "stack depth limit exceeded", hint=Limit.DEPTH.hint)


def told_of(error: Exception) -> FreecloudError:
    """What a client is told of whatever was raised by its statement."""
    if isinstance(error, FreecloudError):
        return error
    if isinstance(error, RecursionError):
        return too_deep()
    if isinstance(error, MemoryError):
        return SqlError("53200", "out of memory", hint=Limit.MEMORY.hint)
    # A mistake in this program costs one client a statement, and nobody else anything.
    logger.error("SQL statement failed with an internal error", exc_info=error)
    return SqlError("XX000", "internal error", hint="See this node's log for details.")
