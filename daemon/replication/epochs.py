"""Ends the replication streams of an epoch when a later one begins."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio


class EpochScopes:
    """The cancel scopes of one member's streams, each with its epoch."""

    def __init__(self) -> None:
        self._open: dict[trio.CancelScope, int] = {}
        self._closed = trio.Event()

    def __len__(self) -> int:
        return len(self._open)

    @contextmanager
    def in_epoch(self, epoch: int) -> Iterator[None]:
        """Run a block that `close_before` cancels."""
        with trio.CancelScope() as scope:
            self._open[scope] = epoch
            try:
                yield
            finally:
                del self._open[scope]
                self._closed.set()
                self._closed = trio.Event()

    async def close_before(self, epoch: int) -> None:
        """Cancel the blocks of earlier epochs, and return when they have ended."""
        while old := [scope for scope, its_epoch in self._open.items() if its_epoch < epoch]:
            for scope in old:
                scope.cancel()
            await self._closed.wait()

    def cancel_all(self) -> None:
        for scope in self._open:
            scope.cancel()
