"""Convert between Python JSON values and normalized jsonb text, with sorted unique keys and exact numbers.

Object keys are sorted by length and then by bytes, as in PostgreSQL. `dict` preserves that order.
"""

from __future__ import annotations

import json
import re
from decimal import Decimal
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any, NoReturn

from query.context import interrupts
from query.errors import SqlError
from query.values.numerics import parsed as parsed_number
from query.values.numerics import printed

type Json = dict[str, Json] | list[Json] | str | int | Decimal | bool | None


def invalid(detail: str = "") -> SqlError:
    return SqlError("22P02", "invalid input syntax for type json", detail=detail)


def _constant(word: str) -> NoReturn:
    """NaN and Infinity, which Python would take."""
    raise invalid(f'Token "{word.lstrip("-")}" is invalid.')


def _in_order(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """The last of several members with the same key counts."""
    interrupts.check()
    members = dict(pairs)
    if len(members) < 2:
        return members
    keys = sorted([(len(encoded := name.encode()), encoded, name) for name in interrupts.checked(members)])
    return {name: members[name] for _, _, name in interrupts.checked(keys)}


def _decimal(text: str) -> Decimal:
    interrupts.check()
    return parsed_number(text)


def _reader(**kinds: Any) -> json.JSONDecoder:
    return json.JSONDecoder(parse_float=_decimal, parse_constant=_constant, **kinds)


_STORED = _reader()
_WRITTEN = _reader(object_pairs_hook=_in_order)
_PLAIN = json.JSONEncoder(ensure_ascii=False, separators=(", ", ": "))

_ZERO = re.compile(r"(?<!\\)(?:\\\\)*\\u0000")


def decode(reader: json.JSONDecoder, text: str) -> Any:
    """What a text says; 22P02 for one that is no JSON."""
    try:
        return reader.decode(text)
    except json.JSONDecodeError as error:
        raise invalid(_reason(text, error)) from None
    except RecursionError:
        hint = "Arrays or objects are nested too deeply."
        raise SqlError("54001", "stack depth limit exceeded", hint=hint) from None
    except ValueError:  # an integer with more digits than Python reads
        raise SqlError("22003", "value overflows numeric format") from None


def _reason(text: str, error: json.JSONDecodeError) -> str:
    """PostgreSQL's words for where it went wrong."""
    rest = text[error.pos :].lstrip(" \t\n\r")
    if error.msg.startswith("Illegal trailing comma"):  # Python points at the comma, PostgreSQL at the bracket
        bracket = rest[1:].lstrip(" \t\n\r")[:1]
        expected = _EXPECTED["Expecting value" if bracket == "]" else "Expecting property"]
        return f'Expected {expected}, but found "{bracket}".'
    if not rest:
        return "The input string ended unexpectedly."
    match = re.match(r"[\w.+-]+|.", rest, re.DOTALL)
    token = match[0] if match else rest
    if error.msg.startswith("Unterminated"):
        return f'Token "{rest}" is invalid.'
    if error.msg.startswith("Invalid control"):
        return f"Character with value 0x{ord(rest[0]):02x} must be escaped."
    if error.msg.startswith("Invalid \\u"):
        return '"\\u" must be followed by four hexadecimal digits.'
    if error.msg.startswith("Invalid \\"):
        return f'Escape sequence "{rest[:2]}" is invalid.'
    if token not in _TOKENS and not token[0].isdigit() and token[0] != '"':
        return f'Token "{token}" is invalid.'
    expected = next(words for start, words in _EXPECTED.items() if error.msg.startswith(start))
    return f'Expected {expected}, but found "{token}".'


_TOKENS = {"{", "}", "[", "]", ",", ":", "true", "false", "null"}
_EXPECTED = {
    "Expecting value": "JSON value",
    "Extra data": "end of input",
    "Expecting ':'": '":"',
    "Expecting ','": '"," or a closing bracket',
    "Expecting property": 'string or "}"',
    "": "something else",
}
"""What was missing, by how Python's message begins."""


def read(text: str) -> Json:
    """Of what somebody has written, as jsonb takes it."""
    value: Json = decode(_WRITTEN, text)
    if "\\u" in text:
        if _ZERO.search(text):
            raise SqlError(
                "22P05", "unsupported Unicode escape sequence", detail="\\u0000 cannot be converted to text."
            )
        try:
            write(value).encode()
        except UnicodeEncodeError:
            raise invalid("Unicode low surrogate must follow a high surrogate.") from None
    return value


def parsed(stored: str) -> Json:
    """Of a stored jsonb. It must not be changed: it may be given out again."""
    # Statements ask for several members of the same document, one after the other.
    return _remembered(stored) if len(stored) < 10_000 else decode(_STORED, stored)


@lru_cache(maxsize=16)
def _remembered(stored: str) -> Json:
    value: Json = decode(_STORED, stored)
    return value


def write(value: Json) -> str:
    """The stored form."""
    if not isinstance(value, dict | list):
        return scalar(value)
    try:
        return _PLAIN.encode(value)
    except TypeError:  # there is a Decimal in it, which the quick way does not know
        return "".join(_pieces(value))


def _pieces(value: Json) -> list[str]:
    if isinstance(value, dict):
        pieces = ["{"]
        for name, member in interrupts.checked(value.items()):
            pieces += (encode_basestring(name), ": ", *_pieces(member), ", ")
        return [*pieces[: -1 if value else None], "}"]
    if isinstance(value, list):
        pieces = ["["]
        for element in interrupts.checked(value):
            pieces += (*_pieces(element), ", ")
        return [*pieces[: -1 if value else None], "]"]
    return [scalar(value)]


def scalar(value: str | int | Decimal | bool | None) -> str:
    if isinstance(value, str):
        return encode_basestring(value)
    if isinstance(value, Decimal):
        return printed(value)
    return (
        {None: "null", True: "true", False: "false"}[value] if value is None or isinstance(value, bool) else str(value)
    )


def ordered(members: dict[str, Json]) -> dict[str, Json]:
    """An object whose keys are in the order of the stored form."""
    return _in_order(list(members.items()))


def decode_string(quoted: str) -> str:
    """What a string of a json text says. Its escapes are looked at now for the first time."""
    if "\\" not in quoted:
        return quoted[1:-1]
    return str(read(quoted))


def value_end(text: str, start: int) -> int:
    """Where the value ends that begins there, in a text that is known to be JSON."""
    return _SPANS.raw_decode(text, start)[1]


_SPANS = json.JSONDecoder(parse_int=len)
