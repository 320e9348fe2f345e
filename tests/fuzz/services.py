"""The header of a service's tunnel, and the request with which a replica's supervisor asks for a service."""

from __future__ import annotations

from contextlib import suppress

from mesh.errors import ProtocolError, UpgradeNeeded
from scheduler.runtimes.messages import RUNTIME, ContainerTunnel, TunnelRound, TunnelTo
from scheduler.services.shim_server import REQUEST_BYTES_MAX, _parse
from tests.tools.examples import example_of

HEADERS = (TunnelTo, TunnelRound, ContainerTunnel)
EXAMPLES = (b"1 find cache 6379", b"1 carry db 5432", *(RUNTIME.encode(example_of(cls, RUNTIME)) for cls in HEADERS))
WORDS = (b" ", b"-", b"\n", "²".encode(), b"9" * 30, b"\xc0", b"\x92", b"\xff")
PARSERS = {"scheduler/services/shim_server.py": "ShimServer _receive"}


def parse(raw: bytes) -> None:
    for operation in ("find", "knock", "carry", "visit"):
        with suppress(ProtocolError):
            _, app, port, _ = _parse(raw[:REQUEST_BYTES_MAX], operation)
            assert app and port >= 0
    for cls in HEADERS:
        with suppress(ProtocolError, UpgradeNeeded):
            header = RUNTIME.decode(raw, cls)
            assert isinstance(header, cls) and RUNTIME.decode(RUNTIME.encode(header), cls) == header
