"""Choose PostgreSQL's default name for a result column that has no alias.

Source: `FigureColname` in `parse_target.c`.
"""

from __future__ import annotations

from query.parse import tree
from query.resolution.types import type_named


def name_of(written: tree.Expression) -> str:
    """The name; "": it has none."""
    return _told(written)[0]


def _told(written: tree.Expression) -> tuple[str, bool]:
    """A name, and whether it says so much that a cast or CASE around the expression is called by it, too."""
    match written:
        case tree.Name(parts=(*_, relation, "*")):
            return relation, True
        case tree.Name():
            return written.parts[-1], True
        case tree.Field(name="*"):
            return _told(written.operand)
        case tree.Field():
            return written.name, True
        case tree.Call():
            return written.name[-1].removeprefix("sql "), True
        case tree.Cast():
            name, is_telling = _told(written.operand)
            return (name, True) if is_telling else (_type_name(written.type), False)
        case tree.Case():
            name, is_telling = ("", False) if written.default is None else _told(written.default)
            return (name, True) if is_telling else ("case", False)
        case tree.Array():
            return "array", True
        case tree.Row():
            return "row", True
        case tree.SubQuery(exists=True):
            return "exists", True
        case tree.SubQuery():
            return _first_column(written.query), True
        case tree.Subscript() | tree.Collate():
            return _told(written.operand)
    return "", False


def _first_column(query: tree.Query) -> str:
    match query.body:
        case tree.Select() as select if select.targets:
            return select.targets[0].name or name_of(select.targets[0].expression)
        case tree.Values():
            return "column1"
        case tree.Combined():
            return _first_column(query.body.left)
    return ""


def _type_name(written: tree.TypeName) -> str:
    if written.name == ("char",):  # in quotes: the one-byte type
        return "char"
    found = type_named(written.name[-1])
    return found.name if found is not None else written.name[-1]
