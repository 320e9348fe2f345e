"""Check privileges: superusers have all, owners have all on their own objects, and other roles need grants.

Source: PostgreSQL 15, section 5.7; `aclchk.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from mesh.dataclass import dataclass
from query.catalog.catalog import PG_TEMP, Catalog
from query.catalog.definitions import (
    MANAGED,
    PUBLIC,
    Database,
    DisabledReferences,
    EnumType,
    Function,
    Grant,
    Index,
    Instance,
    MaterializedView,
    Object,
    ReferencedIndex,
    Role,
    Schema,
    Sequence,
    ShardedTable,
    Table,
    Trigger,
    UnbuiltIndex,
    View,
)
from query.errors import SqlError, unsupported

Need = tuple[int, str, int]
"""A relation or a schema, a privilege as a letter of `definitions.Grant`, and who has to have it; 0: who asks.

Behind the letter may stand those of columns that do as well, or `ANY_COLUMN`, or `NO_COLUMN`.
"""

ANY_COLUMN = "?"
NO_COLUMN = "-"
"""Rows are looked at, and nothing that is in them: nobody has to be allowed that."""

OF_COLUMNS = "rawx"
"""Privileges that a single column can have."""

_OF_COLUMNS_FROM = 0xF0000
"""Here begin letters that nobody writes. Programs that know no privileges of columns allow nothing by them."""

Grantable = Database | Schema | Table | View | Sequence | EnumType | Function

PRIVILEGES = {
    "select": "r",
    "insert": "a",
    "update": "w",
    "delete": "d",
    "truncate": "D",
    "references": "x",
    "trigger": "t",
    "usage": "U",
    "create": "C",
    "connect": "c",
    "temporary": "T",
    "temp": "T",
    "execute": "X",
}
"""By their words, the letters of `definitions.Grant`."""

ALL: dict[type, str] = {
    Database: "CTc",
    EnumType: "U",
    Function: "X",
    Instance: "CTc",
    MaterializedView: "arwdDxt",
    Schema: "UC",
    Sequence: "rwU",
    Table: "arwdDxt",
    ShardedTable: "arwdDxt",
    View: "arwdDxt",
}
"""What there is to be granted, by kind of object."""

FOR_ALL: dict[type, str] = {Database: "Tc", EnumType: "U", Function: "X"}
"""What everybody may as long as nothing else was said to everybody."""

DEFAULT_KINDS: dict[str, type] = {
    "relation": Table,
    "sequence": Sequence,
    "function": Function,
    "type": EnumType,
    "schema": Schema,
}
"""The kinds of objects that have default privileges. Views count as tables."""

KINDS: dict[type, str] = {
    DisabledReferences: "trigger",
    EnumType: "type",
    Instance: "database",
    MaterializedView: "materialized view",
    ShardedTable: "table",
    ReferencedIndex: "index",
    UnbuiltIndex: "index",
}


def kind_of(found: Object) -> str:
    """Return the word that messages use for this kind of object."""
    return KINDS.get(type(found)) or type(found).__name__.lower()


def is_managed(found: Object) -> bool:
    """Check for a database on the managed server, where the privilege SELECT admits a read-only login."""
    return isinstance(found, Instance) and found.role == MANAGED


FULL_ACCESS = "c"
"""The stored letter of ALL on a managed or attached database, whose sessions share one role on its server."""


def on_column(privilege: str, column: int) -> str:
    """The letter of a privilege on one column, by its number, alone."""
    return chr(_OF_COLUMNS_FROM + len(OF_COLUMNS) * column + OF_COLUMNS.index(privilege))


def meant_by(letter: str) -> tuple[str, int]:
    """The privilege that a letter stands for, and the column that it is for; 0: the whole object."""
    column, place = divmod(ord(letter) - _OF_COLUMNS_FROM, len(OF_COLUMNS))
    return (letter, 0) if column < 0 else (OF_COLUMNS[place], column)


def grants_on(found: Grantable, column: int = 0) -> list[Grant]:
    """What was granted on the whole of an object, or on one of its columns alone."""
    kept = []
    for grant in found.grants:
        letters, passed_on = ("".join(_on(column, each)) for each in (grant.privileges, grant.grantable))
        if isinstance(found, Instance):
            letters, passed_on = _of_instance(letters), _of_instance(passed_on)
        if letters or not (column or grant.privileges):
            kept.append(Grant(grant.role, letters, passed_on, grant.grantor))
    return kept


def _of_instance(stored: str) -> str:
    """Return the privileges that the stored letters give on a managed or attached database."""
    shown = "r" if "r" in stored else ""
    return shown + ALL[Instance] if FULL_ACCESS in stored else shown


def _on(column: int, letters: str) -> Iterator[str]:
    return (privilege for privilege, of in map(meant_by, letters) if of == column)


@dataclass(frozen=True, slots=True)
class Rights:
    """A role's identity for privilege checks: itself, the roles it belongs to, and whether it is a superuser."""

    roles: frozenset[int]
    is_superuser: bool


