"""Build SQLite queries that evaluate generated columns, CHECK, WHEN and RETURNING for a row passed as parameters."""

from __future__ import annotations

from collections.abc import Sequence

from query.bound.bound import Bound, BoundCommon, CommonScan
from query.bound.bound_parts import common_uses, within
from query.catalog.catalog import Catalog
from query.catalog.definitions import Column, Table
from query.emit.changes import ChangeEmitter
from query.emit.queries import EmittedQuery


def live_columns(table: Table) -> list[Column]:
    """Return the columns that a changed row has values for."""
    return [column for column in table.columns if not column.dropped]


class RowEmitter(ChangeEmitter):
    """Generates the SQLite query that evaluates expressions over rows passed as parameters, such as OLD and NEW.

    The statement's own parameters come first. Then each row in `sources` follows as its id, version and column values.

    Args:
        columns: The columns that are passed, if not all.
    """

    def __init__(
        self,
        catalog: Catalog,
        table: Table,
        sources: Sequence[int],
        parameters: int = 0,
        columns: Sequence[Column] | None = None,
    ) -> None:
        super().__init__(catalog, parameters)
        self.has_key_columns = True
        self._table, self._rows = table, sources
        self._row_columns = live_columns(table) if columns is None else columns
        self._stored.update(dict.fromkeys(sources, table))

    def _key_column(self, source: int, column: Column) -> str | None:
        return None if source in self._rows else super()._key_column(source, column)

    def of_values(self, values: Sequence[Bound], common: tuple[BoundCommon, ...] = ()) -> EmittedQuery:
        """Return the query that computes these expressions, which may read the queries of WITH."""
        is_read = common and within(tuple(values), CommonScan)
        prefix = self._common(common, common_uses((tuple(values), common))) if is_read else ""
        return self._select_from_rows([self.text(value) for value in values], prefix)

    def of_columns(self, values: dict[int, Bound]) -> EmittedQuery:
        """Return the query that gives the whole row, with new values in these columns."""
        listed = [
            self.stored(values[each.number], each) if each.number in values else f"r{self._rows[0]}.c{each.number}"
            for each in live_columns(self._table)
        ]
        return self._select_from_rows(listed, "")

    def _select_from_rows(self, listed: Sequence[str], prefix: str) -> EmittedQuery:
        names = ["_id", "_stamp", *(f"c{column.number}" for column in self._row_columns)]
        count, rows = self._parameters, []
        for source in self._rows:
            given = ", ".join(f"?{count + place} AS {name}" for place, name in enumerate(names, 1))
            rows.append(f"(SELECT {given}) AS r{source}")
            count += len(names)
        text = f"{prefix}SELECT {', '.join(listed)} FROM {', '.join(rows)}"  # all of it was written by this program
        return EmittedQuery(text, self.functions, max(count, self.inputs), frozenset(self.system))
