"""The registry of system tables, whose rows are computed on demand.

A row maps column names to values. It may omit columns, and `usual_value` supplies their defaults.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from mesh.dataclass import dataclass
from query.catalog.catalog import PG_CATALOG, Catalog
from query.catalog.definitions import Database, Role
from query.context.function_context import FunctionContext
from query.context.settings import StatementContext
from query.errors import unsupported
from query.resolution.system_rows import SystemColumn, system_relation, system_rows, system_rows_of
from query.resolution.types import type_of
from query.types import XID, Value
from query.values.array_form import listed

Record = dict[str, Value]

FIRST_NORMAL_ID = 3
"""PostgreSQL reserves the lower transaction ids."""


@dataclass(frozen=True, slots=True)
class CatalogContext:
    """The context for computing a system table: the catalog, and the caller's database, role and session."""

    catalog: Catalog
    database: Database
    role: Role
    moment: StatementContext
    session: FunctionContext


def seen_at(moment: StatementContext) -> CatalogContext:
    """What functions and system tables can see of the session that asks."""
    session = moment.session
    if session is None:
        raise unsupported("a system table or function outside of a session")
    catalog = session.catalog
    database, role = catalog.database(moment.database), catalog.role(moment.user)
    assert database is not None and role is not None, "a session has both"
    return CatalogContext(catalog, database, role, moment, session)


Rows = Callable[[CatalogContext], Iterable[Record]]
RowsWith = Callable[[CatalogContext, int], Iterable[Record]]


class SystemTables:
    """A registry of related system tables, filled at import. `query.system.all` combines the registries."""

    def __init__(self) -> None:
        self.rows: dict[str, Rows] = {}
        self.rows_with: dict[str, dict[str, RowsWith]] = {}

    def table(self, name: str) -> Callable[[Rows], Rows]:
        """Decorator of what gives all rows of a table."""

        def register(rows: Rows) -> Rows:
            assert name not in self.rows, f"{name} is there twice"
            self.rows[name] = rows
            return rows

        return register

    def found_by(self, name: str, column: str) -> Callable[[RowsWith], RowsWith]:
        """Decorator of what gives the rows that have a number in this column, without looking at all others."""

        def register(rows: RowsWith) -> RowsWith:
            self.rows_with.setdefault(name, {})[column] = rows
            return rows

        return register


def usual_value(column: SystemColumn) -> Value:
    """Of a column that a row says nothing about: NULL, or the nothing that there is of its type."""
    if not column.not_null:
        return None
    if column.type == XID:  # ids never wrap around here, so `age(datfrozenxid)` must not look infinite
        return FIRST_NORMAL_ID if column.name.endswith("frozenxid") else 0
    type_ = type_of(column.type)
    if type_.category == "A":
        return listed(())
    return "" if type_.category in "SZU" else 0


def system_records(name: str, number: int | None = None) -> Iterator[Record]:
    """What a system table has in every database.

    Args:
        number: In its first column, which is the `oid` of nearly all; None: all rows.
    """
    relation = system_relation(PG_CATALOG, name)
    assert relation is not None, "it is known by name"
    names = [column.name for column in relation.columns]
    rows = system_rows(name) if number is None else system_rows_of(name, number)
    return (dict(zip(names, row, strict=True)) for row in rows)
