"""Expands `row.*` in a VALUES list into the row's fields, as in `INSERT INTO history VALUES (NEW.*)`."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from query.bind.records import fields_of
from query.bind.scope import Scope
from query.bound.bound import Bound
from query.errors import unsupported
from query.parse import tree

Bind = Callable[[tree.Expression, Scope], Bound]


def expanded_values(values: tree.Values, bind: Bind, scope: Scope) -> tree.Values:
    if not any(_starred(item) for row in values.rows for item in row):
        return values
    rows = (tuple(each for item in row for each in _expanded(item, bind, scope)) for row in values.rows)
    return tree.Values(tuple(rows), values.at)


def _starred(item: tree.Expression) -> tree.Expression | None:
    """Return the row that an item expands, if it does."""
    if isinstance(item, tree.Name) and len(item.parts) > 1 and item.parts[-1] == "*":
        return item
    return item.operand if isinstance(item, tree.Field) and item.name == "*" else None


def _expanded(item: tree.Expression, bind: Bind, scope: Scope) -> Iterator[tree.Expression]:
    row = _starred(item)
    if row is None:
        yield item
        return
    names = [name for name, *_ in fields_of(bind(row, scope))]
    if not names or len(set(names)) < len(names):
        raise unsupported("expanding this expression with .*", position=item.at + 1)
    yield from (tree.Field(row, name, item.at) for name in names)
