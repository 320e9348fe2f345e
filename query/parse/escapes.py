r"""Decode escape sequences in string literals, such as `E'\x61'` and `U&'\0061'`.

Source: PostgreSQL 15, section 4.1.2; `scan.l` and `parser.c` (str_udeescape).
"""

from __future__ import annotations

import re

from query.context import interrupts
from query.errors import SqlError

_ESCAPE = re.compile(
    rb"\\(?:([0-7]{1,3})|x([0-9a-fA-F]{1,2})|((?:u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})(?:\\u[dD][c-fC-F][0-9a-fA-F]{2})?)|(.))|''",
    re.DOTALL,
)
_PLAIN = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t"}
_UESCAPE = re.compile(r"[ \t\n\r\f]*+uescape[ \t\n\r\f]*+'((?:[^']|'')*+)'", re.IGNORECASE)


def with_escapes(raw: str) -> str:
    """What stands in a string `E'…'`. Numbers of up to three digits are bytes, which together have to be UTF-8.

    Raises:
        SqlError: 22021, 22025, 42601.
    """
    if "\\" not in raw:
        return raw.replace("''", "'")
    found = _ESCAPE.sub(_escaped, raw.encode())
    try:
        text = found.decode()
    except UnicodeDecodeError as error:
        raise _no_text(found[error.start : error.end]) from error
    if "\0" in text:
        raise _no_text(b"\0")
    return text


def _escaped(found: re.Match[bytes]) -> bytes:
    interrupts.check()
    octal, byte, letters, plain = found.groups()
    if octal or byte:
        return bytes([int(octal, 8) & 0xFF if octal else int(byte, 16)])
    if letters:
        return _joined([int(each[1:], 16) for each in letters.split(b"\\")]).encode()
    if plain in (b"u", b"U"):
        hint = "Unicode escapes must be \\uXXXX or \\UXXXXXXXX."
        raise SqlError("22025", "invalid Unicode escape", hint=hint)
    return b"'" if plain is None else _PLAIN.get(plain, plain)


def with_letters(raw: str, text: str, end: int) -> tuple[str, int]:
    """What stands in `U&'…'` or `U&"…"`, and where that ends: UESCAPE may follow, with a sign instead of the backslash.

    Args:
        raw: Between the quotes.
        text: The whole statement.
        end: Behind the closing quote.

    Raises:
        SqlError: 42601.
    """
    escape = "\\"
    if (said := _UESCAPE.match(text, end)) is not None:
        escape, end = said[1], said.end()
        if len(escape) != 1 or escape in "+'\" \t\n\r\f" or escape in "0123456789abcdefABCDEF":
            at = said.start(1) - 1
            raise SqlError("42601", f"invalid Unicode escape character at or near \"'{escape}'\"", position=at + 1)
    sign = re.escape(escape)
    one = rf"{sign}(?:\+[0-9a-fA-F]{{6}}|[0-9a-fA-F]{{4}})"

    def letters(found: re.Match[str]) -> str:
        interrupts.check()
        if found[0] == 2 * escape:
            return escape
        if found[0] == escape:
            raise SqlError("42601", "invalid Unicode escape", hint="Unicode escapes must be \\XXXX or \\+XXXXXX.")
        return _joined([int(each, 16) for each in found[0].split(escape)[1:]])

    return re.sub(f"{sign}{sign}|(?:{one})+|{sign}", letters, raw), end


def _joined(numbers: list[int]) -> str:
    """The letters of these numbers; those beyond the first 65,536 may be written as two surrogates."""
    if any(not 0 < number < 0x110000 for number in numbers):
        raise SqlError("42601", "invalid Unicode escape value")
    pairs = "".join(map(chr, numbers)).encode("utf-16-le", "surrogatepass")
    try:
        return pairs.decode("utf-16-le")
    except UnicodeDecodeError as error:
        raise SqlError("42601", "invalid Unicode surrogate pair") from error


def _no_text(wrong: bytes) -> SqlError:
    shown = " ".join(f"0x{each:02x}" for each in wrong)
    return SqlError("22021", f'invalid byte sequence for encoding "UTF8": {shown}')
