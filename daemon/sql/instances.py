"""Reads the catalog records and secret URLs of instances: external PostgreSQL servers attached to the mesh."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from consensus.fsm.sqlite_part import SqlitePart
from consensus.ledger.ledger import Ledger
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import DamagedError, MissingError, UnavailableError
from query.catalog.definitions import INSTANCE_SECRET, Instance
from query.channel.messages import InstanceUrl
from query.store.tables import StoreTables

LOOK_S, BUSY_S_MAX = 0.05, 10.0

HAS_OBJECTS = """
SELECT 1 FROM names WHERE space GLOB 'relations *' OR space GLOB 'functions *' OR space GLOB 'types *' LIMIT 1"""

RELATION_NAMES = """
SELECT d.name, s.name, r.name FROM names d JOIN names s ON s.space = 'schemas ' || d.oid
JOIN names r ON r.space = 'relations ' || s.oid WHERE d.space = 'databases'"""


class Instances:
    """Reads the external PostgreSQL servers that are attached to the mesh from this node's local state.

    `daemon.sql.attaching`, imported on first use, adds and removes them.
    """

    def __init__(self, ledger: Ledger, store: SqlitePart[StoreTables], sealed: SealedSecrets) -> None:
        self._ledger, self.store, self.sealed = ledger, store, sealed

    async def read(self) -> dict[str, tuple[int, Instance]]:
        """Return the instances by name, each with the log index of its definition."""
        from query.attached.instances import read_versions

        await trio.to_thread.run_sync(self.store.create_file)
        with trio.move_on_after(BUSY_S_MAX):
            while self.store.in_transaction:  # noqa: ASYNC110 - a long entry is half applied, and there is no signal
                await trio.sleep(LOOK_S)
        if self.store.in_transaction or self.store.required_entry:
            what, why = "cannot read the attached instances", "this node is still updating its SQL tables"
            raise UnavailableError(what, why=why, hint="try again")
        with self.store.reading() as tables:
            return {instance.name: (entry, instance) for entry, instance in read_versions(tables.connection)}

    def has_database(self, name: str) -> bool:
        """Return whether the catalog has a database or an instance of this name. Call `read` first."""
        with self.store.reading() as tables:
            found = tables.connection.execute("SELECT 1 FROM names WHERE space = 'databases' AND name = ?", (name,))
            return bool(found.get)

    async def has_schema(self, name: str) -> bool:
        """Return whether a database of the built-in engine has a schema of this name. This starts no SQL process."""
        await self.read()
        with self.store.reading() as tables:
            found = tables.connection.execute("SELECT 1 FROM names WHERE space GLOB 'schemas *' AND name = ?", (name,))
            return bool(found.get)

    async def is_built_in(self, name: str) -> bool:
        """Return whether the built-in engine has a database of this name."""
        return name not in await self.read() and self.has_database(name)

    async def has_objects(self) -> bool:
        """Return whether the built-in engine has a relation, a function or a type. This starts no SQL process."""
        if not self.store.applied and not self.store.required_entry:  # a read would create the file
            return False
        await self.read()
        with self.store.reading() as tables:
            return bool(tables.connection.execute(HAS_OBJECTS).get)

    async def relation_names(self) -> set[tuple[str, ...]]:
        """Return the database, schema and name of each relation of the built-in engine."""
        await self.read()
        with self.store.reading() as tables:
            return {tuple(map(str, row)) for row in tables.connection.execute(RELATION_NAMES)}

    async def send_urls(self, send: Callable[[InstanceUrl], None]) -> None:
        """Send each URL to the SQL process, and again whenever it changes, until cancelled."""
        sent: dict[str, bytes] = {}
        async with self._ledger.watch() as changes:
            while True:
                secrets = self._ledger.state.secrets
                for name in sent.keys() - secrets.keys():
                    del sent[name]
                    send(InstanceUrl(name, ""))
                for name, record in secrets.items():
                    if name.startswith(INSTANCE_SECRET) and sent.get(name) != record.ciphertext:
                        # The key may arrive with a later change. Until then, logins report that the URL is missing.
                        with suppress(MissingError, DamagedError):
                            send(InstanceUrl(name, self.sealed.plain(name).decode()))
                            sent[name] = record.ciphertext
                await changes.receive()
