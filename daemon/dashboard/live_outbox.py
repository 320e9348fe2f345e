"""The send queue of a dashboard WebSocket: at most one message per subscription, however slowly the client reads."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import trio

from daemon.web.problems import problem
from mesh.errors import FreecloudError

Message = dict[str, Any]
Key = int | str


class Outbox:
    """A dashboard WebSocket's send queue. A message replaces an unsent one with the same key, at the same position."""

    def __init__(self) -> None:
        self._messages: dict[Key, Message] = {}
        self._changed = trio.lowlevel.ParkingLot()

    def __contains__(self, key: Key) -> bool:
        return key in self._messages

    def put(self, key: Key, message: Message) -> None:
        self._messages[key] = message
        self._changed.unpark_all()

    def discard(self, key: Key) -> Message | None:
        self._changed.unpark_all()
        return self._messages.pop(key, None)

    def take(self) -> Message | None:
        """Remove and return the message whose turn it is."""
        return self.discard(next(iter(self._messages))) if self._messages else None

    async def wait_for_message(self) -> None:
        while not self._messages:
            await self._changed.park()

    async def wait_taken(self, key: Key) -> None:
        await trio.lowlevel.checkpoint()
        while key in self._messages:
            await self._changed.park()


class Feed:
    """The handle through which one dashboard subscription queues its messages for the shared WebSocket."""

    def __init__(self, outbox: Outbox, subscription_id: int) -> None:
        self._outbox = outbox
        self._id = subscription_id

    @property
    def has_unsent(self) -> bool:
        return self._id in self._outbox

    def put_data(self, data: Mapping[str, Any]) -> None:
        self._outbox.put(self._id, {"type": "data", "id": self._id, "data": data})

    def put_gauges(self, values: Mapping[str, Any]) -> None:
        self._outbox.put(self._id, {"type": "gauges", "id": self._id, "values": values})

    def put_problem(self, error: FreecloudError) -> None:
        self._outbox.put(self._id, {"type": "problem", "id": self._id, "problem": problem(error)})

    async def wait_taken(self) -> None:
        """Wait until the next message would not replace an unsent one."""
        await self._outbox.wait_taken(self._id)
