"""One transaction in each stored part for all entries that are applied together."""

from __future__ import annotations

from contextlib import AbstractContextManager, ExitStack
from types import TracebackType

from consensus.fsm.parts import StoredPart


class PartBatch:
    """Entries that are applied together, and the parts that were told something among them. Mostly there are none, and
    it is entered with each row of changes: so it is made once, and does nothing then."""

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
        """This part is told something now."""
        if self._is_open and part.name not in self._parts and part.has_room:
            self._parts[part.name] = batch = part.batch()
            batch.__enter__()

    def end(
        self,
        kind: type[BaseException] | None = None,
        error: BaseException | None = None,
        trace: TracebackType | None = None,
    ) -> None:
        """All that was told is written."""
        parts, self._parts = self._parts, {}
        with ExitStack() as stack:
            for batch in parts.values():
                stack.push(batch)
            if error is not None:
                raise error
