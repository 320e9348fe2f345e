"""Records the results of a statement's function calls, so that it can restart without repeating them.

SQLite cannot pause a statement. When a function has to write or wait, the statement is therefore abandoned, the session
makes the call, and the statement begins again. The journal then answers every call up to that one, those of volatile
built-in functions included, so that the statement takes the same course.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

import msgpack

from query.types import Value

T = TypeVar("T")

BYTES_MAX = 16 * 1024 * 1024
ENTRY_BYTES = 200
"""Roughly the memory of an entry without its values."""


class Journal:
    """Records the results of one SQL statement's function calls, and replays them if the statement restarts."""

    def __init__(self) -> None:
        self._kept: dict[bytes, list[Any]] = {}  # results that outlast a restart
        self._new: dict[bytes, list[Any]] = {}  # those of the current attempt
        self._used: dict[bytes, int] = {}
        self._required: Counter[bytes] = Counter()
        self._bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether the current attempt has made calls that are not recorded."""
        return self._bytes > BYTES_MAX

    def through(self, name: Value, arguments: Sequence[Value], call: Callable[[], T], *, is_volatile: bool) -> T:
        """Return the recorded result of a call, or make the call and record it.

        A function that is not volatile is called once for equal arguments.
        """
        key = msgpack.packb((name, arguments))
        place = self._used.get(key, 0) if is_volatile else 0
        found: T
        if place < len(kept := self._kept.get(key, ())):
            self._used[key] = place + 1
            found = kept[place]
        elif not is_volatile and key in self._new:
            found = self._new[key][0]
        else:
            found = call()
            if not self.is_full:
                self._new.setdefault(key, []).append(found)
                self._bytes += ENTRY_BYTES + len(key) + _size(found)
        return found

    def keep(self) -> None:
        """Make the calls of the current attempt final."""
        for key, results in self._new.items():
            self._kept.setdefault(key, []).extend(results)
        self.restart()

    def add(self, name: Value, arguments: Sequence[Value], result: object, *, has_written: bool) -> None:
        """Record a call that the session has made."""
        key = msgpack.packb((name, arguments))
        self._kept.setdefault(key, []).append(result)
        if has_written:
            self._required[key] = len(self._kept[key])

    def restart(self) -> None:
        """Forget the current attempt."""
        self._new, self._used, self._bytes = {}, {}, 0

    def has_replayed_writes(self) -> bool:
        """Return whether the current attempt has asked for every call that wrote something."""
        return all(self._used.get(key, 0) >= count for key, count in self._required.items())


def _size(result: object) -> int:
    if isinstance(result, list):
        return len(msgpack.packb(result)) + ENTRY_BYTES * len(result)
    return len(result) if isinstance(result, str | bytes) else 0
