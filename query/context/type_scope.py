"""A context variable with the current statement's catalog, for code that has only the oid of a user-defined type.

An oid tells what kind of type it is, but names and labels are in the catalog, and differ between transactions.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from query.catalog.catalog import Catalog


class TypeScope(NamedTuple):
    catalog: Catalog
    name_of: Callable[[int], str | None]  # as a statement has to write it; None: it is not the database's own


SCOPE: ContextVar[TypeScope | None] = ContextVar("type_scope", default=None)
"""Set by `query.resolution.user_types.naming`."""
