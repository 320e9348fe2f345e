"""What is done once for all that arrived together, before the loop turns.

One read of a link may bring a vote, or sixty-four calls. Each of them only notes what has to be done about it: that a
group is to be looked at, that a link has something to send. It is done when the last of them was taken: once, and with
no turn of the loop in between, which costs more than most of what it would be for.
"""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType


class Batch:
    """`with batch: …` around whatever takes an arrival; nothing in it waits."""

    def __init__(self) -> None:
        self._depth = 0
        self._due: dict[Callable[[], None], None] = {}

    def later(self, do: Callable[[], None]) -> bool:
        """Have this done at the end of the batch, once; False outside of one: then it is the caller's to do.

        Args:
            do: It raises nothing, and may ask for more to be done.
        """
        if self._depth:
            self._due[do] = None
            return True
        return False

    def last(self, do: Callable[[], None]) -> None:
        """Do this behind all that waits for the end of the batch; outside of one at once."""
        if self._depth:
            self._due[do] = None
        else:
            do()

    def __enter__(self) -> None:
        self._depth += 1

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            due = self._due
            while due and self._depth == 1:
                do = next(iter(due))
                del due[do]
                do()
        finally:
            self._depth -= 1
