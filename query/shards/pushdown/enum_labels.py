"""Detect subqueries that cannot be pushed down to shards because they convert between enum values and text.

The nodes that store shards can compare, group and sort enums without the catalog, but only a session knows the labels.
"""

from __future__ import annotations

from query.bound.bound import Aggregated, Apply, BoundQuery, Reread
from query.bound.bound_parts import within
from query.functions.all import find
from query.functions.library import Aggregate, Scalar
from query.types import ELEMENT_OF, RECORD, enum_of


def needs_labels(fragment: BoundQuery) -> bool:
    """Return whether a fragment may convert between enum values and text."""
    parts = within(fragment, object)
    return any(enum_of(getattr(part, "type", 0)) for part in parts) and any(map(_converts, parts))


def _converts(part: object) -> bool:
    if isinstance(part, Reread):
        return _may_have_enum(part.type) or _may_have_enum(part.operand.type)
    if isinstance(part, Apply | Aggregated) and isinstance(does := find(part.function), Scalar | Aggregate):
        return does.momentary and any(_may_have_enum(argument.type) for argument in part.arguments)
    return False


def _may_have_enum(type_: int) -> bool:
    return bool(enum_of(type_)) or ELEMENT_OF.get(type_, type_) == RECORD
