"""Sends frames through a tunnel: a type byte, a length and a payload. An ERROR frame raises at the other end."""

from __future__ import annotations

import struct
from collections.abc import Callable

import trio

from mesh.errors import FreecloudError, ProtocolError
from mesh.link.methods import FAILURE, failure_of, rebuilt
from mesh.rpc.tunnel import Tunnel

FRAME = struct.Struct(">cI")
FRAME_BYTES_MAX = 256 * 1024
ERROR = b"X"


class Frames:
    """One end of a tunnel.

    Args:
        broken: Returns the error for a tunnel that has ended.
    """

    def __init__(self, tunnel: Tunnel, broken: Callable[[], FreecloudError]) -> None:
        self._tunnel = tunnel
        self._broken = broken

    async def send(self, kind: bytes, payload: bytes = b"") -> None:
        try:
            await self._tunnel.send_all(FRAME.pack(kind, len(payload)) + payload)
        except (FreecloudError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise self._broken() from error

    async def send_error(self, error: FreecloudError) -> None:
        await self.send(ERROR, failure_of(error)[len(FAILURE) :])

    async def receive(self) -> tuple[bytes, bytes]:
        """Return a frame's type and payload, or raise the other side's error."""
        kind, length = FRAME.unpack(await self._read(FRAME.size))
        if length > FRAME_BYTES_MAX:
            raise ProtocolError(f"a frame has {length} bytes, and the limit is {FRAME_BYTES_MAX}")
        payload = await self._read(length)
        if kind == ERROR:
            raise rebuilt(payload)
        return kind, payload

    async def close(self) -> None:
        with trio.CancelScope(shield=True):
            await self._tunnel.aclose()

    async def _read(self, count: int) -> bytes:
        received = bytearray()
        while len(received) < count:
            try:
                piece = await self._tunnel.receive_some(count - len(received))
            except (FreecloudError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
                raise self._broken() from error
            if not piece:
                raise self._broken()
            received += piece
        return bytes(received)
