"""Plan GRANT, REVOKE, REASSIGN OWNED and DROP OWNED.

Source: PostgreSQL 15, `aclchk.c` (ExecuteGrantStmt), `user.c` (ReassignOwnedObjects, DropOwnedObjects).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import product

from query.catalog.definitions import (
    PUBLIC,
    Database,
    EnumType,
    Extension,
    Function,
    Instance,
    Role,
    Schema,
    Sequence,
    Table,
    View,
)
from query.catalog.definitions import Grant as GrantOf
from query.catalog.privileges import (
    ALL,
    FOR_ALL,
    FULL_ACCESS,
    OF_COLUMNS,
    PRIVILEGES,
    Grantable,
    granted,
    handed_over,
    is_managed,
    is_member,
    is_owner,
    may,
    meant_by,
    on_column,
    revoked,
    rights_of,
    settled,
    upheld,
)
from query.defining.default_privileges import drop_default_privileges
from query.defining.dependencies import ObjectAddress, drop
from query.defining.draft import Draft, kind_of
from query.defining.roles import objects
from query.defining.signatures import find_function, require_type
from query.errors import SqlError, unsupported
from query.parse.definition_tree import Grant, Privilege, ReassignOwned
from query.parse.routine_tree import MemberName
from query.parse.table_tree import Names
from query.parse.tree import TypeName

GRANTABLE = (Database, Schema, Table, View, Sequence, EnumType, Function)


def grant(draft: Draft, statement: Grant) -> str:
    tag = "REVOKE" if statement.revoke else "GRANT"
    roles = [draft.grantee(role) for role in statement.roles]
    if statement.grant_option and not statement.revoke and PUBLIC in roles:
        raise SqlError("0LP01", "grant options can only be granted to roles")
    for found in list(_objects(draft, statement)):
        letters = _letters(draft, statement.privileges, statement.kind, found)
        if isinstance(found, Instance):
            letters = _instance_letters(found, letters, is_revoke=statement.revoke)
        if statement.revoke:  # what is taken of a table is taken of each of its columns
            given = {letter for each in found.grants for letter in each.privileges}
            letters += "".join(sorted(letter for letter in given if _is_part(letter, letters)))
        allowed = _that_can_be_granted(draft, found, letters, revoke=statement.revoke)
        if allowed:
            changed = replace(found, grants=_changed(draft, statement, found, roles, allowed))
            if is_managed(found) and not statement.revoke:
                _check_readers(draft, changed, roles, allowed)
            draft.put(changed)
    return tag


def _instance_letters(database: Instance, letters: str, *, is_revoke: bool) -> str:
    """Return the letters to store. Raise 0LP01 for a part of ALL, which a role that all logins share cannot enforce."""
    named, everything = set(letters), set(ALL[Instance])
    if is_revoke and "c" in named:
        return FULL_ACCESS + ("r" if is_managed(database) else "")
    if named >= everything:
        return FULL_ACCESS + ("r" if "r" in named else "")
    if named <= {"r", "c"} and "r" in named:
        return "r"
    verb, target = ("REVOKE", "FROM") if is_revoke else ("GRANT", "TO")
    on = f'ON DATABASE "{database.name}" {target} ...'
    hint = f"Use {verb} ALL {on} for the right to read, change and drop every table"
    if is_managed(database):
        hint += f", or {verb} SELECT {on} for the right to read them"
    what = f'cannot {verb.lower()} CONNECT, CREATE or TEMPORARY separately on database "{database.name}"'
    detail = "Its logins share a role on the PostgreSQL server, and have that role's privileges."
    raise SqlError("0LP01", what, detail=detail, hint=hint + ".")


def _check_readers(draft: Draft, database: Grantable, roles: list[int], letters: str) -> None:
    """Keep a role that is meant to read a managed database from getting ALL unnoticed, which lets it write."""
    for oid in roles:
        role, own = draft.catalog.find(oid), "".join(each.privileges for each in database.grants if each.role == oid)
        name = role.name if isinstance(role, Role) else "PUBLIC"
        detail = "ALL lets a login read and write a managed database. SELECT alone admits it for reading."
        if "r" in own and FULL_ACCESS in own:
            what = f'role "{name}" cannot have both ALL and SELECT on database "{database.name}"'
            raise SqlError("0LP01", what, detail=detail, hint="Grant one of them, and revoke the other first.")
        if "r" in letters and isinstance(role, Role) and may(draft.catalog, role, database, FULL_ACCESS):
            text = f'role "{name}" can still write to database "{database.name}", as a superuser or through a group'
            draft.notice(text, "01000", detail=detail, severity="WARNING")


def _changed(draft: Draft, statement: Grant, found: Grantable, roles: list[int], letters: str) -> tuple[GrantOf, ...]:
    """The grants behind the statement. Everybody takes back only what he has given."""
    owner = draft.catalog.find(found.owner)
    if statement.revoke and found.owner in roles and isinstance(owner, Role) and "s" not in owner.attributes:
        raise unsupported("revoking privileges from an object's owner", position=statement.at + 1)
    grants, for_all, option = settled(found), FOR_ALL.get(type(found), ""), statement.grant_option
    if for_all and PUBLIC in roles and all(each.role != PUBLIC for each in grants):
        grants = granted(grants, PUBLIC, for_all, found.owner, grantable=False)
    for role, letter in product(roles, letters):
        grantor = _grantor(draft, found, letter)
        if statement.revoke:
            default = for_all if grantor == found.owner else ""
            grants = revoked(grants, role, letter, grantor, only_grantable=option, for_all=default)
        else:
            grants = granted(grants, role, letter, grantor, grantable=option)
    left = upheld(grants, found.owner) if statement.revoke else grants
    if left != grants and not statement.cascade:
        raise SqlError("2BP01", "dependent privileges exist", hint="Use CASCADE to revoke them too.")
    return left


def _grantor(draft: Draft, found: Grantable, letter: str) -> int:
    """In whose name a privilege is granted that can be."""
    role = draft.context.role
    if is_owner(draft.catalog, role, found):
        return found.owner
    able = {each.role for each in found.grants if letter in each.grantable} & rights_of(draft.catalog, role).roles
    return role.oid if role.oid in able else min(able)


def _objects(draft: Draft, statement: Grant) -> Iterator[Grantable]:
    kind = statement.kind
    if kind in ("functions", "procedures", "routines"):
        for oid in [draft.schema(name[0]).oid for name in statement.objects]:
            yield from draft.catalog.functions(oid) if kind != "procedures" else ()
        return
    if kind == "function":
        yield from _functions(draft, statement)
        return
    if kind in ("tables", "sequences"):
        wanted: tuple[type, ...] = (Table, View) if kind == "tables" else (Sequence,)
        for schema in statement.objects:
            for relation in draft.catalog.relations(draft.schema(schema[0]).oid):
                if isinstance(relation, Table | View | Sequence) and isinstance(relation, wanted):
                    yield relation
        return
    for name in statement.objects:
        yield _object(draft, kind, name)


def _functions(draft: Draft, statement: Grant) -> Iterator[Function]:
    for name, arguments in zip(statement.objects, statement.arguments, strict=True):
        if (found := find_function(draft, MemberName(name, arguments))) is not None:
            yield found
        else:
            _on_built_in(statement)


def _on_built_in(statement: Grant) -> None:
    """Accept a grant on a built-in function, which everybody may call anyway."""
    for privilege in statement.privileges:
        if privilege.name not in ("all", "execute"):
            raise SqlError("0LP01", f"invalid privilege type {privilege.name.upper()} for function")
    if statement.revoke:
        raise unsupported("REVOKE on a built-in function", position=statement.at + 1)


def _object(draft: Draft, kind: str, name: Names) -> Grantable:
    if kind == "schema":
        return draft.schema(name[0])
    if kind == "type":
        enum = draft.catalog.find(require_type(draft, TypeName(name, (), 0, -1)))
        if not isinstance(enum, EnumType):
            raise unsupported("GRANT or REVOKE on a type that is not an enum")
        return enum
    if kind == "database":
        database = draft.catalog.database(name[0])
        if database is None:
            raise SqlError("3D000", f'database "{name[0]}" does not exist')
        return database
    found = draft.relation(name)
    if not isinstance(found, Table | View | Sequence):
        raise SqlError("42809", f'"{found.name}" is an index')
    if kind == "sequence" and not isinstance(found, Sequence):
        raise SqlError("42809", f'"{found.name}" is not a sequence')
    return found


def _is_part(letter: str, of: str) -> bool:
    """Whether it is that of a column, and one of these privileges on the whole."""
    privilege, column = meant_by(letter)
    return bool(column) and privilege in of and letter not in of


def _of_columns(draft: Draft, privilege: Privilege, found: Grantable) -> str:
    """Privileges on some columns alone."""
    if not isinstance(found, Table):
        raise unsupported(f"a column privilege on a {kind_of(found)}")
    letters = OF_COLUMNS if privilege.name == "all" else PRIVILEGES.get(privilege.name, "")
    if not letters:
        raise SqlError("42601", f'unrecognized privilege type "{privilege.name}"')
    if letters not in OF_COLUMNS:
        raise SqlError("0LP01", f"invalid privilege type {privilege.name.upper()} for column")
    numbers = {column.name: column.number for column in found.columns if column.is_visible}
    for name in privilege.columns:
        if name not in numbers:
            raise SqlError("42703", f'column "{name}" of relation "{found.name}" does not exist')
    return "".join(on_column(letter, numbers[name]) for name in privilege.columns for letter in letters)


def _letters(draft: Draft, privileges: tuple[Privilege, ...], kind: str, found: Grantable) -> str:
    letters = ""
    for privilege in privileges:
        if privilege.columns:
            letters += _of_columns(draft, privilege, found)
            continue
        if privilege.name == "all":
            letters += ALL[type(found)]
            continue
        if privilege.name not in PRIVILEGES:
            raise SqlError("42601", f'unrecognized privilege type "{privilege.name}"')
        letter = PRIVILEGES[privilege.name]
        if letter not in ALL[type(found)] + "r" * is_managed(found):
            if kind == "table" and isinstance(found, Sequence) and letter in ALL[Table]:
                text = f'sequence "{found.name}" only supports USAGE, SELECT, and UPDATE privileges'
                draft.notice(text, "01000", severity="WARNING")
                continue
            kind = "relation" if isinstance(found, Table | View) and letter != "U" else kind_of(found)
            raise SqlError("0LP01", f"invalid privilege type {privilege.name.upper()} for {kind}")
        letters += letter
    return letters


def _that_can_be_granted(draft: Draft, found: Grantable, letters: str, *, revoke: bool) -> str:
    """Owners grant all, others what was granted to them with that option."""
    if is_owner(draft.catalog, draft.context.role, found):
        return letters
    roles = rights_of(draft.catalog, draft.context.role).roles
    own = [each for each in found.grants if each.role in roles | {PUBLIC}]
    allowed = "".join(letter for letter in letters if any(letter in each.grantable for each in own))
    if not allowed:
        if not any(each.privileges for each in own):
            raise SqlError("42501", f"permission denied for {kind_of(found)} {found.name}")
        what, sqlstate = ("could be revoked", "01006") if revoke else ("were granted", "01007")
        for name in _named(found, letters):
            draft.notice(f"no privileges {what} for {name}", sqlstate, severity="WARNING")
    return allowed


def _named(found: Grantable, letters: str) -> list[str]:
    """What privileges by these letters are for."""
    numbers = sorted({meant_by(letter)[1] for letter in letters})
    columns = found.columns if isinstance(found, Table) else ()
    return [
        f'column "{columns[number - 1].name}" of relation "{found.name}"' if number else f'"{found.name}"'
        for number in numbers
    ]


def reassign_owned(draft: Draft, statement: ReassignOwned) -> str:
    """REASSIGN OWNED, and DROP OWNED."""
    roles = [draft.role(name) for name in statement.roles]
    for role in roles:
        if not is_member(draft.catalog, draft.context.role, role):
            raise SqlError(
                "42501", "permission denied to " + ("drop objects" if statement.new is None else "reassign objects")
            )
    owners = {role.oid for role in roles}
    if statement.new is not None:
        new = draft.role(statement.new)
        if not is_member(draft.catalog, draft.context.role, new):
            raise SqlError("42501", "permission denied to reassign objects")
        for found in list(objects(draft)):
            if isinstance(found, GRANTABLE) and found.owner in owners:
                draft.put(handed_over(found, new.oid))
            elif isinstance(found, Extension) and found.owner in owners:
                draft.put(replace(found, owner=new.oid))
        return "REASSIGN OWNED"
    for found in list(objects(draft)):
        if isinstance(found, GRANTABLE) and any(each.role in owners for each in found.grants):
            left: tuple[GrantOf, ...] = tuple(each for each in settled(found) if each.role not in owners)
            draft.put(replace(found, grants=upheld(left, found.owner)))
    drop_default_privileges(draft, owners)
    mine = [
        ObjectAddress(found.oid)
        for found in objects(draft)
        if isinstance(found, Schema | Table | View | Sequence | EnumType | Function | Extension)
        and found.owner in owners
    ]
    drop(draft, mine, cascade=statement.cascade)
    return "DROP OWNED"
