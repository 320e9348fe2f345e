"""Bind a foreign key action as an UPDATE or DELETE of one referencing row, without privilege checks."""

from __future__ import annotations

from query.bind.changes import ChangeBinder
from query.bind.char_padding import PADDED
from query.bound.bound import Apply, Bound, ColumnOf, Constant, Input, TableScan
from query.bound.bound_changes import BoundChange
from query.catalog.definitions import ForeignKey, Table
from query.types import BOOL, INT8

CASCADE, SET_NULL, SET_DEFAULT = "c", "n", "d"


class ActionBinder(ChangeBinder):
    """Binds a CASCADE, SET NULL or SET DEFAULT action. Use one instance per action."""

    def action(self, table: Table, key: ForeignKey, *, is_gone: bool) -> BoundChange:
        """Its parameters are the number of the row, and the new key.

        Args:
            is_gone: What the row refers to was deleted, and not updated.
        """
        action = key.on_delete if is_gone else key.on_update
        source = self.context.new_source()
        rows = TableScan(source, table.oid)
        where = Apply(BOOL, "int8eq", (ColumnOf(INT8, source, 0), Input(INT8, 1)))
        if is_gone and action == CASCADE:
            return BoundChange("delete", table.oid, source, rows, (), where=where)
        live = (column for column in table.columns if not column.dropped)
        own = {column.number: ColumnOf(column.type, source, column.number, column.typmod) for column in live}
        given = {number: self._set_to(table, key, place, action) for place, number in enumerate(key.columns)}
        new = self._generated(table, source, {**own, **given})
        values = tuple((number, value) for number, value in new.items() if value != own[number])
        checks = self._checks(table, source)
        return BoundChange("update", table.oid, source, rows, values, where=where, checks=checks, given=key.columns)

    def _set_to(self, table: Table, key: ForeignKey, place: int, action: str) -> Bound:
        column = table.columns[key.columns[place] - 1]
        if action == SET_NULL:
            return Constant(column.type, None)
        if action == SET_DEFAULT:
            return self.default(table, column)
        referred = self.context.catalog.table(key.target).columns[key.target_columns[place] - 1]
        width = referred.typmod if referred.type in PADDED else -1
        return self.assigned(Input(referred.type, place + 2, width), column, 0)
