"""A sharded table `spread` and a whole copy `whole`, with a record of the requests to the holders."""

from __future__ import annotations

from collections.abc import AsyncIterator
from concurrent.futures import Future
from contextlib import asynccontextmanager
from pathlib import Path

from mesh.errors import FreecloudError
from query.pgwire.replies import sqlstate_of
from query.prepared import Row
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.shards.messages import Scan
from query.shards.pushdown.messages import RunFragment
from query.shards.reading import routing
from query.types import Value
from tests.standalone_store import StandaloneStore

Outcome = tuple[list[tuple[int, int]], list[Row]] | str
"""The types and rows of a result, or an SQLSTATE."""


class Pair:
    def __init__(self, store: StandaloneStore, sessions: Sessions, session: SqlSession) -> None:
        self.store, self.sessions, self.session = store, sessions, session
        self.requests: list[tuple[str, object]] = []
        send = store.holders.ask

        def ask(holder: str, request: object, timeout_s: float) -> Future[object]:
            self.requests.append((holder, request))
            return send(holder, request, timeout_s)

        store.holders.ask = ask  # type: ignore[method-assign]

    async def outcome(self, text: str, *parameters: Value) -> Outcome:
        session = self.session
        try:
            execution = await session.execute(await session.prepare(text, ()), parameters, is_last=True)
            rows = list(await execution.fetch(1_000_000))
            await session.finish()
        except FreecloudError as error:
            session.fail()
            return sqlstate_of(error)
        return [(column.type, column.typmod) for column in execution.columns or ()], rows

    async def rows(self, text: str, *parameters: Value) -> list[Row]:
        found = await self.outcome(text, *parameters)
        assert not isinstance(found, str), f"{found}: {text}"
        return found[1]

    async def on_both(self, text: str) -> None:
        for name in ("whole", "spread"):
            await self.rows(text.format(t=name))

    async def compare(self, text: str, *parameters: Value) -> Outcome:
        """Assert that both tables give the same outcome, and record the requests of this query alone."""
        expected = await self.outcome(text.format(t="whole"), *parameters)
        self.requests.clear()
        assert await self.outcome(text.format(t="spread"), *parameters) == expected, text
        return expected

    def sent(self, kind: type) -> list[str]:
        """Return the holder of each recorded request of this kind."""
        return [holder for holder, request in self.requests if isinstance(request, kind)]

    @property
    def shards_asked(self) -> int:
        return len({shard for _, each in self.requests if isinstance(each, RunFragment) for shard in each.scope.shards})

    @property
    def was_pushed(self) -> bool:
        return bool(self.sent(RunFragment)) and not self.sent(Scan)


@asynccontextmanager
async def pair_at(folder: Path, columns: str, sharding: str, holders: int = 4) -> AsyncIterator[Pair]:
    store = StandaloneStore(folder, holders=holders)
    sessions = Sessions(store)
    pair = Pair(store, sessions, await sessions.begin("freecloud", "freecloud", {}))
    routing._avoided.clear()  # the holders of earlier tests had the same ids
    try:
        await pair.rows(f"CREATE TABLE whole ({columns})")
        await pair.rows(f"CREATE TABLE spread ({columns}) WITH ({sharding})")
        yield pair
    finally:
        await pair.session.close()
        store.close()
