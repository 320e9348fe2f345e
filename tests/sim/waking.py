"""When a loop of the daemon looks again: at a change, or when its last look asked for it; never just because."""

from __future__ import annotations

from daemon.base.changes import ChangeSignal


class Waking:
    """What `ChangeSignal.reader` is to a loop of the daemon, for one that is called now and then."""

    def __init__(self, change_signal: ChangeSignal) -> None:
        self._change_signal = change_signal
        self._seen = -1
        self._until = 0.0

    def is_due(self, now: float) -> bool:
        """Whether the loop would be awake; it sees everything up to now then."""
        if self._change_signal.count == self._seen and now < self._until:
            return False
        self._seen = self._change_signal.count
        return True

    def wait(self, until: float) -> None:
        """Sleep until something changes, or until then."""
        self._until = until
