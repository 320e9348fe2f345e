"""Holds the credential vault's key, in memory only, while the vault is unlocked on this node."""

from __future__ import annotations

import time
from collections.abc import Callable

import trio

UNLOCK_S = 15 * 60
CHECK_S = 2.0
"""Trio's clock stops during a suspend, so one long timer would keep the key in memory for too long."""


def _seconds_since_boot() -> float:
    """Read a clock that runs during a suspend and cannot be set."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class UnlockedKey:
    """Holds the credential vault's key in memory until it expires, `forget` is called, or the vault's header changes.

    Args:
        header: Returns the vault's current header.
        note: Records an event, as (kind, text).
        changed: Called when the key is stored or forgotten.
        clocks: The key expires when any of these passes its deadline. A paused VM may advance only its wall clock.
    """

    def __init__(
        self,
        header: Callable[[], bytes],
        note: Callable[[str, str], None],
        changed: Callable[[], None],
        clocks: tuple[Callable[[], float], ...] = (_seconds_since_boot, time.time),
    ) -> None:
        self._current_header = header
        self._note = note
        self._changed = changed
        self._clocks = clocks
        self._key = bytearray()
        self._header = b""
        self._ends: tuple[float, ...] = ()
        self._lent = trio.Event()
        self.lender = ""
        """The API token that lent the key; empty for the local owner."""

    def get(self) -> bytes | None:
        """Return the key, or None while the vault is locked. Do not keep it."""
        return bytes(self._key) if self.remaining_s() else None

    def remaining_s(self) -> float:
        """Return the time until the key is forgotten, and forget it if there is none left."""
        if not self._key:
            return 0.0
        remaining_s = min(end - clock() for end, clock in zip(self._ends, self._clocks, strict=True))
        if remaining_s <= 0:
            self.forget(f"{UNLOCK_S // 60} minutes have passed")
        elif self._header != self._current_header():
            self.forget("its key has changed")
        return remaining_s if self._key else 0.0

    def lend(self, key: bytes, lender: str) -> None:
        """Hold a key that the caller has checked against the current header."""
        if not self.remaining_s() or self.lender:  # if the local owner vouched for this key, that stays true
            self.lender = lender
        self._key[:] = key
        self._header = self._current_header()
        self._ends = tuple(clock() + UNLOCK_S for clock in self._clocks)
        self._lent.set()
        by = lender or "the local owner"
        self._note("vault.unlocked", f"{by} unlocked the vault on this node for {UNLOCK_S // 60} minutes")
        self._changed()

    def forget(self, reason: str) -> None:
        if self._key:
            self._key[:] = bytes(len(self._key))
            self._key, self.lender = bytearray(), ""
            self._note("vault.locked", f"the vault is locked on this node: {reason}")
            self._changed()

    async def run(self) -> None:
        """Forget the key in time even if nobody asks for it. A locked node has no timer."""
        while True:
            await self._lent.wait()
            self._lent = trio.Event()
            while remaining_s := self.remaining_s():  # noqa: ASYNC110 (no event tells of a suspend)
                await trio.sleep(min(remaining_s, CHECK_S))
