"""Tests an external PostgreSQL server's connection URL by logging in, before the server is attached to the mesh."""

from __future__ import annotations

import ssl
from contextlib import closing
from dataclasses import replace
from ipaddress import ip_address

from daemon.base.resolving import resolve
from daemon.sql.direct_variables import is_local_host
from mesh.dataclass import dataclass
from mesh.errors import RefusedError, UnavailableError
from query.attached.address import UNVERIFIED_MODES, Address
from query.attached.client import InstanceClient
from query.errors import SqlError

QUERY_S = 15.0
VERSION_CHARS_MAX = 60

CAN_CREATE = "BEGIN; CREATE SCHEMA freecloud_attach_check; ROLLBACK"


@dataclass(frozen=True, slots=True)
class Checked:
    """An external PostgreSQL server that passed the login check of `db attach`: its version, and any warnings."""

    version: str
    warnings: tuple[str, ...]


async def with_verification(address: Address) -> Address:
    """Verify a server's certificate, unless all its addresses are private or its URL opts out.

    `sslmode=require` is no such choice, because providers put it into the URLs that they hand out.
    """
    if address.sslmode not in UNVERIFIED_MODES or address.may_skip_verification:
        return address
    hosts = await resolve(address.host)
    if hosts and all(map(is_local_host, hosts)):
        return address
    return replace(address, sslmode="verify-full")


def check_login(name: str, address: Address, *, is_holder: bool, has_other_nodes: bool) -> Checked:
    """Log in and run a statement, without changing anything there. This blocks.

    Raises:
        UnavailableError: `instance.unreachable`.
        RefusedError: `instance.refused`.
    """
    what, step = f"cannot attach {name}", "the login"
    try:
        with closing(InstanceClient(address)) as client:
            warnings = _warnings(client, address, is_holder=is_holder, has_other_nodes=has_other_nodes)
            step = "a query"
            results = client.script("SELECT version()", timeout_s=QUERY_S)
            if is_holder:
                step = "to create a schema for the shards"
                client.script(CAN_CREATE, timeout_s=QUERY_S)
    except SqlError as error:
        if error.sqlstate.startswith("08"):
            hint = error.hint or "check the URL, and that this node can reach the server"
            raise UnavailableError(what, why=error.what, hint=hint, code="instance.unreachable") from None
        why = f"{address.place} refused {step}: {error.what}"
        raise RefusedError(what, why=why, hint=error.hint, code="instance.refused") from None
    version = next((value for result in results for row in result.rows for value in row if value), "")
    return Checked(version.partition(" (")[0].partition(" on ")[0][:VERSION_CHARS_MAX], warnings)


def _warnings(client: InstanceClient, address: Address, *, is_holder: bool, has_other_nodes: bool) -> tuple[str, ...]:
    found = []
    if is_holder:
        found.append(f"rows are stored unencrypted at {address.place}, so whoever runs that server can read them")
    elif client.protocol.parameters.get("is_superuser") == "on":
        found.append(f"{address.user} is a superuser there, and every role or app that may connect acts as that user")
    if address.is_pooled and not is_holder:
        found.append(
            "apps do not get pgbouncer=true, because most drivers refuse it, and without it Prisma fails behind a "
            "transaction pooler; attach the URL of a session pooler (port 5432 at Supabase) or of the server itself, "
            "or let the app add the parameter to DATABASE_URL"
        )
    if ip_address(client.peer[0]).is_loopback:
        if has_other_nodes:
            found.append(f"each node connects to {address.place} itself, so nodes on other machines will not reach it")
    elif not isinstance(client.socket, ssl.SSLSocket):
        found.append("the connection to the server is not encrypted")
    elif not address.sslmode.startswith("verify-") and address.channel_binding != "require":
        found.append("the server's certificate is not verified; add sslmode=verify-full to the URL")
    return tuple(found)