PREDEFINED = """pg_checkpoint pg_database_owner pg_execute_server_program pg_monitor pg_read_all_data
    pg_read_all_settings pg_read_all_stats pg_read_server_files pg_signal_backend pg_stat_scan_tables pg_write_all_data
    pg_write_server_files"""


def refuse_predefined(name: str) -> None:
    """Raises 0A000 for a role that PostgreSQL has from the beginning."""
    if name in PREDEFINED.split():
        raise unsupported(f'the predefined role "{name}"')


def rights_of(catalog: Catalog, role: Role) -> Rights:
    """The role, and those whose privileges it has."""
    found, waiting = set[int](), [role]
    while waiting:
        each = waiting.pop()
        found.add(each.oid)
        if "i" in each.attributes:
            known = (catalog.find(oid) for oid in each.member_of if oid not in found)
            waiting += [other for other in known if isinstance(other, Role)]
    return Rights(frozenset(found), "s" in role.attributes)


def is_member(catalog: Catalog, role: Role, of: Role) -> bool:
    """Whether a role may become another one (SET ROLE); it need not have its privileges all the time."""
    found, waiting = set[int](), [role.oid]
    while waiting:
        oid = waiting.pop()
        if oid not in found:
            found.add(oid)
            each = catalog.find(oid)
            waiting += each.member_of if isinstance(each, Role) else ()
    return of.oid in found or "s" in role.attributes


def owner_of(catalog: Catalog, found: Object) -> int:
    """The number of the role that owns it; an index belongs to who owns its table."""
    if isinstance(found, Index | Trigger):
        return catalog.table(found.table).owner
    return found.oid if isinstance(found, Role) else found.owner


def is_owner(catalog: Catalog, role: Role, found: Object) -> bool:
    """Whether a role can do with an object what only its owner can."""
    rights = rights_of(catalog, role)
    return rights.is_superuser or owner_of(catalog, found) in rights.roles


def may(catalog: Catalog, role: Role, found: Grantable, privilege: str) -> bool:
    """Whether a role has a privilege, by its letter."""
    rights = rights_of(catalog, role)
    if rights.is_superuser or found.owner in rights.roles:
        return True
    if any(privilege in grant.privileges for grant in found.grants if grant.role in rights.roles | {PUBLIC}):
        return True
    is_as_ever = all(grant.role != PUBLIC for grant in found.grants)
    return is_as_ever and privilege in FOR_ALL.get(type(found), "")


def require(catalog: Catalog, role: Role, found: Grantable, privilege: str) -> None:
    """Raises 42501 unless the role may do this.

    Args:
        role: Who asks; for what a view reads or writes by itself it is the view's owner.
        privilege: r SELECT, a INSERT, w UPDATE, d DELETE, D TRUNCATE, x REFERENCES, U USAGE, C CREATE, c CONNECT.
    """
    if not may(catalog, role, found, privilege):
        raise _denied(found)


def _denied(found: Grantable) -> SqlError:
    return SqlError("42501", f"permission denied for {kind_of(found)} {found.name}")


def may_look_into(catalog: Catalog, role: Role, schema: Schema) -> bool:
    """Whether a role may name what is in a schema. The temporary one is the session's, whoever that acts as."""
    return schema.name == PG_TEMP or may(catalog, role, schema, "U")


def usable_path(catalog: Catalog, role: Role, database: int, path: Iterable[str]) -> Iterator[str]:
    """A search path without the schemas that a role may not look into."""
    schemas = (catalog.schema(database, name) for name in path)
    return (schema.name for schema in schemas if schema is not None and may_look_into(catalog, role, schema))


def require_all(catalog: Catalog, role: Role, needs: Iterable[Need]) -> None:
    """Raises 42501 unless a statement may do all that it does. A view reads with its owner's rights."""
    is_superuser = "s" in role.attributes
    for oid, wanted, owner in needs:
        found = catalog.find(oid)
        if type(found) is MaterializedView:
            _check_materialized(found, wanted[0])
        if is_superuser and not owner:
            continue
        who = catalog.find(owner) if owner else role
        if not isinstance(found, Table | View | Sequence | Schema | Function):
            continue
        if not isinstance(who, Role):  # a temporary view keeps no other session from dropping its owner
            raise _denied(found)
        if len(wanted) == 1 or not _may_by_columns(catalog, who, found, wanted[0], wanted[1:]):
            require(catalog, who, found, wanted[0])


