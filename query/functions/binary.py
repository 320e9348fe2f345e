"""Functions on bytea (substrings, bits, encodings and hashes) and on UUIDs.

Source: PostgreSQL 15, `varlena.c`, `encode.c`, `cryptohashfuncs.c` and `uuid.c`.
"""

from __future__ import annotations

import hashlib
import re
from base64 import b64encode
from binascii import a2b_base64
from collections.abc import Callable

from query.context import interrupts
from query.errors import POSTGRES_HINT, SqlError
from query.functions.library import Library, Scalar
from query.values.texts import decoded, unhex

LIBRARY = Library()

LIBRARY.inline("CAST({0} || {1} AS BLOB)", "byteacat")


def _trimmed(sides: str) -> Callable[[bytes, bytes], bytes]:
    def call(value: bytes, unwanted: bytes) -> bytes:
        # An empty set would mean white space to Python.
        if not unwanted:
            return value
        return {"both": value.strip, "left": value.lstrip, "right": value.rstrip}[sides](unwanted)

    return call


LIBRARY.add("byteatrim", Scalar(_trimmed("both")))
LIBRARY.add("bytealtrim", Scalar(_trimmed("left")))
LIBRARY.add("byteartrim", Scalar(_trimmed("right")))


def _checked(place: int, count: int) -> int:
    if 0 <= place < count:
        return place
    raise SqlError("2202E", f"index {place} out of valid range, 0..{count - 1}")


@LIBRARY.scalar("byteaGetByte")
def get_byte(value: bytes, place: int) -> int:
    return value[_checked(place, len(value))]


@LIBRARY.scalar("byteaSetByte")
def set_byte(value: bytes, place: int, byte: int) -> bytes:
    _checked(place, len(value))
    return value[:place] + bytes([byte % 256]) + value[place + 1 :]


@LIBRARY.scalar("byteaGetBit")
def get_bit(value: bytes, place: int) -> int:
    _checked(place, 8 * len(value))
    return value[place // 8] >> place % 8 & 1


@LIBRARY.scalar("byteaSetBit")
def set_bit(value: bytes, place: int, bit: int) -> bytes:
    _checked(place, 8 * len(value))
    if bit not in (0, 1):
        raise SqlError("22023", "new bit must be 0 or 1")
    byte = value[place // 8] & ~(1 << place % 8) | bit << place % 8
    return set_byte(value, place // 8, byte)


LIBRARY.add("bytea_bit_count", Scalar(lambda value: int.from_bytes(value).bit_count()))

# Hashes.

LIBRARY.add("sha224_bytea", Scalar(lambda value: hashlib.sha224(value).digest()))
LIBRARY.add("sha256_bytea", Scalar(lambda value: hashlib.sha256(value).digest()))
LIBRARY.add("sha384_bytea", Scalar(lambda value: hashlib.sha384(value).digest()))
LIBRARY.add("sha512_bytea", Scalar(lambda value: hashlib.sha512(value).digest()))


@LIBRARY.scalar("md5_bytea")
def md5(value: bytes) -> str:
    return hashlib.md5(value, usedforsecurity=False).hexdigest()


@LIBRARY.scalar("md5_text")
def md5_of_text(text: str) -> str:
    return md5(text.encode())


# Encodings of bytes as text.

BASE64_LINE = 76
_BASE64 = re.compile(r"[A-Za-z0-9+/]*(={0,2})")


def _to_base64(value: bytes) -> str:
    text = b64encode(value).decode()
    return "\n".join(text[at : at + BASE64_LINE] for at in interrupts.checked(range(0, len(text), BASE64_LINE)))


def _from_base64(text: str) -> bytes:
    digits = re.sub(r"[ \t\n\r]", "", text)
    match = _BASE64.match(digits)
    assert match is not None
    if match.end() < len(digits):
        if digits[match.end()] == "=" or match[1]:
            raise SqlError("22023", 'unexpected "=" while decoding base64 sequence')
        raise SqlError("22023", f'invalid symbol "{digits[match.end()]}" found while decoding base64 sequence')
    if len(digits) % 4:
        hint = "Input data is missing padding, is truncated, or is otherwise corrupted."
        raise SqlError("22023", "invalid base64 end sequence", hint=hint)
    return a2b_base64(digits)


def _from_escaped(text: str) -> bytes:
    pieces = re.split(r"\\([0-3][0-7]{2}|\\)", text)
    if any("\\" in piece for piece in interrupts.checked(pieces[::2])):
        raise SqlError("22P02", "invalid input syntax for type bytea")
    found = bytearray()
    for place, piece in enumerate(interrupts.checked(pieces)):
        if place % 2 == 0:
            found += piece.encode()
        else:
            found.append(0x5C if piece == "\\" else int(piece, 8))
    return bytes(found)


def _escape(value: bytes) -> str:
    """Unlike the output of bytea this leaves all of ASCII but the character 0 as it is."""
    return "".join(
        "\\\\" if byte == 0x5C else f"\\{byte:03o}" if byte == 0 or byte >= 0x80 else chr(byte)
        for byte in interrupts.checked(value)
    )


ENCODINGS: dict[str, tuple[Callable[[bytes], str], Callable[[str], bytes]]] = {
    "hex": (bytes.hex, unhex),
    "base64": (_to_base64, _from_base64),
    "escape": (_escape, _from_escaped),
}


def _encoding(name: str) -> tuple[Callable[[bytes], str], Callable[[str], bytes]]:
    found = ENCODINGS.get(name.lower())
    if found is None:
        raise SqlError("22023", f'unrecognized encoding: "{name}"')
    return found


@LIBRARY.scalar("binary_encode")
def encode(value: bytes, encoding: str) -> str:
    return _encoding(encoding)[0](value)


@LIBRARY.scalar("binary_decode")
def decode(text: str, encoding: str) -> bytes:
    return _encoding(encoding)[1](text)


CHARACTER_SETS = {"utf8": "utf-8", "unicode": "utf-8", "latin1": "latin-1", "iso88591": "latin-1", "win1252": "cp1252"}
"""Names without signs, in lower case, as PostgreSQL compares them. Others are refused by name."""


def _character_set(name: str) -> str:
    found = CHARACTER_SETS.get(re.sub(r"[^a-z0-9]", "", name.lower()))
    if found is None:
        raise SqlError("0A000", f'conversion from and to encoding "{name}" is not supported', hint=POSTGRES_HINT)
    return found


@LIBRARY.scalar("pg_convert_to")
def convert_to(text: str, encoding: str) -> bytes:
    try:
        return text.encode(_character_set(encoding))
    except UnicodeEncodeError as error:
        shown = " ".join(f"0x{byte:02x}" for byte in text[error.start].encode())
        what = f'character with byte sequence {shown} in encoding "UTF8" has no equivalent in encoding "{encoding}"'
        raise SqlError("22P05", what) from None


@LIBRARY.scalar("pg_convert_from")
def convert_from(value: bytes, encoding: str) -> str:
    character_set = _character_set(encoding)
    return decoded(value if character_set == "utf-8" else value.decode(character_set).encode())
