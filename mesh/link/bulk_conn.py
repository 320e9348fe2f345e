"""A line: a connection for large messages alone, one call at a time, beside the link to the same peer
(`mesh.link.bulk_pool`).

What is urgent never waits behind bulk, so a link cuts bulk small and gives the kernel little of it at a time, and each
time costs. Where nothing urgent passes, a message is sent and read as a whole, and TCP alone holds the sender back.

By TLS both ends know each other, and both get the keys of this line, which its caller has drawn. Then each message is
sealed as a whole: TLS would make records of 16 KiB, with calls and copies for each, and takes twice as long.

    the caller    the nonce of its start, as in the hello of its link, behind its length | two keys           in TLS
    the other     one byte: the line is served                                                                 in TLS

    length, 4 bytes | message, sealed by AES-256-GCM under its sender's key and its number                  both ways

    the caller    remaining ms, 4 bytes | length of the method's name, 1 byte | the name | the request
    the other     the answer, or why there is none (`mesh.link.methods`); and so on
"""

from __future__ import annotations

import secrets
import struct

import trio
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from mesh.errors import ProtocolError, UnreachableError
from mesh.link.bulk_work import bulk_turn, shared_rooms
from mesh.link.mux_events import MESSAGE_BYTES_MAX
from mesh.link.unary import REMAINING_MS_MAX
from mesh.loop.allocator import unfilled
from mesh.security.tls import ALPN_BULK, TlsStream
from mesh.transports.stream import BulkStream

LARGE_BYTES = 64 * 1024
"""What is smaller is sealed and opened in no time."""

_LENGTH = struct.Struct(">I")
_HEAD = struct.Struct(">iB")

CALL_BYTES_MAX = _HEAD.size + 255 + MESSAGE_BYTES_MAX
NONCE_BYTES_MAX = 64

KEY_BYTES = 32
TAG_BYTES = 16
_SPARE_BYTES = 16  # a cipher wants room for a block more than it fills
SERVED = b"\1"


class AlteredError(trio.BrokenResourceError):
    """What came is not what the peer has sent."""


class BulkLine:
    """Whole messages over a connection whose ends know each other; one task may send while another receives.

    Args:
        stream: What it goes by.
        sealing: The key for what this end sends; nobody else ever seals under it, and no other line has it.
        opening: The other end's.
    """

    def __init__(self, stream: BulkStream, sealing: bytes, opening: bytes) -> None:
        self._stream = stream
        self._sealing, self._sealing_key = AESGCM(sealing), algorithms.AES(sealing)
        self._opening = AESGCM(opening)
        self._sent = self._received = 0
        self._rooms = shared_rooms()

    async def send(self, head: bytes, *parts: bytes) -> None:
        """One message, told in parts.

        Raises:
            BrokenResourceError, ClosedResourceError: It has not left as a whole, so the peer will not act on it.
        """
        size = len(head) + sum(map(len, parts))
        if size < LARGE_BYTES:
            await self._stream.send_all(self._sealed(head, *parts))
            return
        await bulk_turn()
        room = self._rooms.take(_LENGTH.size + size + TAG_BYTES + _SPARE_BYTES)
        await self._stream.send_all(self._sealed_into(room, size, head, *parts))
        self._rooms.give_back(room)

    def _sealed(self, *parts: bytes) -> bytes:
        self._sent += 1
        message = b"".join(parts)
        length = _LENGTH.pack(len(message))
        return length + self._sealing.encrypt(_nonce(self._sent), message, length)

    def _sealed_into(self, room: memoryview, size: int, *parts: bytes) -> memoryview:
        """The same without a copy of the parts; to begin with it takes as long as to seal 100 KiB."""
        self._sent += 1
        _LENGTH.pack_into(room, 0, size)
        cipher = Cipher(self._sealing_key, modes.GCM(_nonce(self._sent))).encryptor()
        cipher.authenticate_additional_data(room[: _LENGTH.size])
        end = _LENGTH.size
        for part in parts:
            end += cipher.update_into(part, room[end:])
        cipher.finalize()
        room[end : end + TAG_BYTES] = cipher.tag
        return room[: end + TAG_BYTES]

    async def next_length(self) -> int | None:
        """Wait for a message, and learn how long it is; None when there comes none."""
        length = bytearray(_LENGTH.size)
        return int(_LENGTH.unpack(length)[0]) if await self._fill(memoryview(length)) else None

    async def message(self, length: int) -> memoryview | None:
        """The message behind its length, which the caller has found bearable; None when it was cut off.

        Raises:
            AlteredError: The peer has not sent these bytes.
        """
        if length < LARGE_BYTES:
            sealed = memoryview(bytearray(length + TAG_BYTES))
            return self._opened(sealed, length) if await self._fill(sealed) else None
        sealed = self._rooms.take(length + TAG_BYTES)
        if not await self._fill(sealed):
            return None
        await bulk_turn()
        message = self._opened(sealed, length)
        self._rooms.give_back(sealed)
        return message

    def _opened(self, sealed: memoryview, length: int) -> memoryview:
        self._received += 1
        message = unfilled(length)
        try:
            self._opening.decrypt_into(_nonce(self._received), sealed, _LENGTH.pack(length), message)
        except InvalidTag as error:
            raise AlteredError("cannot decrypt a message") from error
        return memoryview(message).toreadonly()

    async def _fill(self, room: memoryview) -> bool:
        have = 0
        while have < len(room):
            received = await self._stream.receive_into(room[have:])
            if not received:
                return False
            have += received
        return True

    async def aclose(self) -> None:
        await self._stream.aclose()


