"""Plan ALTER DEFAULT PRIVILEGES, and the part of DROP OWNED that concerns default privileges.

Source: PostgreSQL 15, `aclchk.c` (ExecAlterDefaultPrivilegesStmt, SetDefaultACL, RemoveRoleFromObjectACL).
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from dataclasses import replace

from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import PUBLIC, DefaultPrivileges, Grant, Role
from query.catalog.privileges import ALL, DEFAULT_KINDS, FOR_ALL, PRIVILEGES, granted, is_member, revoked
from query.defining.draft import Draft
from query.errors import SqlError, unsupported
from query.parse import definition_tree as tree


def alter_default_privileges(draft: Draft, statement: tree.AlterDefaultPrivileges) -> str:
    action = statement.action
    grantees = [draft.grantee(each) for each in action.roles]
    letters = "".join(_letters(each, action.kind) for each in action.privileges)
    for owner in map(draft.role, statement.roles) if statement.roles else (draft.context.role,):
        if not is_member(draft.catalog, draft.context.role, owner):
            raise SqlError("42501", f'must be member of role "{owner.name}"')
        for schema in [_schema(draft, name, action.kind) for name in statement.schemas] or [0]:
            _change(draft, _current(draft, owner, schema, action.kind), owner, action, grantees, letters)
    return "ALTER DEFAULT PRIVILEGES"


def drop_default_privileges(draft: Draft, roles: Container[int]) -> None:
    """Drop the default privileges of these roles in this database, and remove the roles from those of others."""
    for found in draft.catalog.default_privileges(draft.context.database):
        if found.owner in roles:
            draft.remove(found.oid)
        else:
            _store(draft, found, (each for each in found.grants if each.role not in roles))


def _letters(privilege: tree.Privilege, kind: str) -> str:
    possible = ALL[DEFAULT_KINDS[kind]]
    if privilege.columns:
        raise SqlError("0LP01", "default privileges cannot be set for columns")
    if privilege.name == "all":
        return possible
    if privilege.name not in PRIVILEGES:
        raise SqlError("42601", f'unrecognized privilege type "{privilege.name}"')
    if PRIVILEGES[privilege.name] not in possible:
        raise SqlError("0LP01", f"invalid privilege type {privilege.name.upper()} for {kind}")
    return PRIVILEGES[privilege.name]


def _schema(draft: Draft, name: str, kind: str) -> int:
    if name == PG_TEMP:
        raise SqlError("3F000", f'schema "{name}" does not exist')
    schema = draft.schema(name)
    if kind == "schema":
        raise SqlError("0LP01", "cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS")
    return schema.oid


def _current(draft: Draft, owner: Role, schema: int, kind: str) -> DefaultPrivileges:
    """Return the stored record, or one with the oid 0 that has the built-in defaults."""
    for found in draft.catalog.default_privileges(draft.context.database):
        if (found.owner, found.schema, found.kind) == (owner.oid, schema, kind):
            return found
    blank = DefaultPrivileges(0, draft.context.database, schema, owner.oid, kind, ())
    return replace(blank, grants=_built_in(blank))


def _built_in(found: DefaultPrivileges) -> tuple[Grant, ...]:
    """Return the grants that apply without a record. A schema's record only adds to the database's."""
    kind = DEFAULT_KINDS[found.kind]
    usual = () if found.schema else ((PUBLIC, FOR_ALL.get(kind, "")), (found.owner, ALL[kind]))
    return _sorted(Grant(role, letters, "", found.owner) for role, letters in usual if letters)


def _change(
    draft: Draft, found: DefaultPrivileges, owner: Role, action: tree.Grant, grantees: list[int], letters: str
) -> None:
    grants, option = found.grants, action.grant_option
    for grantee in grantees:
        if action.revoke:
            if grantee == owner.oid and not (option or found.schema or "s" in owner.attributes):
                raise unsupported("revoking privileges from an object's owner", position=action.at + 1)
            grants = revoked(grants, grantee, letters, owner.oid, only_grantable=option)
        elif option and grantee == PUBLIC:
            raise SqlError("0LP01", "grant options can only be granted to roles")
        else:
            grants = granted(grants, grantee, letters, owner.oid, grantable=option)
    _store(draft, found, grants)


def _store(draft: Draft, found: DefaultPrivileges, grants: Iterable[Grant]) -> None:
    """Replace a record's grants. A record exists only while it differs from the built-in defaults."""
    changed = _sorted(grants)
    if changed == found.grants:
        return
    if changed == _built_in(found):
        draft.remove(found.oid)
    else:
        draft.put(replace(found, oid=found.oid or draft.context.new_number(), grants=changed))


def _sorted(grants: Iterable[Grant]) -> tuple[Grant, ...]:
    return tuple(
        replace(each, privileges="".join(sorted(set(each.privileges))), grantable="".join(sorted(set(each.grantable))))
        for each in sorted(grants, key=lambda each: each.role)
    )
