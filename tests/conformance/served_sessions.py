"""Our server as clients see it, over a store without a mesh around it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from query.pgwire.login import Client
from query.pgwire.server import PgServer
from query.session.sessions import Sessions
from query.store.maintenance import StoreMaintenance
from tests.in_process_holders import InProcessHolders
from tests.standalone_store import StandaloneStore

PORT = 6754

USER = DATABASE = "freecloud"
"""Of a new store."""

HOLDERS = 4
"""More than a shard has copies, so that no holder has all rows."""


class Trusting:
    """Whoever comes is whom he says he is."""

    async def trusts(self, client: Client, user: str) -> bool:
        return True

    async def password_of(self, user: str) -> str:
        return ""


@asynccontextmanager
async def serving_sessions(folder: Path) -> AsyncIterator[str]:
    """A server with an empty database, on a socket in this folder; gives what psql and libpq need to find it."""
    async with _serving(StandaloneStore(folder / "store"), folder) as conninfo:
        yield conninfo


class Twin(StandaloneStore):
    """One of two stores that apply the same entries."""

    other: StandaloneStore
    first: StandaloneStore  # the holders of shards follow it

    @property
    def holders(self) -> InProcessHolders:
        return super().holders if self is self.first else self.first.holders

    def apply(self, entry: bytes, time_ms: int = 0) -> str:
        try:
            StandaloneStore.apply(self.other, entry, time_ms)
        finally:  # one that is refused has its place in the ledger, too
            told = super().apply(entry, time_ms)
        return told


@asynccontextmanager
async def serving_twins(folder: Path) -> AsyncIterator[tuple[str, str]]:
    """Two servers of one database which share nothing but its entries, as two nodes do."""
    one, other = Twin(folder / "1" / "store", holders=HOLDERS), Twin(folder / "2" / "store")
    one.other, other.other = other, one
    one.first, other.first, other.open_transactions = one, one, one.open_transactions
    async with _serving(one, folder / "1") as first, _serving(other, folder / "2") as second:
        yield first, second


@asynccontextmanager
async def _serving(store: StandaloneStore, folder: Path) -> AsyncIterator[str]:
    server = PgServer(Sessions(store).begin, Trusting(), server_salt=b"of this server")
    unix = trio.socket.socket(trio.socket.AF_UNIX)
    await unix.bind(str(folder / f".s.PGSQL.{PORT}"))
    unix.listen(10)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(StoreMaintenance(store.part).run)  # a unique index on many rows waits for it
        await nursery.start(server.run, [trio.SocketListener(unix)])
        yield f"host={folder} port={PORT} user={USER} dbname={DATABASE}"
        nursery.cancel_scope.cancel()
    store.close()
