"""The roles of the managed server's databases: their passwords and their connection limits.

PostgreSQL lets a role change its own password. That would lock the nodes out, and let the app connect to the server's
port directly, so the primary's node changes it back.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable
from functools import lru_cache
from math import inf

import trio

from daemon.postgres.context import PostgresContext
from daemon.postgres.running_member import RunningMember
from daemon.postgres.sessions import Session, local_session, quote_name
from daemon.sql.replica_secrets import role_of
from mesh.errors import FreecloudError
from query.errors import SqlError
from query.pgwire.scram import SALT_BYTES, make_verifier
from scheduler.postgres.settings import RESERVED_CONNECTIONS, connection_limit

CHECK_S, STATEMENT_S = 2.0, 30.0

_ROLES = """
SELECT rolname, rolpassword, rolconnlimit, current_setting('max_connections') FROM pg_authid WHERE rolcanlogin
"""


def dump_role_of(name: str) -> str:
    """Name the role that dumps a database. Unlike the owner, it sees the rows that row-level security hides."""
    return "dump_" + role_of(name)


def password_of(context: PostgresContext, name: str) -> str:
    """Return the password of a database's role on the server. Only the nodes know it."""
    return hmac.new(context.password().encode(), f"role {role_of(name)}".encode(), "sha256").hexdigest()


@lru_cache(maxsize=256)
def verifier_of(password: str) -> str:
    """Return the stored form of a role's password, which is the same on every node."""
    return str(make_verifier(password, hmac.digest(password.encode(), b"salt", "sha256")[:SALT_BYTES]))


async def keep_roles(context: PostgresContext, running: Callable[[str], RunningMember | None]) -> None:
    """Correct the roles whenever this node has the primary, until cancelled."""
    wait, problem = context.core.change_signal.reader(), ""

    def primary() -> RunningMember | None:
        member = None if context.server is None else running(context.server.primary.id)
        return member if member is not None and member.is_serving else None

    while True:
        while context.server is None or context.server.primary.node != context.me:
            await wait(inf)
        if (member := primary()) is not None:
            try:
                async with local_session(member.postmaster.port, context.password()) as session:
                    await session.script("SET synchronous_commit = local; SET lock_timeout = '100ms'")
                    while primary() is member:
                        with trio.fail_after(STATEMENT_S):
                            await _correct(context, session)
                        await trio.sleep(CHECK_S)
            except (FreecloudError, trio.TooSlowError) as error:
                # Otherwise the server has stopped or is stuck, which its member reports.
                if (
                    isinstance(error, SqlError)
                    and not error.sqlstate.startswith(("08", "57"))
                    and error.what != problem
                ):
                    problem = error.what
                    context.core.events.add("postgres.failed", f"cannot check the roles of PostgreSQL: {problem}")
        await trio.sleep(CHECK_S)


async def _correct(context: PostgresContext, session: Session) -> None:
    names = {role_of(name): name for name in context.core.ledger.state.postgres.databases}
    for role, stored, limit, connections in await session.rows(_ROLES):
        if role is None or role not in names:
            continue
        verifier = verifier_of(password_of(context, names[role]))
        wanted = connection_limit(int(connections or 0) - RESERVED_CONNECTIONS, len(names))
        if (stored, limit) != (verifier, str(wanted)):
            try:
                await session.script(f"ALTER ROLE {quote_name(role)} PASSWORD '{verifier}' CONNECTION LIMIT {wanted}")
            except SqlError as error:
                if error.sqlstate not in ("55P03", "XX000", "42704"):  # it is being changed or dropped
                    raise
                continue
            if stored != verifier:
                text = f"restored the password of the role {role}, which only the nodes use to reach PostgreSQL"
                context.core.events.add("postgres.password-restored", text)
        await trio.lowlevel.checkpoint()
