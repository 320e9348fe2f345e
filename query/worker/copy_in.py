"""Forwards a client's COPY FROM data, unparsed, from its session to the worker process for long statements."""

from __future__ import annotations

from query.prepared import CopyIn
from query.worker.client import Statement
from query.worker.held_rows import HeldRows
from query.worker.messages import Feed, Found


class WorkerCopyIn:
    """A running COPY FROM that forwards the client's data to the worker process for long statements.

    Args:
        like: The same COPY, as it would run locally.
        statement: The COPY that the worker has started.
        held: Its transaction in the worker.
    """

    def __init__(self, like: CopyIn, statement: Statement, held: HeldRows) -> None:
        self.binary, self.columns = like.binary, like.columns
        self._like, self._statement, self._held = like, statement, held

    async def write(self, payload: bytes) -> None:
        await self._statement.ask(Feed(self._statement.number, payload))

    async def finish(self) -> str:
        found = await self._statement.ask(Feed(self._statement.number, None))
        assert isinstance(found, Found), "that is the answer"
        self._held.note(found)
        return found.tag

    def fail(self, why: str) -> None:
        self._statement.close()
        self._like.fail(why)
