"""Bulk connections: extra connections beside a peer's main link, each carrying one large RPC at a time.

A link splits large messages into small writes so that urgent frames can overtake them, which costs CPU. A bulk
connection carries nothing urgent, so it sends whole messages and leaves flow control to TCP. `mesh.link.bulk_pool`
manages these connections.

TLS only authenticates both ends and transfers two fresh keys, which the client generates. Each message is then
encrypted whole. TLS would take twice as long, because of the calls and copies for each 16 KiB record.

The handshake, inside TLS:

    client   length, 1 byte | its boot nonce, as in the link's hello | two keys
    server   one byte that accepts the connection

Each later message is a 4-byte length and AES-256-GCM ciphertext, using the sender's key and sequence number:

    client   remaining ms, 4 bytes | length of the method name, 1 byte | the name | the request
    server   the response or error (`mesh.link.methods`)
"""

from __future__ import annotations

import secrets
import struct

import trio

from mesh.errors import ProtocolError, UnreachableError
from mesh.link.bulk_work import pace_bulk_work, shared_buffer_pool
from mesh.link.mux_events import MESSAGE_BYTES_MAX
from mesh.link.unary import REMAINING_MS_MAX
from mesh.security import aes
from mesh.security.tls import ALPN_BULK, TlsStream
from mesh.transports.stream import BulkStream

LARGE_BYTES = 64 * 1024
"""Smaller messages are encrypted and decrypted immediately, without pacing or pooled buffers."""

_LENGTH = struct.Struct(">I")
_HEADER = struct.Struct(">iB")

CALL_BYTES_MAX = _HEADER.size + 255 + MESSAGE_BYTES_MAX
NONCE_BYTES_MAX = 64

KEY_BYTES = 32
TAG_BYTES = 16
_SPARE_BYTES = 16  # `update_into` needs one more block than it writes
ACCEPTED = b"\1"


class DecryptionError(trio.BrokenResourceError):
    """A received message failed authentication, so it was corrupted or tampered with."""


class BulkConnection:
    """An authenticated connection that carries whole encrypted messages. One task may send while another receives.

    Args:
        stream: The underlying byte stream.
        send_key: The key for outgoing messages. It must be unique to this direction of this connection.
        receive_key: The key for incoming messages.
    """

    def __init__(self, stream: BulkStream, send_key: bytes, receive_key: bytes) -> None:
        self._stream = stream
        self._send_cipher, self._send_key = aes.gcm(send_key), send_key
        self._receive_cipher = aes.gcm(receive_key)
        self._sent = self._received = 0
        self._buffers = shared_buffer_pool()

    async def send(self, header: bytes, *parts: bytes) -> None:
        """Encrypt and send the concatenation of `header` and `parts` as one message.

        Raises:
            BrokenResourceError, ClosedResourceError: The message was not fully sent, so the peer will not act on it.
        """
        size = len(header) + sum(map(len, parts))
        if size < LARGE_BYTES:
            await self._stream.send_all(self._encrypt(header, *parts))
            return
        await pace_bulk_work()
        buffer = self._buffers.acquire(_LENGTH.size + size + TAG_BYTES + _SPARE_BYTES)
        await self._stream.send_all(self._encrypt_into(buffer, size, header, *parts))
        self._buffers.release(buffer)

    def _encrypt(self, *parts: bytes) -> bytes:
        self._sent += 1
        message = b"".join(parts)
        length = _LENGTH.pack(len(message))
        return length + self._send_cipher.encrypt(_nonce(self._sent), message, length)

    def _encrypt_into(self, buffer: memoryview, size: int, *parts: bytes) -> memoryview:
        """Encrypt `parts` as one length-prefixed message into `buffer`, without concatenating them first.

        This pays off only for large messages, because setting up the cipher costs as much as encrypting 100 KiB.
        """
        self._sent += 1
        _LENGTH.pack_into(buffer, 0, size)
        cipher = aes.gcm_encryptor(self._send_key, _nonce(self._sent))
        cipher.authenticate_additional_data(buffer[: _LENGTH.size])
        end = _LENGTH.size
        for part in parts:
            end += cipher.update_into(part, buffer[end:])
        cipher.finalize()
        buffer[end : end + TAG_BYTES] = cipher.tag
        return buffer[: end + TAG_BYTES]

    async def next_length(self) -> int | None:
        """Wait for the next message and return its length, or None on EOF."""
        length = bytearray(_LENGTH.size)
        return int(_LENGTH.unpack(length)[0]) if await self._fill(memoryview(length)) else None

    async def message(self, length: int) -> memoryview | None:
        """Read and decrypt a message whose length the caller has checked. Return None if it is truncated.

        Raises:
            DecryptionError: The message failed authentication.
        """
        if length < LARGE_BYTES:
            ciphertext = memoryview(bytearray(length + TAG_BYTES))
            return self._decrypt(ciphertext, length) if await self._fill(ciphertext) else None
        ciphertext = self._buffers.acquire(length + TAG_BYTES)
        if not await self._fill(ciphertext):
            return None
        await pace_bulk_work()
        message = self._decrypt(ciphertext, length)
        self._buffers.release(ciphertext)
        return message

    def _decrypt(self, ciphertext: memoryview, length: int) -> memoryview:
        self._received += 1
        message = bytearray(length)
        try:
            self._receive_cipher.decrypt_into(_nonce(self._received), ciphertext, _LENGTH.pack(length), message)
        except aes.invalid_tag() as error:
            raise DecryptionError("cannot decrypt a message") from error
        return memoryview(message).toreadonly()

    async def _fill(self, buffer: memoryview) -> bool:
        filled = 0
        while filled < len(buffer):
            received = await self._stream.receive_into(buffer[filled:])
            if not received:
                return False
            filled += received
        return True

    async def aclose(self) -> None:
        await self._stream.aclose()


