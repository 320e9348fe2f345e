"""Provisions the SQL role, schema and password of an app with `database: true`.

The role and the schema are both named `app_NAME`. The role owns that schema; elsewhere it has only PUBLIC's privileges
and its own grants. Its password is generated here, stored as a mesh secret, and given only to replicas. Removing the
app revokes the password but keeps the tables, which a later app of the same name inherits.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import PutSecret, RemoveSecret
from daemon.documents.database import QueryResult
from daemon.secrets.sealed_secrets import SealedSecrets
from daemon.sql.replica_secrets import replica_variables, role_of
from daemon.sql.sql_access import OWNER
from mesh.errors import DeadlineError, FailedError, FreecloudError, MissingError
from query.errors import SqlError
from scheduler.manifest.manifest import DATABASE, ENGINE

if TYPE_CHECKING:
    from daemon.sql.instances import Instances

PASSWORD_BYTES = 24

HAS_ROLE, NO_ROLE = "42710", "42704"


class AppDatabases:
    """Grants and revokes apps' access to the SQL database.

    Args:
        socket: The local owner's unix socket of the database.
        address: The TCP address at which local replicas reach the database.
    """

    def __init__(self, ledger: Ledger, sealed: SealedSecrets, socket: Path, address: str) -> None:
        self._ledger = ledger
        self._sealed = sealed
        self._socket = socket
        self._address = address

    async def open_secrets(self, names: tuple[str, ...]) -> Mapping[str, str]:
        """What a replica with these secrets is given; its database access is one of them.

        Raises:
            MissingError: One is not set; it is named.
        """
        return replica_variables(await self._sealed.open(names), self._address)

    async def open(self, app: str, *, deadline: float) -> None:
        """See that its role and its schema are there, and that the role has the password that replicas are given.

        Raises:
            SqlError, UnavailableError: The database refused, or did not answer.
            NoQuorumError, OutcomeUnknown: As `Ledger.propose`.
        """
        await self._open_role(app, deadline)
        await self._tell(f"CREATE SCHEMA IF NOT EXISTS {role_of(app)} AUTHORIZATION {role_of(app)}", deadline)

    async def open_engine(self, app: str, engine: str, instances: Instances, *, deadline: float) -> None:
        """Give an app its role, and the CONNECT privilege on an attached database.

        Raises:
            MissingError: No such database is attached; nothing was changed.
        """
        from query.attached.instances import BACKEND

        await self._ledger.read_barrier(deadline=deadline)
        found = (await instances.read()).get(engine)
        if found is None or found[1].role != BACKEND:
            why = "no database of that name is attached" if found is None else "it is attached as a holder of shards"
            hint = "see `freecloud db instances`, and `freecloud db attach NAME --database`"
            raise MissingError(f"{app} cannot use the engine {engine}", why=why, hint=hint)
        await self._open_role(app, deadline)
        await self._tell(f'GRANT CONNECT ON DATABASE "{engine}" TO {role_of(app)}', deadline)
        if ENGINE + engine not in self._ledger.state.secrets:
            record = self._sealed.seal(ENGINE + engine, engine.encode())
            committed = await self._ledger.propose(PutSecret(record), deadline=deadline)
            await self._ledger.wait_index(committed.index, deadline=deadline)

    async def _open_role(self, app: str, deadline: float) -> None:
        from query.pgwire.scram import SALT_BYTES, make_verifier  # of use to no node that never does this

        role, name = role_of(app), DATABASE + app
        given = ""
        # Another deploy of the app may set another password at the same time: the one that the ledger has at the end
        # is the role's.
        while (password := await self._password(name, deadline)) != given:
            try:
                await self._tell(f"CREATE ROLE {role}", deadline)
            except SqlError as error:
                if error.sqlstate != HAS_ROLE:
                    raise
            verifier = await trio.to_thread.run_sync(make_verifier, password, secrets.token_bytes(SALT_BYTES))
            await self._tell(f"ALTER ROLE {role} LOGIN PASSWORD '{verifier}'", deadline)
            given = password

    async def close(self, app: str, *, deadline: float) -> None:
        """Let nobody in any more with the password that the replicas of a removed app had. Its tables stay.

        Raises:
            FailedError: It is still valid.
        """
        name = DATABASE + app
        try:
            await self._ledger.read_barrier(deadline=deadline)
            if name in self._ledger.state.secrets:
                await self._shut(app, name, deadline)
        except FreecloudError as error:
            what = f"{app} was removed, but its database password may still be valid"
            hint = f"disable it with `freecloud db query 'ALTER ROLE {role_of(app)} NOLOGIN'`"
            raise FailedError(what, why=str(error), hint=hint) from error

    async def _shut(self, app: str, name: str, deadline: float) -> None:
        try:
            await self._tell(f"ALTER ROLE {role_of(app)} NOLOGIN PASSWORD NULL", deadline)
        except SqlError as error:
            if error.sqlstate != NO_ROLE:  # its owner has dropped it
                raise
        try:
            await self._ledger.propose(RemoveSecret(name), deadline=deadline)
        except MissingError:
            return  # somebody else removes the app, too

    async def _password(self, name: str, deadline: float) -> str:
        """The one that the mesh has agreed on; made if there is none."""
        await self._ledger.read_barrier(deadline=deadline)
        if name not in self._ledger.state.secrets:
            record = self._sealed.seal(name, secrets.token_hex(PASSWORD_BYTES).encode())
            committed = await self._ledger.propose(PutSecret(record), deadline=deadline)
            await self._ledger.wait_index(committed.index, deadline=deadline)
        return self._sealed.plain(name).decode()

    async def _tell(self, script: str, deadline: float) -> None:
        from daemon.sql.queries import Query, carry_out

        with trio.move_on_at(deadline):
            await carry_out(self._socket, Query(script, None, OWNER, OWNER), _ignore)
            return
        raise DeadlineError("timed out waiting for the database", hint="see `freecloud events`")


async def _ignore(part: QueryResult) -> None:
    """Nobody asked for what statements like these tell."""
    await trio.lowlevel.checkpoint()