def _nonce(number: int) -> bytes:
    return number.to_bytes(12, "big")


async def begin_line(tls: TlsStream, certificate: bytes, boot_nonce: bytes) -> BulkLine:
    """The caller's half of the opening; its cancel scope is the limit.

    Args:
        tls: Before its handshake.
        certificate: The peer's, as on the link.
        boot_nonce: Of this start.

    Raises:
        UnreachableError: The peer serves no line to this node: it may be of an older version.
        RefusedError, ProtocolError: As `TlsStream.handshake`.
    """
    await tls.handshake()
    stream = tls.carry_bulk()
    if tls.protocol() != ALPN_BULK or tls.peer_certificate() != certificate or stream is None:
        raise UnreachableError("this connection does not support bulk transfers")
    mine, theirs = secrets.token_bytes(KEY_BYTES), secrets.token_bytes(KEY_BYTES)
    try:
        await tls.send_all(bytes((len(boot_nonce),)) + boot_nonce + mine + theirs)
        if await tls.receive_some(1) == SERVED:
            return BulkLine(stream, mine, theirs)
    except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
        raise UnreachableError("the peer refused the bulk connection", why=str(error)) from error
    raise UnreachableError("the peer refused the bulk connection")


async def read_opening(tls: TlsStream) -> tuple[bytes, bytes, bytes]:
    """What the caller's half begins with: the nonce of its start, its key, and the one for who answers.

    Raises:
        ProtocolError: It is not that.
        UnreachableError: The connection ended.
    """
    opening = await _exactly(tls, 1)
    if not 0 < opening[0] <= NONCE_BYTES_MAX:
        raise ProtocolError("invalid nonce on a bulk connection", why=f"got {opening[0]} bytes")
    opening = await _exactly(tls, opening[0] + 2 * KEY_BYTES)
    return opening[: -2 * KEY_BYTES], opening[-2 * KEY_BYTES : -KEY_BYTES], opening[-KEY_BYTES:]


async def _exactly(tls: TlsStream, count: int) -> bytes:
    found = b""
    try:
        while len(found) < count:
            piece = await tls.receive_some(count - len(found))
            if not piece:
                raise UnreachableError("the peer closed the bulk connection during the handshake")
            found += piece
    except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
        raise UnreachableError("the bulk connection failed during the handshake", why=str(error)) from error
    return found


def call_head(method_name: bytes, remaining_ms: int) -> bytes:
    """What stands before a request.

    Args:
        method_name: Behind its length, in one byte.
        remaining_ms: As it travels (`mesh.link.methods`).
    """
    return _HEAD.pack(min(remaining_ms, REMAINING_MS_MAX), method_name[0]) + method_name[1:]


def read_call(message: memoryview) -> tuple[int, str, memoryview]:
    """Remaining milliseconds, the method's name, the request.

    Raises:
        ProtocolError: It is no call.
    """
    try:
        remaining_ms, length = _HEAD.unpack_from(message)
        end = _HEAD.size + length
        name = bytes(message[_HEAD.size : end]).decode()
    except (struct.error, UnicodeDecodeError) as error:
        raise ProtocolError("malformed request", why=str(error)) from error
    if len(message) < end:
        raise ProtocolError("malformed request", why="the method name is truncated")
    return remaining_ms, name, message[end:]
