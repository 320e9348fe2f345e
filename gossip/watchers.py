"""Subscriptions to gossip events. Each has a bounded channel; dropped events are replaced by one `Lagged`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from gossip.events import GossipEvent, Lagged

QUEUE_MAX = 256
"""Events buffered per subscriber. Beyond this, rereading the member list is cheaper than replaying events."""


class Watchers:
    """Delivers each gossip event to all subscribers without blocking."""

    def __init__(self, queue_max: int = QUEUE_MAX) -> None:
        self._queue_max = queue_max
        self._lagging: dict[trio.MemorySendChannel[GossipEvent], bool] = {}

    @contextmanager
    def watch(self) -> Iterator[trio.MemoryReceiveChannel[GossipEvent]]:
        """Yield a channel that receives gossip events until the `with` block ends."""
        send, receive = trio.open_memory_channel[GossipEvent](self._queue_max)
        self._lagging[send] = False
        try:
            yield receive
        finally:
            del self._lagging[send]
            send.close()
            receive.close()

    def publish(self, event: GossipEvent) -> None:
        for send, lagging in self._lagging.items():
            try:
                if lagging:
                    send.send_nowait(Lagged())
                    self._lagging[send] = False
                send.send_nowait(event)
            except trio.WouldBlock:
                self._lagging[send] = True
            except trio.BrokenResourceError:
                continue  # its receiver was closed early; the watch ends with its block
