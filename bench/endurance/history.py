"""The clients' history of one store, and the checker that compares reads with it. This module does no I/O.

Each key is written once and removed at most once, so a later write cannot hide a lost one.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field


@dataclass(slots=True)
class Change:
    """A write or a removal. One that is neither acknowledged nor refused may take effect at any later time."""

    sent_at: float = math.inf
    acknowledged_at: float = math.inf
    refused: bool = False  # the store promised that it had no effect

    def may_precede(self, time: float) -> bool:
        return self.sent_at <= time and not self.refused


@dataclass(slots=True)
class Entry:
    value: str
    write: Change = field(default_factory=Change)
    removal: Change = field(default_factory=Change)


@dataclass(slots=True)
class History:
    entries: dict[int, Entry] = field(default_factory=dict)

    def check_key(self, key: int, values: Sequence[str], began: float, ended: float) -> str | None:
        """Return what is wrong with the values that a read found for a key at some time from `began` to `ended`."""
        entry = self.entries.get(key)
        if not values:
            if entry and entry.write.acknowledged_at < began and not entry.removal.may_precede(ended):
                return f"key {key} is lost"
        elif entry is None or not entry.write.may_precede(ended):
            return f"key {key} exists, but its write was refused or not yet sent"
        elif entry.removal.acknowledged_at < began:
            return f"key {key} exists after its removal"
        elif list(values) != [entry.value]:
            return f"key {key} has {list(values)} instead of {entry.value!r}"
        return None

    def check_all(self, rows: Iterable[tuple[int, str]], began: float, ended: float) -> list[str]:
        """Return what is wrong with the whole content of a store."""
        found = defaultdict(list)
        for key, value in rows:
            found[key].append(value)
        keys = sorted({*found, *self.entries})
        return [problem for key in keys if (problem := self.check_key(key, found[key], began, ended))]

    def acknowledged(self) -> int:
        changes = (change for entry in self.entries.values() for change in (entry.write, entry.removal))
        return sum(change.acknowledged_at < math.inf for change in changes)
