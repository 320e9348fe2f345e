"""Paces the scrub of a store, and on a primary the comparison with its followers."""

from __future__ import annotations

from math import inf

from mesh.errors import DamagedError
from scheduler.volumes.member.primary import Primary
from scheduler.volumes.store.scrub import Comparer, Scrub
from scheduler.volumes.store.store import Store

STEP_INTERVAL_S = 0.25
"""A step reads about 1 MiB."""
PASS_INTERVAL_S = 24 * 3600.0


class Scrubber:
    def __init__(self, store: Store, primary: Primary | None, first_at: float) -> None:
        self._store, self._primary = store, primary
        self._scrub, self._comparer = Scrub(store), Comparer(store)
        self._is_comparing = False
        self._damaged_metadata = ""
        self.deadline = first_at

    @property
    def damage(self) -> str:
        """What is wrong with the metadata. Damaged chunks go to `repairs`."""
        return self._damaged_metadata or self._store.difference

    def step(self, now: float) -> None:
        self.deadline = now + STEP_INTERVAL_S
        try:
            has_ended = self._compare(now) if self._is_comparing else self._scrub.step()
        except DamagedError as error:
            self._damaged_metadata, self.deadline = str(error), inf
            return
        if has_ended:
            self._is_comparing = self._primary is not None and not self._is_comparing
            if not self._is_comparing:
                self.deadline = now + PASS_INTERVAL_S

    def _compare(self, now: float) -> bool:
        """Send the next digest if the primary is quiet, and return whether the pass has ended."""
        assert self._primary is not None
        if not self._primary.followers:
            return True
        passes = self._comparer.passes
        if self._primary.can_compare:
            self._primary.compare(self._comparer.next(), now)
        return self._comparer.passes > passes
