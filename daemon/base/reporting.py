"""The interface through which code that runs in both a command and a child process informs the user."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from daemon.base.escaping import one_line

Warn = Callable[[str], None]


class Reporter(Protocol):
    """Receives notes and warnings. A command passes its output module, and a child process a `LineReporter`."""

    def note(self, text: str, *, as_is: bool = False) -> None:
        """Report one line. With `as_is`, a terminal must not wrap it."""

    def warn(self, text: str) -> None: ...


class LineReporter:
    """Passes on each message as the line that a command would write to a pipe."""

    def __init__(self, send: Callable[[str], None]) -> None:
        self._send = send

    def note(self, text: str, *, as_is: bool = False) -> None:
        self._send(one_line(text))

    def warn(self, text: str) -> None:
        self.note(f"warning: {text}")
