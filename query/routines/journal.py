"""Records the results of a statement's function calls, so that it can restart without repeating them.

The journal answers every call up to the last one that wrote or waited, those of volatile built-in functions included,
so that the restarted statement takes the same course.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import msgpack

from query.errors import SqlError
from query.types import Value

BYTES_MAX = 16 * 1024 * 1024
"""For the calls between two that write or wait."""

KEPT_BYTES_MAX = 256 * 1024 * 1024
"""For all calls of a statement: about a million with short values."""

ENTRY_BYTES = 200
"""Roughly the memory of an entry without its values."""

REPEAT_BYTES = 8
"""Of a further reference to the previous result, as when each row asks for the same setting."""

MOVE_IT = "Call the function as a whole column of a SELECT, or in a loop of a DO block."


class Journal:
    """Records the results of one SQL statement's function calls, and replays them if the statement restarts."""

    def __init__(self) -> None:
        self._kept: dict[bytes, list[Any]] = {}  # results that outlast a restart
        self._new: dict[bytes, list[Any]] = {}  # those of the current attempt
        self._used: dict[bytes, int] = {}
        self._required: Counter[bytes] = Counter()
        self._bytes = self._kept_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether the current attempt has made calls that are not recorded."""
        return self._bytes > BYTES_MAX

    def through[T](self, name: Value, arguments: Sequence[Value], call: Callable[[], T], *, is_volatile: bool) -> T:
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
                results = self._new.setdefault(key, [])
                is_repeated = isinstance(found, str | None) and results[-1:] == [found]
                results.append(results[-1] if is_repeated else found)
                self._bytes += REPEAT_BYTES if is_repeated else ENTRY_BYTES + len(key) + _size(found)
        return found

    def keep(self) -> None:
        """Make the calls of the current attempt final. The attempt may go on."""
        for key, results in self._new.items():
            self._kept.setdefault(key, []).extend(results)
            self._used[key] = len(self._kept[key])
        self._kept_bytes += self._bytes
        self._new, self._bytes = {}, 0

    def refuse_full(self) -> None:
        """Raise an error if the statement could not restart after one more call that writes or waits."""
        if self.is_full:
            what = "calling a function that writes or waits for so many rows in this position is not supported"
            raise SqlError("0A000", what, hint=MOVE_IT)
        if self._kept_bytes > KEPT_BYTES_MAX:
            what = f"the arguments and results of a statement's function calls exceed {KEPT_BYTES_MAX >> 20} MiB"
            raise SqlError("54000", what, hint=MOVE_IT)

    def add(self, name: Value, arguments: Sequence[Value], result: object, *, has_written: bool) -> None:
        """Record a call that the session has made."""
        key = msgpack.packb((name, arguments))
        self._kept.setdefault(key, []).append(result)
        self._used[key] = len(self._kept[key])
        self._kept_bytes += ENTRY_BYTES + len(key) + _size(result)
        if has_written:
            self._required[key] = self._used[key]

    def position(self) -> dict[bytes, int]:
        """Return how far the current attempt has come, for `skip_to`."""
        return dict(self._used)

    def skip_to(self, position: dict[bytes, int]) -> None:
        """Go on as if the current attempt had made the calls up to this position."""
        self._used = dict(position)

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
