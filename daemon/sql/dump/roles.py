"""SQL roles in a backup: their attributes, password verifiers, memberships and settings."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, TypedDict, cast

from daemon.sql.dump.dumped_objects import Ask, identifier, literal
from daemon.sql.dump.session import OWNER, Session, sqlstate
from mesh.errors import FreecloudError


class Role(TypedDict):
    name: str
    login: bool
    superuser: bool
    inherit: bool
    createrole: bool
    createdb: bool
    bypassrls: bool
    password: str | None  # a SCRAM-SHA-256 verifier
    member_of: list[str]
    settings: dict[str, str]


ATTRIBUTES = ("superuser", "inherit", "createrole", "createdb", "bypassrls")

ROLES = """\
SELECT rolname, rolpassword, rolcanlogin, rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolbypassrls
FROM pg_catalog.pg_authid ORDER BY rolname"""

MEMBERS = "SELECT pg_get_userbyid(member), pg_get_userbyid(roleid) FROM pg_catalog.pg_auth_members ORDER BY 1, 2"
SETTINGS = "SELECT rolname, unnest(rolconfig) FROM pg_catalog.pg_roles"

SCHEMA_IN_PATH = re.compile(r'"((?:[^"]|"")*)"|([^\s,"]+)')

INVALID_SETTING = ("0A", "22", "42", "55P02")


def read_roles(ask: Ask) -> list[Role]:
    roles: dict[str | None, dict[str, Any]] = {}
    for name, password, *flags in ask(ROLES):
        attributes = {key: flag == "t" for key, flag in zip(("login", *ATTRIBUTES), flags, strict=True)}
        roles[name] = {"name": name, **attributes, "password": password, "member_of": [], "settings": {}}
    for member, group in ask(MEMBERS):
        roles[member]["member_of"].append(group)
    for name, setting in ask(SETTINGS):
        parameter, _, value = str(setting).partition("=")
        roles[name]["settings"][parameter] = value
    return cast(list[Role], list(roles.values()))


def create_roles(session: Session, roles: Sequence[Role]) -> None:
    """Create or update roles with their attributes and memberships. Only the mesh's owner can log in afterwards."""
    existing = {role["name"]: role for role in read_roles(session.rows)}
    defined, joined = [], []
    for role in roles:
        name, old = identifier(role["name"]), existing.get(role["name"])
        options = [f"{'' if role.get(key) else 'NO'}{key.upper()}" for key in ATTRIBUTES]
        options += ["NOLOGIN"] if role["name"] != OWNER else []
        defined.append(f"{'ALTER' if old else 'CREATE'} ROLE {name} {' '.join(options)}")
        defined += [f"REVOKE {identifier(group)} FROM {name}" for group in (old["member_of"] if old else ())]
        joined += [f"GRANT {identifier(group)} TO {name}" for group in role["member_of"]]
    session.commit([*defined, *joined])


def finish_roles(session: Session, roles: Iterable[Role], warn: Callable[[str], None]) -> None:
    """Give the roles their settings, and then their passwords and logins."""
    logins = []
    for role in roles:
        name = identifier(role["name"])
        for parameter, value in role["settings"].items():
            try:
                session.commit([f"ALTER ROLE {name} SET {_assignment(parameter, value)}"])
            except FreecloudError as error:
                if not sqlstate(error).startswith(INVALID_SETTING):
                    raise
                warn(f"the setting {parameter} of the role {role['name']} was not restored: {error.what}")
        password = "NULL" if role["password"] is None else literal(role["password"])
        logins.append(f"ALTER ROLE {name} {'LOGIN' if role['login'] else 'NOLOGIN'} PASSWORD {password}")
    session.commit(logins)


def search_path(role: Role | None) -> str:
    """Return the statement that sets the search path with which this role's sessions begin."""
    path = role["settings"].get("search_path") if role is not None else None
    return "SET " + _assignment("search_path", '"$user", public' if path is None else path)


def _assignment(parameter: str, value: str) -> str:
    values = [value]
    if parameter.lower() == "search_path":  # one string would be read as the name of one schema
        values = [plain or quoted.replace('""', '"') for quoted, plain in SCHEMA_IN_PATH.findall(value)] or [""]
    return f"{'.'.join(map(identifier, parameter.split('.')))} = {', '.join(map(literal, values))}"
