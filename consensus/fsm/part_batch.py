"""Groups entries that are applied together into one transaction per state file."""

from __future__ import annotations

from contextlib import AbstractContextManager, ExitStack
from types import TracebackType

from consensus.fsm.parts import StoredPart


class PartBatch:
    """A context that holds one transaction for each file-backed sub-state-machine that a batch of entries touches.

    It is entered for every batch and most touch none, so one instance is reused and transactions open lazily.
    """

    def __init__(self) -> None:
        self._is_open = False
        self._parts: dict[str, AbstractContextManager[None]] = {}

    def __enter__(self) -> None:
        self._is_open = True

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._is_open = False
        if self._parts:
            self.end(kind, error, trace)

    def begin(self, part: StoredPart) -> None:
        """Open a transaction for a sub-state-machine that is about to apply an entry, if it has disk space."""
        if self._is_open and part.name not in self._parts and part.has_room:
            self._parts[part.name] = batch = part.batch()
            batch.__enter__()

    def end(
        self,
        kind: type[BaseException] | None = None,
        error: BaseException | None = None,
        trace: TracebackType | None = None,
    ) -> None:
        """Commit the open transactions, or roll them back if `error` is given."""
        parts, self._parts = self._parts, {}
        with ExitStack() as stack:
            for batch in parts.values():
                stack.push(batch)
            if error is not None:
                raise error
