"""The transport interface through which the server talks to one client, and its errors."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Protocol

Tell = Callable[[bytes | None], None]
"""Is called with an answer that took a while; None: what has come is for whoever receives."""

Answer = Callable[[bytes, Tell], bytes | None]
"""What to say at once to something that has come. None: it is for whoever receives; b"": `Tell` is called later."""


class ClientGone(Exception):
    """The client has closed the connection, or it broke, so no error can be sent."""


class Stalled(ClientGone):
    """The client did not read its results before the timeout."""


class ClientIdleTimeout(Exception):
    """The client sent nothing before the timeout."""


class ClientTransport(Protocol):
    """The byte stream to and from one client."""

    async def send(self, block: bytes) -> None:
        """Returns when it was handed on, so that a slow reader holds the session back; raises `ClientGone`."""

    async def give_way(self) -> None:
        """Let other clients have their turn."""

    async def receive(self, seconds: float = inf, answer: Answer | None = None) -> bytes:
        """At least one byte, but for what has an answer: that is carried out, and nobody else may see it.

        Raises `ClientGone`, `ClientIdleTimeout` after so long, or a `FatalError` to tell the client.
        """
