"""A session's current role: SET ROLE and SET SESSION AUTHORIZATION.

Source: PostgreSQL 15, `variable.c` (check_role, check_session_authorization).
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from query.catalog.catalog import Catalog
from query.catalog.definitions import Role
from query.catalog.privileges import is_member, refuse_predefined
from query.context.parameters import Parameters, started
from query.errors import SqlError

NOBODY_ELSE = "none"

ROLE, SESSION = "role", "session_authorization"


def acting_role(parameters: Parameters) -> str:
    """Return the name of CURRENT_USER."""
    name = parameters.value(ROLE) or NOBODY_ELSE
    return (parameters.value(SESSION) or "") if name == NOBODY_ELSE else name


def check_role(parameters: Parameters, catalog: Catalog, login: str, name: str, value: str | None) -> None:
    """Raise unless the session may switch to this role.

    Args:
        login: The role that the client logged in as.
        name: The parameter: `role` or `session_authorization`.
        value: The new role; None for a reset.
    """
    if value is None or (name == ROLE and value == NOBODY_ELSE):
        return
    wanted = catalog.role(value)
    if wanted is None:
        refuse_predefined(value)
        raise SqlError("22023", f'role "{value}" does not exist')
    if name == ROLE:
        session = catalog.role(parameters.value(SESSION) or login)
        if session is None or not is_member(catalog, session, wanted):
            raise SqlError("42501", f'permission denied to set role "{value}"')
    elif value != login and not is_superuser(catalog.role(login)):
        raise SqlError("42501", f'permission denied to set session authorization "{value}"')


def is_superuser(role: Role | None) -> bool:
    return role is not None and "s" in role.attributes


def parameters_at_start(catalog: Catalog, user: Role, options: Mapping[str, str]) -> Parameters:
    """Return a new session's parameters, from the role's settings and the client's startup options.

    Args:
        user: The login role.
        options: The client's startup options.

    Raises:
        SqlError: An option is invalid, or this user may not set it.
    """
    found = started(options, superuser=is_superuser(user))
    if user.settings:  # privileges were checked when these were set
        found = started(_settings_of(catalog, user), options)
    found = found.told({SESSION: user.name})
    for name, value in options.items():
        if name.lower() in (ROLE, SESSION):  # a client may start only as a role that it could switch to later
            check_role(found, catalog, user.name, name.lower(), value)
    return told_who(found, catalog)


def _settings_of(catalog: Catalog, user: Role) -> dict[str, str]:
    """Return the settings from ALTER ROLE … SET, skipping any that are now invalid so that the login still works."""
    found = {}
    for name, value in user.settings:
        with suppress(SqlError):
            alone = started({name: value}).told({SESSION: user.name})
            if name.lower() in (ROLE, SESSION):
                check_role(alone, catalog, user.name, name.lower(), value)
            found[name] = value
    return found


def told_who(parameters: Parameters, catalog: Catalog, *, local: bool = False) -> Parameters:
    """Return the parameters with `is_superuser` updated for the current role."""
    is_super = is_superuser(catalog.role(acting_role(parameters)))
    return parameters.told({"is_superuser": "on" if is_super else "off"}, local=local)
