"""Find the Raft groups that store the rows of a statement's tables.

Each table has a strategy and a slot map (`query.catalog.definitions.Distribution`). This version supports only one
group for rows, the home group. A table assigned to other groups is rejected, because the home group would have only
part of its rows.
"""

from __future__ import annotations

from collections.abc import Iterable

from query.catalog.catalog import Catalog
from query.catalog.definitions import AT_HOME, ShardedTable, Table
from query.errors import unsupported


def groups_of(catalog: Catalog, objects: Iterable[int]) -> frozenset[int]:
    """The groups that have the rows of the tables among these.

    Raises:
        SqlError: 0A000, one of them does not lie whole in the home group.
    """
    groups: set[int] = set()
    for table in map(catalog.find, objects):
        if isinstance(table, Table):
            lies = table.distribution
            if lies != AT_HOME and not isinstance(table, ShardedTable):
                where = ", ".join(map(str, lies.groups))
                raise unsupported(
                    f'table "{table.name}" with distribution strategy {lies.strategy} in Raft groups {where}'
                )
            groups.update(lies.groups)
    return frozenset(groups)
