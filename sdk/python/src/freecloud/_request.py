"""A request to the API, and the rules for when it may go to another node."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import httpx

from freecloud._addresses import Address, escape
from freecloud._environment import traceparent
from freecloud._shared.client import UNPERFORMED
from freecloud.errors import (
    FreecloudError,
    LimitError,
    OutcomeUnknownError,
    PinError,
    StreamCutError,
    UnreachableError,
    UsageError,
)

CONNECT_S = 5.0
OPERATION_S = 3600.0
"""The longest silence of an operation such as a build."""


@dataclass(frozen=True, slots=True, repr=False)
class Request:
    """An API request, which can be sent to several nodes in turn.

    Args:
        content: Returns the size and the bytes of a binary body, once for each attempt.
        repeatable: Whether performing it twice is harmless. The default is true for GET and HEAD.
        timeout: Seconds of silence that end it; None for the client's default, and infinity for a followed stream.
        only: The only node that may receive it.
    """

    method: str
    path: str
    query: Mapping[str, object] = field(default_factory=dict)
    body: Mapping[str, Any] | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    content: Callable[[], tuple[int | None, Iterator[bytes]]] | None = None
    repeatable: bool | None = None
    timeout: float | None = None
    only: Address | None = None

    def __str__(self) -> str:
        return f"{self.method} {self.path}"

    @property
    def is_read(self) -> bool:
        return self.method in ("GET", "HEAD") if self.repeatable is None else self.repeatable

    def build(self, address: Address, headers: dict[str, str], content: Any, default_timeout: float) -> httpx.Request:
        if not self.path.startswith("/"):  # or it would become a part of the host
            raise UsageError(f"invalid path {self.path!r}", hint="start it with /v1/")
        given = {key: int(value) if isinstance(value, bool) else value for key, value in self.query.items()}
        query = "&".join(f"{escape(key)}={escape(str(value))}" for key, value in given.items() if value is not None)
        url = address.url + self.path + (("&" if "?" in self.path else "?") + query if query else "")
        headers = {**self.headers, **headers} | ({"traceparent": parent} if (parent := traceparent()) else {})
        if invalid := [name for name, value in headers.items() if not (value.isascii() and value.isprintable())]:
            raise UsageError(f"the header {invalid[0]} may contain only printable ASCII characters")
        seconds = self.timeout or default_timeout
        wait = None if seconds == float("inf") else seconds
        timeouts = httpx.Timeout(wait, connect=min(CONNECT_S, default_timeout), pool=default_timeout).as_dict()
        try:
            if self.body is not None:
                content, headers["Content-Type"] = json.dumps(self.body, allow_nan=False).encode(), "application/json"
            return httpx.Request(self.method, url, headers=headers, content=content, extensions={"timeout": timeouts})
        except (TypeError, ValueError, httpx.InvalidURL) as error:
            raise UsageError(f"cannot send {self}", why=str(error)) from error

    def may_move_on(self, error: FreecloudError) -> bool:
        """Return whether another node may be tried after this error."""
        if isinstance(error, UnreachableError | PinError) or error.code in UNPERFORMED:
            return True
        return self.is_read and (isinstance(error, OutcomeUnknownError | StreamCutError) or error.code == "deadline")

    def lost(self, address: Address, error: httpx.TransportError) -> FreecloudError:
        """Translate a failure that came before the response began."""
        why = reason(error)
        if isinstance(error, httpx.LocalProtocolError):
            return UsageError(f"cannot send {self}", why="its method or a header is not valid HTTP")
        if isinstance(error, httpx.PoolTimeout):
            hint = "read each stream to its end, or close it"
            return LimitError(f"cannot send {self}", why="all connections of this client are in use", hint=hint)
        if self.is_read or isinstance(error, httpx.ConnectError | httpx.ConnectTimeout):
            return UnreachableError(f"cannot reach {address}", why=why)
        hint = "it may have taken effect; check before you repeat it"
        return OutcomeUnknownError(f"{address} did not respond to {self}", why=why, hint=hint)


def reason(error: httpx.TransportError) -> str:
    return "timed out" if isinstance(error, httpx.TimeoutException) else str(error) or "the connection was lost"


def final_error(failures: Mapping[Address, FreecloudError]) -> FreecloudError:
    """Choose the error of a request that failed at every node. A node's own response says the most."""
    errors = list(failures.values())
    if reached := [error for error in errors if not isinstance(error, UnreachableError)]:
        return min(reached, key=lambda error: isinstance(error, PinError))
    hint = "run `freecloud status` on a node to see its API address"
    if next(iter(failures)).socket_path:
        hint = "start the local node with `freecloud up`, or set FREECLOUD_NODE"
    why = "; ".join(f"{address}: {error.cause}" for address, error in failures.items())
    return UnreachableError("cannot reach any node", why=why, hint=hint)
