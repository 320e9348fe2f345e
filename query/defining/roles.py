"""Plan CREATE, ALTER and DROP ROLE, changes of membership, and per-role defaults for settings.

Source: PostgreSQL 15, `user.c`.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from query.catalog.definitions import Database, DefaultPrivileges, Index, Object, Role, Trigger
from query.catalog.privileges import is_member, owner_of
from query.context.parameters import NOTHING_SET
from query.defining.draft import Draft, kind_of
from query.defining.shard_values import check_setting
from query.errors import SqlError, unsupported
from query.parse.definition_tree import AlterRole, AlterRoleSetting, CreateRole, Drop, GrantRole, RoleOption
from query.parse.table_tree import RoleName
from query.store.catalog import OWNER
from query.types import ENUMS

ATTRIBUTES = {
    "superuser": "s",
    "login": "l",
    "createdb": "d",
    "createrole": "r",
    "inherit": "i",
    "bypassrls": "b",
    "replication": "p",
}


def create_role(draft: Draft, statement: CreateRole) -> str:
    _require_createrole(draft, "permission denied to create role")
    if statement.name.startswith("pg_"):
        detail = 'Role names starting with "pg_" are reserved.'
        raise SqlError("42939", f'role name "{statement.name}" is reserved', detail=detail)
    if draft.catalog.role(statement.name) is not None:
        raise SqlError("42710", f'role "{statement.name}" already exists')
    role = Role(draft.context.new_number(), statement.name, "i")
    draft.put(_with_options(draft, role, statement.options))
    for option in statement.options:
        names = option.value if isinstance(option.value, tuple) else ()
        if option.name == "in role":
            for group in names:
                _spare_superuser(draft, draft.role(group), "alter")
                _join(draft, draft.role(group), statement.name)
        elif option.name == "role":
            for member in names:
                _join(draft, draft.role(RoleName(statement.name)), draft.role(member).name)
    return "CREATE ROLE"


def alter_role(draft: Draft, statement: AlterRole) -> str:
    role = draft.role(statement.name)
    for option in statement.options:
        if isinstance(option.value, tuple):
            raise unsupported("changing role membership with ALTER ROLE", position=option.at + 1)
    is_own_password = role.oid == draft.context.role.oid and all(each.name == "password" for each in statement.options)
    if not is_own_password:
        _require_createrole(draft, "permission denied")
    if "s" in role.attributes and "s" not in draft.context.role.attributes:
        raise SqlError("42501", "must be superuser to alter superuser roles or change superuser attribute")
    changed = _with_options(draft, role, statement.options)
    if {"s", "l"} & (set(role.attributes) - set(changed.attributes)):
        _spare_owner(role, "removing LOGIN or SUPERUSER from")
    draft.put(changed)
    return "ALTER ROLE"


def alter_role_setting(draft: Draft, statement: AlterRoleSetting) -> str:
    if not statement.name.name:
        raise unsupported("ALTER ROLE ALL", position=statement.at + 1)
    role = draft.role(statement.name)
    _spare_superuser(draft, role, "alter")
    if role.oid != draft.context.role.oid:
        _require_createrole(draft, "permission denied")
    others = tuple(each for each in role.settings if each[0] != statement.parameter)
    if not statement.parameter:
        others = ()
    elif statement.values is not None:
        others = (*others, (statement.parameter, _setting(draft, statement.parameter, statement.values)))
    draft.put(replace(role, settings=others))
    return "ALTER ROLE"


def _setting(draft: Draft, name: str, values: tuple[str, ...]) -> str:
    """As a client would have it in its startup message. Raises as SET does."""
    if name.lower() == "session_authorization":
        raise unsupported("setting session_authorization for a role")
    changed = NOTHING_SET.changed(name, values, superuser="s" in draft.context.role.attributes)
    check_setting(name, ", ".join(values))
    return (changed.value(name) or "") if name.lower() == "search_path" else ", ".join(values)


def role_to_rename(draft: Draft, name: RoleName) -> Role:
    """Raises unless who asks may give it another name."""
    role = draft.role(name)
    for which, own in (("session", draft.context.session_role), ("current", draft.context.role)):
        if own is not None and own.oid == role.oid:
            raise SqlError("0A000", f"{which} user cannot be renamed")
    _spare_superuser(draft, role, "rename")
    _require_createrole(draft, "permission denied to rename role")
    _spare_owner(role, "renaming")
    return role


def _spare_owner(role: Role, doing: str) -> None:
    """Commands and deploys come in as this role, and there is no single-user mode in which to get it back."""
    if role.oid == OWNER.oid and role.name == OWNER.name:
        raise unsupported(f'{doing} the role "{role.name}"')


def _spare_superuser(draft: Draft, role: Role, verb: str) -> None:
    if "s" in role.attributes and "s" not in draft.context.role.attributes:
        raise SqlError("42501", f"must be superuser to {verb} superusers")


def grant_role(draft: Draft, statement: GrantRole) -> str:
    for name in statement.roles:
        group = draft.role(RoleName(name))
        if "s" in group.attributes and "s" not in draft.context.role.attributes:
            raise SqlError("42501", f'must be superuser to alter superuser role "{name}"')
        _require_createrole(draft, f'must have admin option on role "{name}"')
        for each in statement.members:
            member = draft.role(each)
            if statement.revoke:
                if group.oid not in member.member_of:
                    text = f'role "{member.name}" is not a member of role "{name}"'
                    draft.notice(text, "01000", severity="WARNING")
                draft.put(replace(member, member_of=tuple(oid for oid in member.member_of if oid != group.oid)))
            else:
                _join(draft, group, member.name)
    return "REVOKE ROLE" if statement.revoke else "GRANT ROLE"


def drop_roles(draft: Draft, statement: Drop) -> None:
    _require_createrole(draft, "permission denied to drop role")
    for (name,) in statement.names:
        role = draft.catalog.role(name)
        if role is None:
            if not statement.if_exists:
                raise SqlError("42704", f'role "{name}" does not exist')
            draft.notice(f'role "{name}" does not exist, skipping')
            continue
        if role.oid in (draft.context.role.oid, (draft.context.session_role or draft.context.role).oid):
            raise SqlError("55006", "current user cannot be dropped")
        _spare_superuser(draft, role, "drop")
        if lines := _depending(draft, role):
            what = f'role "{name}" cannot be dropped because some objects depend on it'
            raise SqlError("2BP01", what, detail="\n".join(lines))
        _spare_owner(role, "dropping")
        for member in draft.catalog.roles():
            if role.oid in member.member_of:
                draft.put(replace(member, member_of=tuple(oid for oid in member.member_of if oid != role.oid)))
        draft.remove(role.oid)


def objects(draft: Draft) -> Iterable[Object]:
    """All that somebody owns by itself, in this database, and databases."""
    yield from draft.catalog.schemas(draft.context.database)
    yield from (found for found in draft.catalog.everything(draft.context.database) if not isinstance(found, Index))
    yield from (found for found in draft.catalog.members(draft.context.database) if not isinstance(found, Trigger))
    yield from draft.catalog.default_privileges(draft.context.database)
    every = (found for _, found in draft.catalog.objects.values())
    yield from (found for found in every if isinstance(found, Database))


def _depending(draft: Draft, role: Role) -> list[str]:
    lines = []
    for found in sorted(objects(draft), key=lambda each: each.oid % ENUMS):
        name = draft.shown(found) if isinstance(found, DefaultPrivileges) else f"{kind_of(found)} {draft.shown(found)}"
        if owner_of(draft.catalog, found) == role.oid:
            lines.append(f"owner of {name}")
        elif any(grant.role == role.oid for grant in getattr(found, "grants", ())):
            lines.append(f"privileges for {name}")
    return lines


def _require_createrole(draft: Draft, what: str) -> None:
    if not {"s", "r"} & set(draft.context.role.attributes):
        raise SqlError("42501", what)


def _with_options(draft: Draft, role: Role, options: Iterable[RoleOption]) -> Role:
    attributes = set(role.attributes)
    for option in options:
        if option.name in ATTRIBUTES:
            letter = ATTRIBUTES[option.name]
            if letter in "spb" and option.value and "s" not in draft.context.role.attributes:
                raise SqlError("42501", "must be superuser to create superusers")
            attributes = attributes | {letter} if option.value else attributes - {letter}
        elif option.name == "password":
            verifier = draft.context.make_verifier(option.value) if isinstance(option.value, str) else ""
            role = replace(role, password=verifier)
        elif option.name == "admin":
            raise unsupported("ADMIN OPTION", position=option.at + 1)
        elif option.name == "valid until" and option.value != "infinity":
            raise unsupported("VALID UNTIL", position=option.at + 1)
        elif option.name == "connection limit" and option.value != -1:
            raise unsupported("CONNECTION LIMIT", position=option.at + 1)
    return replace(role, attributes="".join(letter for letter in ATTRIBUTES.values() if letter in attributes))


def _join(draft: Draft, group: Role, name: str) -> None:
    member = draft.role(RoleName(name))
    if member.oid == group.oid or is_member(draft.catalog, replace(group, attributes=""), member):
        raise SqlError("0LP01", f'role "{group.name}" is a member of role "{member.name}"')
    if group.oid in member.member_of:
        draft.notice(f'role "{member.name}" is already a member of role "{group.name}"')
        return
    draft.put(replace(member, member_of=(*member.member_of, group.oid)))