def _check_materialized(view: MaterializedView, privilege: str) -> None:
    """Refuse what no role may do with a materialized view."""
    if privilege in "awd":
        raise SqlError("42809", f'cannot change materialized view "{view.name}"')
    if not view.is_populated:
        hint = "Use the REFRESH MATERIALIZED VIEW command."
        raise SqlError("55000", f'materialized view "{view.name}" has not been populated', hint=hint)


def _may_by_columns(catalog: Catalog, role: Role, found: Grantable, privilege: str, columns: str) -> bool:
    """Whether a role has a privilege on each of these columns, by their letters."""
    if columns == NO_COLUMN:
        return True
    if columns != ANY_COLUMN:
        return all(may(catalog, role, found, letter) for letter in columns)
    roles = rights_of(catalog, role).roles | {PUBLIC}
    return any(
        meant_by(letter)[0] == privilege for grant in found.grants if grant.role in roles for letter in grant.privileges
    )


def granted(
    grants: tuple[Grant, ...], role: int, privileges: str, grantor: int, *, grantable: bool
) -> tuple[Grant, ...]:
    """The grants with these privileges more."""
    before = next(
        (grant for grant in grants if (grant.role, grant.grantor) == (role, grantor)), Grant(role, "", "", grantor)
    )
    passed_on = _joined(before.grantable, privileges) if grantable else before.grantable
    now = Grant(role, _joined(before.privileges, privileges), passed_on, before.grantor)
    return (*(grant for grant in grants if grant is not before), now)


def revoked(
    grants: tuple[Grant, ...], role: int, privileges: str, grantor: int, *, only_grantable: bool, for_all: str = ""
) -> tuple[Grant, ...]:
    """The grants without these privileges.

    Args:
        only_grantable: The role keeps them, and can't pass them on any more.
        for_all: What everybody has while nothing was said: once some of it is taken, the rest has to be said.
    """
    default = Grant(role, for_all if role == PUBLIC else "", "", grantor)
    before = next((grant for grant in grants if (grant.role, grant.grantor) == (role, grantor)), default)
    kept = before.privileges if only_grantable else _without(before.privileges, privileges)
    now = Grant(role, kept, _without(before.grantable, privileges), before.grantor)
    others = tuple(grant for grant in grants if grant is not before)
    return (*others, now) if kept or (role == PUBLIC and for_all) else others


def first_grants(catalog: Catalog, database: int, kind: str, owner: int, schema: int) -> tuple[Grant, ...]:
    """Return the grants that default privileges give a new object. Those of the owner are implied."""
    every = catalog.default_privileges(database)
    found = [each for each in every if (each.owner, each.kind) == (owner, kind) and each.schema in (0, schema)]
    grants: tuple[Grant, ...] = ()
    if found and (for_all := FOR_ALL.get(DEFAULT_KINDS[kind], "")):
        grants = (Grant(PUBLIC, for_all if all(each.schema for each in found) else "", "", owner),)
    for grant in (grant for each in found for grant in each.grants if grant.role != owner):
        grants = granted(grants, grant.role, grant.privileges, owner, grantable=False)
        grants = granted(grants, grant.role, grant.grantable, owner, grantable=True)
    return tuple(sorted(grants, key=lambda each: each.role))


def settled(found: Grantable) -> tuple[Grant, ...]:
    """Its grants, with those that a former owner has made as the present one's."""
    passing = {grant.role for grant in found.grants if grant.grantable}
    grants: tuple[Grant, ...] = ()
    for grant in found.grants:
        grantor = grant.grantor if grant.grantor in passing else found.owner
        grants = granted(grants, grant.role, grant.privileges, grantor, grantable=False)
        grants = granted(grants, grant.role, grant.grantable, grantor, grantable=True)
    return grants


def upheld(grants: tuple[Grant, ...], owner: int) -> tuple[Grant, ...]:
    """The grants without what does not go back to the owner, from one grant option to the next."""
    given = [(grant.grantor, grant.role, letter) for grant in grants for letter in grant.grantable]
    options = set[tuple[int, str]]()
    while more := {(to, letter) for by, to, letter in given if by == owner or (by, letter) in options} - options:
        options |= more
    left = grants
    for grant in grants:
        lost = "".join(letter for letter in grant.privileges if (grant.grantor, letter) not in options)
        if lost and grant.grantor != owner:
            left = revoked(left, grant.role, lost, grant.grantor, only_grantable=False)
    return left


def handed_over(found: Grantable, owner: int) -> Grantable:
    """The same with another owner, who stands for what the former one has granted."""
    grants = (replace(each, grantor=owner) if each.grantor == found.owner else each for each in settled(found))
    return replace(found, owner=owner, grants=tuple(grants))


def _joined(one: str, other: str) -> str:
    return one + "".join(letter for letter in other if letter not in one)


def _without(one: str, other: str) -> str:
    return "".join(letter for letter in one if letter not in other)
