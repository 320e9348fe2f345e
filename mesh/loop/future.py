"""A one-shot future."""

from __future__ import annotations

from typing import Generic, TypeVar

import trio

AnswerT = TypeVar("AnswerT")


class OneShotFuture(Generic[AnswerT]):
    """A one-shot future. Only the first result counts. It has no timeout of its own; use a cancel scope."""

    def __init__(self) -> None:
        self._given = trio.Event()
        self._answers: list[AnswerT] = []

    def give(self, answer: AnswerT) -> None:
        """Set the result and wake the waiting tasks, unless a result is already set."""
        if not self._answers:
            self._answers.append(answer)
            self._given.set()

    @property
    def given(self) -> AnswerT | None:
        """The result, or None if it is not set yet."""
        return self._answers[0] if self._answers else None

    async def wait(self) -> AnswerT:
        """Wait for the result and return it."""
        await self._given.wait()
        return self._answers[0]
