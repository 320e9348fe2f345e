"""`pg_authid` and `pg_auth_members`, and the publicly readable views of roles.

Source: PostgreSQL 15, sections 53.8, 53.9 and 54.21 to 54.31.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.definitions import Role
from query.errors import SqlError
from query.system.library import CatalogContext, Record, SystemTables
from query.values.array_form import listed

TABLES = SystemTables()

HIDDEN = "********"


def _attributes(role: Role) -> Record:
    return {
        "rolname": role.name,
        "rolsuper": int("s" in role.attributes),
        "rolinherit": int("i" in role.attributes),
        "rolcreaterole": int("r" in role.attributes),
        "rolcreatedb": int("d" in role.attributes),
        "rolcanlogin": int("l" in role.attributes),
        "rolreplication": 0,
        "rolbypassrls": int("b" in role.attributes),
        "rolconnlimit": -1,
        "oid": role.oid,
    }


def _settings(role: Role) -> bytes | None:
    return listed([f"{name}={value}" for name, value in role.settings]) if role.settings else None


def _require_superuser(seen: CatalogContext, table: str) -> None:
    if "s" not in seen.role.attributes:
        raise SqlError("42501", f"permission denied for table {table}")


@TABLES.table("pg_authid")
def authorizations(seen: CatalogContext) -> Iterator[Record]:
    _require_superuser(seen, "pg_authid")
    return (_attributes(role) | {"rolpassword": role.password or None} for role in seen.catalog.roles())


@TABLES.table("pg_auth_members")
def members(seen: CatalogContext) -> Iterator[Record]:
    for role in seen.catalog.roles():
        for group in role.member_of:
            yield {"roleid": group, "member": role.oid, "grantor": seen.database.owner}


@TABLES.table("pg_roles")
def roles(seen: CatalogContext) -> Iterator[Record]:
    for role in seen.catalog.roles():
        yield _attributes(role) | {"rolpassword": HIDDEN, "rolconfig": _settings(role)}


@TABLES.found_by("pg_roles", "oid")
def role_with(seen: CatalogContext, number: int) -> Iterator[Record]:
    return (role for role in roles(seen) if role["oid"] == number)


def _users(seen: CatalogContext) -> Iterator[tuple[Role, Record]]:
    for role in seen.catalog.roles():
        if "l" in role.attributes:
            yield (
                role,
                {
                    "usename": role.name,
                    "usesysid": role.oid,
                    "usecreatedb": int("d" in role.attributes),
                    "usesuper": int("s" in role.attributes),
                    "userepl": 0,
                    "usebypassrls": int("b" in role.attributes),
                    "useconfig": _settings(role),
                },
            )


@TABLES.table("pg_user")
def users(seen: CatalogContext) -> Iterator[Record]:
    return (user | {"passwd": HIDDEN} for _, user in _users(seen))


@TABLES.table("pg_shadow")
def passwords(seen: CatalogContext) -> Iterator[Record]:
    _require_superuser(seen, "pg_shadow")
    return (user | {"passwd": role.password or None} for role, user in _users(seen))


@TABLES.table("pg_group")
def groups(seen: CatalogContext) -> Iterator[Record]:
    for role in seen.catalog.roles():
        if "l" not in role.attributes:
            members_ = [each.oid for each in seen.catalog.roles() if role.oid in each.member_of]
            yield {"groname": role.name, "grosysid": role.oid, "grolist": listed(members_)}


@TABLES.table("pg_db_role_setting")
def settings_of_roles(seen: CatalogContext) -> Iterator[Record]:
    return ({"setrole": role.oid, "setconfig": _settings(role)} for role in seen.catalog.roles() if role.settings)
