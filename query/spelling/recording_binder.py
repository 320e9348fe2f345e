"""A binder that records the bound form of each syntax node, for deparsing."""

from __future__ import annotations

from query.bind.context import Context
from query.bind.queries import Binder
from query.bind.scope import Namespace, Scope
from query.bound.bound import Bound, BoundQuery, BoundSource, BoundValues, Output, RowOf
from query.catalog.definitions import View
from query.errors import unsupported
from query.parse import tree


class RecordingBinder(Binder):
    """A binder that records each syntax node's bound form by `id()`. The caller must keep the tree alive."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.values: dict[int, Bound] = {}
        self.outputs: dict[int, tuple[Output, ...]] = {}
        self.relations: dict[int, tuple[BoundSource, Namespace]] = {}

    def value(self, found: tree.Expression) -> Bound:
        if id(found) not in self.values:
            raise unsupported("the spelling of a window that is not used")
        return self.values[id(found)]

    def bind(self, found: tree.Expression, scope: Scope) -> Bound:
        value = self.values[id(found)] = super().bind(found, scope)
        return value

    def as_record(self, found: tree.Expression, scope: Scope) -> RowOf | None:
        record = super().as_record(found, scope)
        if record is not None:
            self.values[id(found)] = record
        return record

    def query(self, query: tree.Query, scope: Scope | None) -> BoundQuery:
        found = super().query(query, scope)
        self.outputs[id(query)] = found.outputs
        return found

    def _source(self, written: tree.Source, scope: Scope) -> tuple[BoundSource, Namespace]:
        found = self.relations[id(written)] = super()._source(written, scope)
        return found

    def view_query(self, view: View) -> BoundQuery:
        """Of another view only the columns matter."""
        return BoundQuery(BoundValues(()), tuple(Output(each.name, each.type, each.typmod) for each in view.columns))
