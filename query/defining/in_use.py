"""Reject DDL on a table that an open cursor of the same session is still reading.

Source: PostgreSQL 15, `CheckTableNotInUse` in `src/backend/commands/tablecmds.c`, and its callers.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from query.catalog.catalog import Catalog
from query.catalog.definitions import Index, ShardedTable, Table
from query.defining.plan_types import DdlPlan
from query.errors import SqlError
from query.parse.action_tree import Rename, RenameColumn, RenameConstraint, SetSchema
from query.parse.definition_tree import Alter, Definition, Refresh

NAMES_ALONE = (Rename, RenameColumn, RenameConstraint, SetSchema)
"""Rows are read in the same way behind these."""


def refuse_in_use(statement: Definition, planned: DdlPlan, before: Catalog, read: Collection[int]) -> None:
    """Raise 55006 if one of the tables that are read is to become another one, or to go.

    Args:
        before: As the catalog is without the changes.
        read: The tables' numbers.
    """
    for oid, verb in _wanted(statement, planned, before) if read else ():
        if oid in read:
            why = "because it is being used by active queries in this session"
            raise SqlError("55006", f'cannot {verb} "{before.table(oid).name}" {why}')


def _wanted(statement: Definition, planned: DdlPlan, before: Catalog) -> Iterator[tuple[int, str]]:
    """Tables, and what is done with each."""
    alters = isinstance(statement, Alter) and not all(isinstance(each, NAMES_ALONE) for each in statement.actions)
    for oid in planned.emptied:
        yield oid, "REFRESH MATERIALIZED VIEW" if isinstance(statement, Refresh) else "TRUNCATE"
    sharded = (now for _, now in planned.changes if isinstance(now, ShardedTable))
    renewed = {key.target for table in sharded for key in table.foreign_keys if key.target != table.oid}
    for oid, now in planned.changes:
        was = before.find(oid)
        if oid in renewed and now == was:  # see `Draft.renew`
            continue
        if isinstance(was, Table) and (now is None or alters):
            yield oid, "DROP TABLE" if now is None else "ALTER TABLE"
        elif was is None and isinstance(now, Index):
            yield now.table, "ALTER TABLE" if alters else "CREATE INDEX"
