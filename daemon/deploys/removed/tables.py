"""Finds the tables of apps in the built-in engine. It reads this node's catalog, and starts no SQL process."""

from __future__ import annotations

from collections.abc import Iterable

from daemon.sql.instances import Instances
from daemon.sql.replica_secrets import role_of
from mesh.dataclass import dataclass
from query.catalog.definitions import CATALOG, Object, Role, Schema, Table

DEFINITIONS = """
SELECT definition FROM objects
WHERE oid IN (SELECT oid FROM names WHERE space = 'roles' OR space GLOB 'schemas *' OR space GLOB 'relations *')"""


@dataclass(frozen=True, slots=True)
class AppTables:
    """The tables that are in an app's schema, or that its role owns."""

    outside: tuple[tuple[str, str], ...]  # the schema and the name of each that is in another schema
    grantees: frozenset[str]  # the other roles that have a privilege on one of them, or are members of the app's
    can_log_in: bool  # the role has a password, so it is not that of a removed app


async def read_app_tables(instances: Instances) -> dict[str, AppTables]:
    """Return the tables by app, for each role that is named like an app's and has some."""
    store = instances.store
    if not store.applied and not store.required_entry:  # a read would create the file
        return {}
    await instances.read()  # this waits until the catalog is whole
    with store.reading() as tables:
        rows = list(tables.connection.execute(DEFINITIONS))
    return tables_by_app(CATALOG.decode(definition) for (definition,) in rows if isinstance(definition, bytes))


def tables_by_app(definitions: Iterable[Object]) -> dict[str, AppTables]:
    objects = list(definitions)
    roles = {each.oid: each for each in objects if isinstance(each, Role)}
    schemas = {each.oid: each.name for each in objects if isinstance(each, Schema)}
    tables = [each for each in objects if isinstance(each, Table)]
    found = {}
    for role in roles.values():
        app = role.name.removeprefix(role_of("")).replace("_", "-")
        if role_of(app) != role.name:
            continue
        own = [each for each in tables if each.owner == role.oid or schemas.get(each.schema) == role.name]
        if not own:
            continue
        grantees = {grant.role for table in own for grant in table.grants}
        grantees |= {each.oid for each in roles.values() if role.oid in each.member_of}
        found[app] = AppTables(
            outside=tuple((schemas[each.schema], each.name) for each in own if schemas[each.schema] != role.name),
            grantees=frozenset(roles[oid].name for oid in grantees - {role.oid} if oid in roles),
            can_log_in=bool(role.password),
        )
    return found
