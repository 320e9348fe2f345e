"""Who may log in to the sessions' process: this node's owner as he likes, and everybody with the password of a role."""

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
"""The superuser that each mesh begins with."""

SALT_BYTES = 16

ROLES = "SELECT name, definition FROM objects JOIN names USING (oid) WHERE space = 'roles' AND name IN (?, ?)"


class NodeAccounts:
    """See `query.pgwire.login.Accounts`.

    Args:
        access: To the tables, where the roles are.
        password: Of this node, for its owner: it is valid for the superuser as long as that has no other.
    """

    def __init__(self, access: Access, password: str) -> None:
        self._access = access
        self._owners = str(make_verifier(password, secrets.token_bytes(SALT_BYTES)))

    async def trusts(self, client: Client, user: str) -> bool:
        """Whoever comes through the unix socket is the owner, or root, and may be any role."""
        if client.address:
            if not client.is_encrypted and not _is_here(client.address):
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
        """The role's own. It is read for each login, so that a changed one counts at once.

        For a name that is nobody's as much is done, or the time would tell.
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
    """Whether what is said with this address never leaves the machine."""
    found = ip_address(address.partition("%")[0])
    return (getattr(found, "ipv4_mapped", None) or found).is_loopback
