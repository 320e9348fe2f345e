"""The messages between the daemon and the child process that runs its WebRTC data channels.

The child's standard input is a Unix socket, on which the daemon passes one end of a socket pair for each channel. The
child exits when its standard input closes. A channel's socket starts with these length-prefixed JSON objects:

    daemon   {"stun": "IP:PORT" or "", "offer": the peer's SDP or ""}
    child    {"sdp": the local offer or answer}
    daemon   {"answer": the peer's SDP}              only if this side made the offer
    child    {"state": "open" or "failed"}

The child may send {"error": cause} in place of either message. After "open" the socket carries the channel's bytes.
"""

from __future__ import annotations

import json

LENGTH_BYTES = 2
"""The size of the length prefix, which limits a message to 64 KiB."""

OPEN, FAILED = "open", "failed"

CONNECT_S = 12.0
"""The time for ICE, DTLS and SCTP to connect. aioice alone would keep trying for a minute."""


def encode(**fields: str) -> bytes:
    body = json.dumps(fields).encode()
    return len(body).to_bytes(LENGTH_BYTES) + body


def decode(body: bytes) -> dict[str, str]:
    fields: dict[str, str] = json.loads(body)
    return fields
