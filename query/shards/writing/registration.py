"""Register a transaction or query that may read sharded tables, so that nodes retain all changes since it began."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

from query.execution.resources import SessionResources
from query.prepared import Row
from query.shards.snapshot import store_index


class Registration:
    """Registers the Raft log index at which a transaction or query began.

    While it is registered, nodes keep all later changes to sharded tables buffered, for conflict detection.
    """

    __slots__ = ("_tools", "since")

    def __init__(self, tools: SessionResources) -> None:
        self._tools = tools
        self.since: int | None = None
        """No snapshot of a sharded table that it reads is older than this log index. None: it is not registered."""

    def begin(self, read_index: Callable[[], int] | None = None) -> int:
        """Register, unless that has happened, and return `since`. Call it before the snapshot is taken.

        Args:
            read_index: Reads the store's log index, if the statement does not use the session's connection.
        """
        if self.since is None:
            read_index = read_index or partial(store_index, self._tools.connection.sqlite)
            self.since = self._tools.access.open_transactions.begin(self, read_index)
        return self.since

    def end(self) -> None:
        if self.since is not None:
            self.since = None
            self._tools.access.open_transactions.end(self)


def registered_rows(tools: SessionResources, begin: Callable[[], Iterator[Row]]) -> Iterator[Row]:
    """Yield a query's rows, registered until the last one or until the iterator is dropped."""
    registration = Registration(tools)
    try:
        registration.begin()
        yield from begin()
    finally:
        tools.access.open_transactions.end(registration)
