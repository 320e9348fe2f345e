"""Authentication rules: the node's owner needs no password on the Unix socket; other clients need a role's password."""

from __future__ import annotations

import os
import secrets
from contextlib import closing
from ipaddress import ip_address

from query.access import Access, catch_up
from query.catalog.definitions import CATALOG, Role
from query.pgwire.framing import FatalError
from query.pgwire.login import Client
from query.pgwire.scram import make_verifier

OWNER = "freecloud"
"""The superuser role that every new mesh has."""

SALT_BYTES = 16

ROLES = "SELECT name, definition FROM objects JOIN names USING (oid) WHERE space = 'roles' AND name IN (?, ?)"


class NodeAccounts:
    """Decides which logins need a password, and looks up verifiers; implements `query.pgwire.login.Accounts`.

    Args:
        access: Reads the catalog, which holds the roles.
        password: This node's own password, valid for the initial superuser until that role is given one.
    """

    def __init__(self, access: Access, password: str) -> None:
        self._access = access
        self._owners = str(make_verifier(password, secrets.token_bytes(SALT_BYTES)))

    async def trusts(self, client: Client, user: str) -> bool:
        """Return whether the client may log in as any role without a password: the owner or root on the Unix socket."""
        if client.address:
            if not (client.is_encrypted or client.is_from_listener or _is_here(client.address)):
                raise FatalError(
                    "28000", f'connection from host "{client.address}" for user "{user}" rejected: no encryption'
                )
            return False
        if client.uid not in (0, os.getuid()):
            raise FatalError(
                "28000", f'connection for user "{user}" rejected: this socket belongs to another system user'
            )
        return True

    async def password_of(self, user: str) -> str:
        """Return a role's password verifier, or "". It is read at each login, so a change applies immediately.

        An unknown name costs the same work, so that timing does not reveal which roles exist.
        """
        await catch_up(self._access)
        with closing(self._access.connect()) as connection:
            found = dict(connection.execute(ROLES, (user, OWNER)))
        definition = found.get(user, found.get(OWNER))
        role = CATALOG.decode(definition, Role) if definition is not None else None
        if role is None or user not in found:
            return ""
        return self._owners if user == OWNER and not role.password else role.password


def _is_here(address: str) -> bool:
    """Return whether an IP address is a loopback address."""
    found = ip_address(address.partition("%")[0])
    return (getattr(found, "ipv4_mapped", None) or found).is_loopback
