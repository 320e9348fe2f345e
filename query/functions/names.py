"""Less common text functions (`unistr`, `parse_ident`), and the binary output functions of types.

Source: PostgreSQL 15, `varlena.c` (`unistr`), `misc.c` (`parse_ident`) and the `…send` functions of each type.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from query import types
from query.context import interrupts
from query.errors import SqlError
from query.functions.library import Library, Scalar
from query.types import Value
from query.values.array_form import listed
from query.values.codecs import codec_of
from query.values.texts import NAME_BYTES_MAX, clipped

LIBRARY = Library()


@LIBRARY.scalar("nameconcatoid")
def name_with_oid(name: str, oid: int) -> str:
    """A name and a number behind it, within the length of a name."""
    ending = f"_{oid}"
    kept = name.encode()[: NAME_BYTES_MAX - len(ending)].decode(errors="ignore")
    return kept + ending


@LIBRARY.scalar("name_get_element")
def byte_of_name(name: str, place: int) -> Value:
    """`typname[0]`: a name is an array of "char", filled up with zeros."""
    if not 0 <= place <= NAME_BYTES_MAX:
        return None
    return codec_of(types.CHAR).read_binary(name.encode()[place : place + 1] or b"\0", -1)


_ESCAPE = re.compile(r"\\(?:(\\)|([0-9A-Fa-f]{4})|u([0-9A-Fa-f]{4})|\+([0-9A-Fa-f]{6})|U([0-9A-Fa-f]{8})|())")


@LIBRARY.scalar("unistr")
def unistr(text: str) -> str:
    r"""A text in which \XXXX, \+XXXXXX, \uXXXX and \UXXXXXXXX are the characters of these numbers."""
    found = []
    end = 0
    high = 0  # the first half of a character that takes two
    for match in interrupts.checked(_ESCAPE.finditer(text)):
        between = text[end : match.start()]
        end = match.end()
        digits = match[2] or match[3] or match[4] or match[5]
        if high and (between or not digits):
            raise SqlError("42601", "invalid Unicode surrogate pair")
        found.append(between)
        if match[1]:
            found.append("\\")
            continue
        if digits is None:
            hint = r"Unicode escapes must be \XXXX, \+XXXXXX, \uXXXX, or \UXXXXXXXX."
            raise SqlError("42601", "invalid Unicode escape", hint=hint)
        number = int(digits, 16)
        if high != 0:
            if not 0xDC00 <= number < 0xE000:
                raise SqlError("42601", "invalid Unicode surrogate pair")
            number, high = 0x10000 + (high - 0xD800 << 10) + number - 0xDC00, 0
        elif 0xD800 <= number < 0xDC00:
            high = number
            continue
        if not 0 < number <= 0x10FFFF:
            raise SqlError("22023", f"invalid Unicode code point: {number:04X}")
        if 0xDC00 <= number < 0xE000:
            raise SqlError("42601", "invalid Unicode surrogate pair")
        found.append(chr(number))
    if high:
        raise SqlError("42601", "invalid Unicode surrogate pair")
    return "".join(found) + text[end:]


_PART = re.compile(r'[ \t\n\r\f\v]*(?:"((?:[^"]|"")*)"|([^\W\d][\w$]*))[ \t\n\r\f\v]*')


def _folded(name: str) -> str:
    """In lower case as far as it is ASCII: so a name is folded that isn't quoted."""
    return name.encode().lower().decode()


@LIBRARY.scalar("parse_ident")
def parse_ident(name: str, is_strict: int = 1) -> bytes:
    """The parts of a qualified name, as they are meant: in lower case where they are not quoted."""
    parts = []
    at = 0
    while True:
        interrupts.check()
        match = _PART.match(name, at)
        if match is None or match[1] == "":
            what = "Quoted identifier must not be empty." if match else ""
            raise SqlError("22023", f'string is not a valid identifier: "{name}"', detail=what)
        quoted, plain = match.groups()
        parts.append(clipped(_folded(plain)) if quoted is None else quoted.replace('""', '"'))
        at = match.end()
        if name[at : at + 1] != ".":
            break
        at += 1
    if at < len(name) and is_strict:
        raise SqlError("22023", f'string is not a valid identifier: "{name}"')
    return listed(parts)


def _sender(type_: int) -> Callable[[Value], bytes]:
    return lambda value: codec_of(type_).write_binary(value, -1)


_SENT = {
    "int2send": types.INT2,
    "int4send": types.INT4,
    "int8send": types.INT8,
    "oidsend": types.OID,
    "boolsend": types.BOOL,
    "float4send": types.FLOAT4,
    "float8send": types.FLOAT8,
    "numeric_send": types.NUMERIC,
    "textsend": types.TEXT,
    "varcharsend": types.VARCHAR,
    "namesend": types.NAME,
    "byteasend": types.BYTEA,
    "uuid_send": types.UUID,
}
for _name, _type in _SENT.items():
    LIBRARY.add(_name, Scalar(_sender(_type)))
