"""Reads the body of a request that anyone may send."""

from __future__ import annotations

from typing import Any

import trio

from daemon.api.operations import Call
from daemon.web.validation import parse
from mesh.errors import DeadlineError, ExhaustedError

BODY_BYTES_MAX = 4096
BODY_S = 10.0


async def small_body(call: Call, fields: dict[str, Any]) -> dict[str, Any]:
    """Read the body of an anonymous request, which gets little memory and time."""
    content = b""
    with trio.move_on_after(BODY_S) as reading:
        async for piece in call.request.stream():
            content += piece
            if len(content) > BODY_BYTES_MAX:
                why = f"the limit for signing in is {BODY_BYTES_MAX} bytes"
                raise ExhaustedError("the request body is too large", why=why, code="limit.body")
    if reading.cancelled_caught:
        raise DeadlineError(f"the request body did not arrive within {BODY_S:.0f} seconds")
    return parse(content, fields)