def _nonce(number: int) -> bytes:
    return number.to_bytes(12, "big")


async def start_bulk(tls: TlsStream, certificate: bytes, boot_nonce: bytes) -> BulkConnection:
    """Run the client's handshake on an extra connection to a peer for large RPCs. The caller sets the timeout.

    Args:
        tls: A TLS stream that has not done its handshake yet.
        certificate: The certificate that the peer presented on its link.
        boot_nonce: The random id of this node's current boot.

    Raises:
        UnreachableError: The peer did not accept the connection.
        RefusedError, ProtocolError: See `TlsStream.handshake`.
    """
    await tls.handshake()
    stream = tls.as_bulk_stream()
    if tls.protocol() != ALPN_BULK or tls.peer_certificate() != certificate or stream is None:
        raise UnreachableError("this connection does not support bulk transfers")
    own_key, peer_key = secrets.token_bytes(KEY_BYTES), secrets.token_bytes(KEY_BYTES)
    try:
        await tls.send_all(bytes((len(boot_nonce),)) + boot_nonce + own_key + peer_key)
        if await tls.receive_some(1) == ACCEPTED:
            return BulkConnection(stream, own_key, peer_key)
    except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
        raise UnreachableError("the peer refused the bulk connection", why=str(error)) from error
    raise UnreachableError("the peer refused the bulk connection")


async def read_handshake(tls: TlsStream) -> tuple[bytes, bytes, bytes]:
    """Read the client's handshake on a connection for large RPCs.

    Return the random id of the client node's current run, and the keys with which the client and the server encrypt.

    Raises:
        ProtocolError: The handshake is malformed.
        UnreachableError: The connection ended.
    """
    handshake = await _read_exactly(tls, 1)
    if not 0 < handshake[0] <= NONCE_BYTES_MAX:
        raise ProtocolError("invalid nonce on a bulk connection", why=f"got {handshake[0]} bytes")
    handshake = await _read_exactly(tls, handshake[0] + 2 * KEY_BYTES)
    return handshake[: -2 * KEY_BYTES], handshake[-2 * KEY_BYTES : -KEY_BYTES], handshake[-KEY_BYTES:]


async def _read_exactly(tls: TlsStream, count: int) -> bytes:
    received = b""
    try:
        while len(received) < count:
            data = await tls.receive_some(count - len(received))
            if not data:
                raise UnreachableError("the peer closed the bulk connection during the handshake")
            received += data
    except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
        raise UnreachableError("the bulk connection failed during the handshake", why=str(error)) from error
    return received


def call_header(method_name: bytes, remaining_ms: int) -> bytes:
    """Encode the header (timeout and method name) that precedes a request on a connection for large RPCs.

    Args:
        method_name: The name with its one-byte length prefix.
        remaining_ms: The time until the call's deadline, or -1 for none.
    """
    return _HEADER.pack(min(remaining_ms, REMAINING_MS_MAX), method_name[0]) + method_name[1:]


def read_call(message: memoryview) -> tuple[int, str, memoryview]:
    """Split a large RPC's request message into the milliseconds until its deadline, its method name and its body.

    Raises:
        ProtocolError: The message is malformed.
    """
    try:
        remaining_ms, length = _HEADER.unpack_from(message)
        end = _HEADER.size + length
        name = bytes(message[_HEADER.size : end]).decode()
    except (struct.error, UnicodeDecodeError) as error:
        raise ProtocolError("malformed request", why=str(error)) from error
    if len(message) < end:
        raise ProtocolError("malformed request", why="the method name is truncated")
    return remaining_ms, name, message[end:]
