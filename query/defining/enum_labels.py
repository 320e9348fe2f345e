"""Store the enum labels in a view's query by oid, so that RENAME VALUE does not change the view's meaning."""

from __future__ import annotations

from query.bound.bound import Bound, Constant
from query.defining.draft import Draft
from query.defining.expressions import binder, may_call_routines
from query.defining.stored_literals import LiteralNormalizer
from query.parse import tree
from query.parse.rewriting import rewritten
from query.types import enum_of


class _Labels(LiteralNormalizer):
    """Finds the string literals in a view's query that are enum labels, so that they can be stored by oid."""

    def _read(self, value: Constant, target: int, typmod: int) -> Bound:
        if enum_of(target):
            return super()._read(value, target, typmod)
        return super(LiteralNormalizer, self)._read(value, target, typmod)


def with_label_oids(draft: Draft, query: tree.Query, *, lenient: bool) -> tree.Query:
    """Replace the labels in a query that is known to be valid, and qualify its calls of user-defined functions."""
    has_enums = any(draft.catalog.enums(schema.oid) for schema in draft.catalog.schemas(draft.context.database))
    if not (has_enums or may_call_routines(draft, query)):
        return query
    labels = _Labels(binder(draft).context)
    labels.context.only_describes, labels.context.lenient = True, lenient
    labels.query(query, None)
    return rewritten(query, labels.fixed)
