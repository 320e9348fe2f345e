"""Check every DDL statement for type name clashes, missing USAGE on types, and dependence on temporary objects."""

from __future__ import annotations

from collections.abc import Sequence

from query.catalog.catalog import PG_TEMP, Member
from query.catalog.definitions import EnumType, Relation, Table, View
from query.catalog.privileges import require
from query.defining.draft import Draft, kind_of
from query.defining.plan_types import Change
from query.defining.uses import used_by
from query.defining.views import is_temporary
from query.errors import SqlError, unsupported


def check_changes(draft: Draft, changes: Sequence[Change]) -> None:
    catalog = draft.catalog
    for oid, now in changes:
        if not isinstance(now, Relation | Member):
            continue
        if isinstance(now, Table | View) and catalog.enum_named(now.schema, now.name) is not None:
            hint = (
                "A relation has an associated type of the same name, "
                "so you must use a name that doesn't conflict with any existing type."
            )
            raise SqlError("42710", f'type "{now.name}" already exists', hint=hint)
        old = draft.before.find(oid)
        known = set(used_by(draft.before, old)) if isinstance(old, Relation | Member) else set()
        for used in (catalog.find(each) for _, each in set(used_by(catalog, now)) - known):
            if isinstance(used, EnumType):
                require(catalog, draft.context.role, used, "U")
            if used is not None and is_temporary(draft, used.oid) and catalog.schema_of(now).name != PG_TEMP:
                raise unsupported(f"a permanent {kind_of(now)} that uses the temporary {kind_of(used)} {used.name}")
