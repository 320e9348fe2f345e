"""Add row identifiers to a cursor's query, for UPDATE and DELETE … WHERE CURRENT OF.

Source: PostgreSQL 15, `execCurrent.c`, which inspects the plan instead and so accepts only some sorted queries.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from query.parse import tree

STAMP = "ctid stamp"
"""A hidden column beside `ctid`, which alone does not tell a row from one that has got its number since."""


def with_places(query: tree.Query) -> tree.Query | None:
    """The query with `ctid` and the stamp for each of its tables. None: its rows are those of no table."""
    body = query.body
    if not isinstance(body, tree.Select) or body.distinct is not None or body.group_by or body.having is not None:
        return None
    names = [name for source in body.sources for name in _names(source)]
    if not names or (len(names) > 1 and not query.locking):
        return None
    places = (tree.Target(tree.Name((name, of), query.at), "", query.at) for name in names for of in ("ctid", STAMP))
    return replace(query, body=replace(body, targets=(*body.targets, *places)))


def _names(source: tree.Source) -> Iterator[str]:
    """Of the tables in a part of FROM."""
    match source:
        case tree.TableSource():
            yield source.name[-1] if source.alias is None or not source.alias.name else source.alias.name
        case tree.Join(alias=None):
            yield from _names(source.left)
            yield from _names(source.right)
