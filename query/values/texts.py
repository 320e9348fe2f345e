"""Text and binary formats of strings, bytea and UUIDs.

Source: PostgreSQL 15, `varlena.c`, `varchar.c`, `uuid.c` and `char.c`, for accepted input and error messages.
"""

from __future__ import annotations

import re
from contextlib import suppress

from query import types
from query.context import interrupts
from query.context.settings import Settings
from query.errors import SqlError, unsupported
from query.types import Value
from query.values.codecs import Codec

NAME_BYTES_MAX = 63
"""Longer names are cut, as in PostgreSQL, where a name has 64 bytes with its end."""

TYPMOD_OFFSET = 4
"""`varchar(5)` has the modifier 9: PostgreSQL counts the header of a stored text."""


def decoded(payload: bytes) -> str:
    """Text out of UTF-8; raises 22021 for what is none, and for the character 0."""
    try:
        text = payload.decode()
    except UnicodeDecodeError as error:
        zero = payload.find(0, 0, error.start)
        raise _bad_encoding(payload, error.start if zero < 0 else zero) from None
    if "\0" in text:
        raise _bad_encoding(payload, payload.index(0))
    return text


def _bad_encoding(payload: bytes, at: int) -> SqlError:
    first = payload[at]
    length = 2 if first & 0xE0 == 0xC0 else 3 if first & 0xF0 == 0xE0 else 4 if first & 0xF8 == 0xF0 else 1
    shown = " ".join(f"0x{byte:02x}" for byte in payload[at : at + length])
    return SqlError("22021", f'invalid byte sequence for encoding "UTF8": {shown}')


def limited(text: str, typmod: int, kind: str) -> str:
    """Text that fits into `varchar(n)` or `char(n)`; blanks too many are cut, anything else raises 22001."""
    length_max = typmod - TYPMOD_OFFSET
    if typmod < 0 or len(text) <= length_max:
        return text
    if text[length_max:].strip(" "):
        raise SqlError("22001", f"value too long for type {kind}({length_max})")
    return text[:length_max]


def clipped(text: str) -> str:
    """A name, cut to the bytes that one may have, between characters."""
    payload = text.encode()
    return text if len(payload) <= NAME_BYTES_MAX else payload[:NAME_BYTES_MAX].decode(errors="ignore")


def single(text: str) -> str:
    """The type `"char"`: the first byte of a text."""
    if text and not text[0].isascii():
        raise unsupported('a non-ASCII character in type "char"')
    return text[:1]


def _text(value: Value, _typmod: int = -1, _settings: object = None) -> str:
    assert isinstance(value, str)
    return value


def _encoded(value: Value, _typmod: int) -> bytes:
    assert isinstance(value, str)
    return value.encode()


def _read_char(text: str, typmod: int, _settings: object = None) -> str:
    return text if typmod < 0 else limited(text, typmod, "character").rstrip(" ")


def _padded(value: Value, typmod: int, _settings: object = None) -> str:
    assert isinstance(value, str)
    return value.ljust(typmod - TYPMOD_OFFSET) if typmod > TYPMOD_OFFSET else value


_HEX_PAIRS = re.compile(r"(?:[ \t\n\r]|[0-9A-Fa-f]{2})*+")
"""Possessive, or each byte takes a hundred."""

_ESCAPES = re.compile(r"[^\\]+|\\\\|\\[0-3][0-7]{2}")


def read_bytea(text: str, _typmod: int = -1, _settings: object = None) -> bytes:
    """Bytes, in hexadecimal behind `\\x`, or with what is not printed as `\\ooo`."""
    if text.startswith("\\x"):
        return unhex(text[2:])
    if "\\" not in text:
        return text.encode()
    found = bytearray()
    at = 0
    while at < len(text):
        interrupts.check()
        match = _ESCAPES.match(text, at)
        if match is None:
            raise SqlError("22P02", "invalid input syntax for type bytea")
        piece = match[0]
        at = match.end()
        if piece[0] != "\\":
            found += piece.encode()
        else:
            found.append(0x5C if piece == "\\\\" else int(piece[1:], 8))
    return bytes(found)


def unhex(digits: str) -> bytes:
    """What hexadecimal digits say; white space may stand between the bytes."""
    if "\v" not in digits and "\f" not in digits:  # which Python passes over, too
        with suppress(ValueError):
            return bytes.fromhex(digits)
    match = _HEX_PAIRS.match(digits)
    assert match is not None
    wrong = next((digit for digit in digits[match.end() :][:2] if digit not in "0123456789abcdefABCDEF"), None)
    if wrong is None:
        raise SqlError("22023", "invalid hexadecimal data: odd number of digits")
    raise SqlError("22023", f'invalid hexadecimal digit: "{wrong}"')


def write_bytea(value: Value, _typmod: int, settings: Settings) -> str:
    assert isinstance(value, bytes)
    if settings.bytea_output == "hex":
        return "\\x" + value.hex()
    return escaped(value)


def escaped(value: bytes) -> str:
    """The older form: printable ASCII as it is, a backslash twice, all else as three octal digits."""
    return "".join(
        "\\\\" if byte == 0x5C else chr(byte) if 0x20 <= byte < 0x7F else f"\\{byte:03o}"
        for byte in interrupts.checked(value)
    )


_UUID = re.compile(r"(\{)?((?:[0-9a-fA-F]{4}-?){7}[0-9a-fA-F]{4})(?(1)\})")


def read_uuid(text: str, _typmod: int = -1, _settings: object = None) -> bytes:
    """A UUID; hyphens may stand behind each four digits, and braces around."""
    match = _UUID.fullmatch(text)
    if match is None:
        raise SqlError("22P02", f'invalid input syntax for type uuid: "{text}"')
    return bytes.fromhex(match[2].replace("-", ""))


def write_uuid(value: Value, _typmod: int = -1, _settings: object = None) -> str:
    assert isinstance(value, bytes)
    digits = value.hex()
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"


def _sixteen(payload: bytes, _typmod: int) -> bytes:
    if len(payload) != 16:
        raise SqlError("08P01", "insufficient data left in message")
    return payload


def _bytes(value: Value, _typmod: int) -> bytes:
    assert isinstance(value, bytes)
    return value


TEXT = Codec(_text, _text, lambda payload, _: decoded(payload), _encoded)

CODECS = {
    types.TEXT: TEXT,
    types.UNKNOWN: TEXT,
    types.CITEXT: TEXT,
    types.VARCHAR: Codec(
        lambda text, typmod, _: limited(text, typmod, "character varying"),
        _text,
        lambda payload, typmod: limited(decoded(payload), typmod, "character varying"),
        _encoded,
    ),
    types.BPCHAR: Codec(
        _read_char,
        _padded,
        lambda payload, typmod: _read_char(decoded(payload), typmod),
        lambda value, typmod: _padded(value, typmod).encode(),
    ),
    types.NAME: Codec(lambda text, *_: clipped(text), _text, lambda payload, _: clipped(decoded(payload)), _encoded),
    types.CHAR: Codec(lambda text, *_: single(text), _text, lambda payload, _: single(decoded(payload)), _encoded),
    types.BYTEA: Codec(read_bytea, write_bytea, lambda payload, _: payload, _bytes),
    types.UUID: Codec(read_uuid, write_uuid, _sixteen, _bytes),
    types.VOID: Codec(lambda *_: "", lambda *_: "", lambda *_: "", lambda *_: b""),
}
