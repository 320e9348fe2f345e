"""The `information_schema` views of table privileges and of the current user's roles.

Source: PostgreSQL 15, chapter 37.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from query.catalog.definitions import PUBLIC, Grant, Table, View
from query.catalog.privileges import grants_on, is_member
from query.system.access_lists import all_grants
from query.system.library import CatalogContext, Record, SystemTables
from query.system.standard_tables import NO, OF_COLUMNS, YES, place, relations_seen

TABLES = SystemTables()

WORDS = {
    "a": "INSERT",
    "r": "SELECT",
    "w": "UPDATE",
    "d": "DELETE",
    "D": "TRUNCATE",
    "x": "REFERENCES",
    "t": "TRIGGER",
}


def _name(seen: CatalogContext, role: int) -> str:
    return "PUBLIC" if role == PUBLIC else getattr(seen.catalog.find(role), "name", str(role))


def _concerns(seen: CatalogContext, grant: Grant, *, with_public: bool) -> bool:
    """Whether the one who asks has given it, or was given it."""
    if grant.role == PUBLIC and with_public:
        return True
    roles = (seen.catalog.find(oid) for oid in (grant.role, grant.grantor))
    return any(role is not None and is_member(seen.catalog, seen.role, role) for role in roles)  # type: ignore[arg-type]


def _privileges(seen: CatalogContext, *, with_public: bool) -> Iterator[tuple[Table | View, str, Record]]:
    """Each privilege of each relation by its letter, and what is said of it."""
    for schema, relation in relations_seen(seen):
        where = place(seen, schema, relation.name)
        for letter, told in _of_grants(seen, relation, all_grants(relation), with_public=with_public):
            yield relation, letter, told | where


def _of_grants(
    seen: CatalogContext, relation: Table | View, grants: Iterable[Grant], *, with_public: bool
) -> Iterator[tuple[str, Record]]:
    for grant in grants:
        if not _concerns(seen, grant, with_public=with_public):
            continue
        who: Record = {"grantor": _name(seen, grant.grantor), "grantee": _name(seen, grant.role)}
        for letter in grant.privileges:
            may_grant = letter in grant.grantable or grant.role == relation.owner
            yield letter, who | {"privilege_type": WORDS[letter], "is_grantable": YES if may_grant else NO}


@TABLES.table("table_privileges")
def table_privileges(seen: CatalogContext) -> Iterator[Record]:
    for _, letter, found in _privileges(seen, with_public=True):
        yield found | {"with_hierarchy": YES if letter == "r" else NO}


@TABLES.table("role_table_grants")
def role_table_grants(seen: CatalogContext) -> Iterator[Record]:
    for _, letter, found in _privileges(seen, with_public=False):
        yield found | {"with_hierarchy": YES if letter == "r" else NO}


@TABLES.table("column_privileges")
def column_privileges(seen: CatalogContext) -> Iterator[Record]:
    return _column_privileges(seen, with_public=True)


@TABLES.table("role_column_grants")
def role_column_grants(seen: CatalogContext) -> Iterator[Record]:
    return _column_privileges(seen, with_public=False)


def _column_privileges(seen: CatalogContext, *, with_public: bool) -> Iterator[Record]:
    """Those of a table are those of each of its columns."""
    whole = [each for each in _privileges(seen, with_public=with_public) if each[1] in OF_COLUMNS]
    for relation, _, found in whole:
        for column in relation.columns:
            if getattr(column, "is_visible", True):
                yield found | {"column_name": column.name}
    for schema, relation in relations_seen(seen):
        for column in relation.columns if isinstance(relation, Table) else ():
            for _, found in _of_grants(seen, relation, grants_on(relation, column.number), with_public=with_public):
                told = found | place(seen, schema, relation.name) | {"column_name": column.name}
                if told not in (each | {"column_name": column.name} for _, _, each in whole):
                    yield told


@TABLES.table("enabled_roles")
def enabled_roles(seen: CatalogContext) -> Iterator[Record]:
    return ({"role_name": role.name} for role in seen.catalog.roles() if is_member(seen.catalog, seen.role, role))


@TABLES.table("applicable_roles")
def applicable_roles(seen: CatalogContext) -> Iterator[Record]:
    for role in seen.catalog.roles():
        if is_member(seen.catalog, seen.role, role):
            for group in role.member_of:
                yield {"grantee": role.name, "role_name": _name(seen, group), "is_grantable": NO}
