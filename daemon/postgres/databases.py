"""Creates the databases of the managed server.

A database exists in three places: on the server with a role of its own, in the cluster state, and as an `Instance` in
the built-in catalog, through which clients log in. Every step of a creation can be repeated.
"""

from __future__ import annotations

import hmac
import re
import secrets

import trio

from consensus.ledger.ledger_postgres import NAME
from consensus.ledger.postgres_records import Database, PutDatabase
from daemon.postgres.context import PostgresContext
from daemon.postgres.node import PostgresNode
from daemon.postgres.sessions import quote_name
from daemon.sql.attaching import store_instance
from daemon.sql.instances import Instances
from daemon.sql.replica_secrets import role_of
from mesh.errors import ConflictError, UsageError
from query.attached.address import Address
from query.attached.instances import MANAGED
from query.pgwire.scram import SALT_BYTES, make_verifier

HOST, PORT = "postgres.invalid", 5432
"""The address in the stored URLs, which nothing connects to."""


def password_of(context: PostgresContext, name: str) -> str:
    """Return the password of a database's role on the server. Only the nodes know it."""
    return hmac.new(context.password().encode(), f"role {role_of(name)}".encode(), "sha256").hexdigest()


async def create_database(node: PostgresNode, instances: Instances, name: str, app: str = "") -> Database:
    """Create a database, and the server if the mesh has none."""
    context, role = node.context, quote_name(role_of(name))
    if not re.fullmatch(NAME, name):
        raise UsageError("invalid database name")
    server = await node.ensure_server()
    if name in await instances.read():
        raise ConflictError(f"a database named {name} already exists")
    password = password_of(context, name)
    verifier = await trio.to_thread.run_sync(make_verifier, password, secrets.token_bytes(SALT_BYTES))
    async with node.router.session() as session:
        if not await session.value("SELECT 1 FROM pg_roles WHERE rolname = $1", role_of(name)):
            await session.script(f"CREATE ROLE {role} LOGIN PASSWORD '{verifier}'")
        if not await session.value("SELECT 1 FROM pg_database WHERE datname = $1", name):
            await session.script(f"CREATE DATABASE {quote_name(name)} OWNER {role}")
        await session.script(f"REVOKE ALL ON DATABASE {quote_name(name)} FROM PUBLIC")
    await context.propose(PutDatabase(server.id, Database(name, app)))
    address = Address(HOST, PORT, name, role_of(name), password, "disable")
    await store_instance(context.core, instances, name, address, None, (0, None), MANAGED)
    return context.core.ledger.state.postgres.databases[name]
