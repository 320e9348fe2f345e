"""Support `INSERT … RETURNING xmax = 0`, which clients use to distinguish inserted rows from upsert updates.

Rows have no transaction ids here, so `xmax` is accepted only in a comparison with 0.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from query.bind.scope import Namespace, VisibleColumn
from query.bound.bound import Apply, ColumnOf, Output
from query.parse import tree
from query.parse.rewriting import nodes
from query.types import TID, XID


def with_xmax(namespace: Namespace, source: int, returning: Sequence[tree.Target]) -> Namespace:
    """Add the column to the INSERT's table, if RETURNING only compares it with 0."""
    found = list(nodes(returning))
    uses = sum(isinstance(node, tree.Name) and _is_xmax(node) for node in found)
    if not uses or uses != sum(isinstance(node, tree.Operation) and _compares_with_zero(node) for node in found):
        return namespace
    xmax = VisibleColumn("xmax", Apply(XID, "upserted_xmax", (ColumnOf(TID, source, 0),)), Output("xmax", XID))
    relations = tuple(replace(each, hidden=(*each.hidden, xmax)) for each in namespace.relations)
    return replace(namespace, relations=relations)


def _compares_with_zero(operation: tree.Operation) -> bool:
    left, right = _without_casts(operation.left), _without_casts(operation.right)
    if operation.operator in ("=", "<>", ">") and _is_xmax(left) and _is_zero(right):
        return True
    return operation.operator in ("=", "<>", "<") and _is_zero(left) and _is_xmax(right)


def _without_casts(value: tree.Expression | None) -> tree.Expression | None:
    while isinstance(value, tree.Cast):
        value = value.operand
    return value


def _is_xmax(value: tree.Expression | None) -> bool:
    return isinstance(value, tree.Name) and value.parts[-1] == "xmax"


def _is_zero(value: tree.Expression | None) -> bool:
    return isinstance(value, tree.Literal) and value.text == "0"
