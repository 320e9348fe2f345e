"""Keeps an unexpected exception in one piece of work, such as a replica or a request, from stopping the node.

The node sets `REPORTER`. Without one, as in a unit test, nobody would see a report, so the exception propagates.
"""

from __future__ import annotations

import traceback
from pathlib import Path
from types import TracebackType
from typing import Protocol

import trio

from mesh.errors import DamagedError, FencedError, FreecloudError
from mesh.rpc.failures import leaves_of

FATAL = (FencedError, DamagedError)
"""These concern the node's identity or its data, so they always stop it."""


class Reporter(Protocol):
    def __call__(self, what: str, errors: list[BaseException], *, is_logged: bool = False) -> None: ...


REPORTER: trio.lowlevel.RunVar[Reporter | None] = trio.lowlevel.RunVar("fault reporter", default=None)


class Isolation:
    """A context manager that reports and suppresses the unexpected exceptions of its block.

    Cancellation and `FATAL` errors pass through. The caller must leave its own state usable after a failure.

    Args:
        what: The subject of the warning in `status`, such as "a replica of web". It must not contain a secret.
    """

    def __init__(self, what: str) -> None:
        self._what = what
        self.failure = ""
        """The type and location of the suppressed exception, or "" if there was none."""

    def __enter__(self) -> Isolation:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: TracebackType | None) -> bool:
        if error is None:
            return False
        bugs = [leaf for leaf in leaves_of(error) if isinstance(leaf, Exception) and not isinstance(leaf, FATAL)]
        if not bugs or (report := REPORTER.get()) is None:
            return False
        report(self._what, list(bugs))
        self.failure = describe(bugs[0])
        if isinstance(error, BaseExceptionGroup) and (rest := error.split(lambda each: each in bugs)[1]):
            raise rest from None
        return True


def report_logged(what: str, error: BaseException) -> None:
    """Add the warning for an exception that the caller has handled and logged itself."""
    if (report := REPORTER.get()) is not None:
        report(what, leaves_of(error), is_logged=True)


def describe(error: BaseException) -> str:
    """Return an exception's type and location. Its message is left out, because it may quote a secret."""
    text = type(error).__name__
    if isinstance(error, FreecloudError):
        text += f" ({error.stable_code})"
    elif isinstance(error, OSError) and error.strerror:
        text += f" ({error.strerror})"
    frames = traceback.extract_tb(error.__traceback__)
    return f"{text} at {Path(frames[-1].filename).name}:{frames[-1].lineno}" if frames else text
