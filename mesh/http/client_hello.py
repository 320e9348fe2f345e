"""A reader for the first message of a TLS handshake, so that a server can choose its certificate. It does no I/O.

The `ssl` module reports only the server name to its callback. This reader validates nothing: OpenSSL gets the same
bytes afterwards and refuses a malformed message.

Source: RFC 8446 sections 4.1.2, 4.2.3 and 5.1; RFC 6066 section 3; RFC 7301.
"""

from __future__ import annotations

from mesh.dataclass import dataclass

HELLO_BYTES_MAX = 32 * 1024
"""The largest TLS ClientHello that is parsed. Browsers send about 2 KiB."""

HANDSHAKE_RECORD = 22
RECORD_HEADER_BYTES = 5
MESSAGE_HEADER_BYTES = 4
VERSION_AND_RANDOM_BYTES = 34

SERVER_NAME, SIGNATURE_ALGORITHMS, ALPN = 0, 13, 16
ED25519 = b"\x08\x07"


@dataclass(frozen=True, slots=True)
class ClientHello:
    """The ClientHello features that decide the certificate. All are false for a malformed or oversized message."""

    has_server_name: bool = False
    has_alpn: bool = False
    accepts_ed25519: bool = False


class HelloReader:
    """Collects a ClientHello, which may arrive in several reads and several records."""

    def __init__(self) -> None:
        self.received = bytearray()
        self._next_record = 0
        self._message = bytearray()

    def feed(self, data: bytes) -> ClientHello | None:
        """Add bytes from the client. Return None while more are needed."""
        self.received += data
        while header := self.received[self._next_record : self._next_record + RECORD_HEADER_BYTES]:
            if header[0] != HANDSHAKE_RECORD:
                return ClientHello()
            start = self._next_record + RECORD_HEADER_BYTES
            end = start + int.from_bytes(header[3:])
            if end > len(self.received):
                break
            self._message += self.received[start:end]
            self._next_record = end
            size = MESSAGE_HEADER_BYTES + int.from_bytes(self._message[1:MESSAGE_HEADER_BYTES])
            if len(self._message) >= size:
                return _parse(bytes(self._message[MESSAGE_HEADER_BYTES:size]))
        return ClientHello() if len(self.received) >= HELLO_BYTES_MAX else None


def _parse(body: bytes) -> ClientHello:
    extensions = {}
    try:
        position = VERSION_AND_RANDOM_BYTES
        for length_bytes in (1, 2, 1):  # the session id, the cipher suites and the compression methods
            _, position = _vector(body, position, length_bytes)
        block, position = _vector(body, position, 2)[0], 0
        while position < len(block):
            kind = int.from_bytes(block[position : position + 2])
            extensions[kind], position = _vector(block, position + 2, 2)
    except ValueError:
        return ClientHello()
    schemes = extensions.get(SIGNATURE_ALGORITHMS, b"")
    accepts_ed25519 = any(schemes[at : at + 2] == ED25519 for at in range(2, len(schemes), 2))
    return ClientHello(SERVER_NAME in extensions, ALPN in extensions, accepts_ed25519)


def _vector(data: bytes, position: int, length_bytes: int) -> tuple[bytes, int]:
    """Return the content of a length-prefixed field and the position after it."""
    start = position + length_bytes
    end = start + int.from_bytes(data[position:start])
    if end > len(data):
        raise ValueError("the field is truncated")
    return data[start:end], end
