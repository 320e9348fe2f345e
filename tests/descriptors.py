"""Keeps tests within the 1,024 file descriptors of an ordinary login: closes what a test opened, and reports leaks."""

from __future__ import annotations

import gc
import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

FOLDER = Path("/proc/self/fd")

GROWTH_MAX = 50
"""The descriptors that the tests of one file may leave open together, with those of the file's fixtures."""

_stacks: list[ExitStack] = []


def close_after_test(close: Callable[[], None]) -> None:
    """Call `close` when the running test ends. Outside a test, as in a module's fixture, the caller has to."""
    if _stacks:
        _stacks[-1].callback(close)


@contextmanager
def closing_registered() -> Iterator[None]:
    """Close what is passed to `close_after_test` within this block."""
    with ExitStack() as stack:
        _stacks.append(stack)
        try:
            yield
        finally:
            _stacks.pop()


class LeakCheck:
    """Compares the number of open descriptors with the number at its creation."""

    def __init__(self) -> None:
        self._before = _open_files()

    def leaked(self) -> str:
        """Describe the new descriptors if there are too many, and then count from here; otherwise return ""."""
        allowed = self._before.total() + GROWTH_MAX
        if len(list(FOLDER.iterdir())) <= allowed:
            return ""
        gc.collect()  # costly, so it runs only now
        now = _open_files()
        if now.total() <= allowed:
            return ""
        new, self._before = now - self._before, now
        listed = ", ".join(f"{count} of {name}" for name, count in new.most_common(5))
        return f"this file's tests have left {new.total()} descriptors open, and the limit is {GROWTH_MAX}: {listed}"


def _open_files() -> Counter[str]:
    """Count the open descriptors by their files' names, with N for each number in a name."""
    names = Counter[str]()
    for descriptor in FOLDER.iterdir():
        with suppress(FileNotFoundError):  # closed since the listing, like the listing's own
            names[re.sub(r"\d+", "N", descriptor.readlink().name)] += 1
    return names
