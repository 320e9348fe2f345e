"""Text and binary formats of arrays, such as {1,2,NULL}, including multiple dimensions and explicit bounds.

Source: PostgreSQL 15, section 8.15.6, and `arrayfuncs.c` for the binary form.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from struct import Struct, error
from typing import NoReturn

from query.context import interrupts
from query.context.settings import Settings
from query.errors import SqlError
from query.types import ELEMENT_OF, Value
from query.values.array_form import DIMENSIONS_MAX, Dimensions, checked_size, pack, unpack
from query.values.codecs import Codec, codec_of

_SPACES = " \t\n\r\f\v"
_BOUNDS = re.compile(r"[ \t\n\r\f\v]*\[([-+]?\d*)(?::([-+]?\d*))?\]", re.ASCII)
_UNQUOTED = re.compile(r'(?:[^"\\{},]++|\\.)+', re.DOTALL)
_LETTERS = re.compile(r"\\.|[^\\]", re.DOTALL)
_SIMPLE = re.compile(r'\{([^"\\{}]+)\}')
_QUOTED = re.compile(r'"((?:[^"\\]++|\\.)*)"', re.DOTALL)
_NEEDS_QUOTES = re.compile(r'["\\{}, \t\n\r\f\v]')


class _Reader:
    """Parses the structure of an array literal. The element type's codec parses the elements."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.at = 0
        self.start = 0  # of the braces: what is wrong there is told without what stands before them
        self.elements: list[str | None] = []
        self.lengths: list[int] = []

    def malformed(self, detail: str) -> NoReturn:
        raise SqlError("22P02", f'malformed array literal: "{self.text[self.start :]}"', detail=detail)

    def peek(self) -> str:
        while self.at < len(self.text) and self.text[self.at] in _SPACES:
            interrupts.check()
            self.at += 1
        if self.at == len(self.text):
            self.malformed("Unexpected end of input.")
        return self.text[self.at]

    def read(self) -> Dimensions:
        bounds = self._bounds()
        if self.text[self.at : self.at + 1] != "{" and self.peek() != "{":
            self.malformed(
                'Array contents must start with "{".'
                if bounds
                else 'Array value must start with "{" or dimension information.'
            )
        self.start = self.at
        self._level(0)
        if self.text[self.at :].strip(_SPACES):
            self.malformed("Junk after closing right brace.")
        self.start = 0
        if not self.elements:
            self.lengths = []
        if bounds and [length for _, length in bounds] != self.lengths:
            self.malformed("Specified array dimensions do not match array contents.")
        checked_size(self.lengths)
        return bounds or [(1, length) for length in self.lengths]

    def _bounds(self) -> list[tuple[int, int]]:
        """[1:3][0:1]= before the first brace."""
        found: list[tuple[int, int]] = []
        while match := _BOUNDS.match(self.text, self.at):
            interrupts.check()
            first, last = match[1], match[2]
            if not first.lstrip("+-") or (last is not None and not last.lstrip("+-")):
                self.malformed('"[" must introduce explicitly-specified array dimensions.')
            lower, upper = (1, int(first)) if last is None else (int(first), int(last))
            if len(found) == DIMENSIONS_MAX:
                too_many(len(found) + 1)
            if upper < lower:
                raise SqlError("2202E", "upper bound cannot be less than lower bound")
            found.append((lower, upper - lower + 1))
            self.at = match.end()
        if found:
            rest = self.text[self.at :].lstrip(_SPACES)
            if not rest.startswith("="):
                self.malformed('Missing "=" after array dimensions.')
            self.at = len(self.text) - len(rest) + 1
        return found

    def _level(self, depth: int) -> None:
        """What is between two braces: elements, or levels that all have the same length."""
        if depth >= DIMENSIONS_MAX:
            too_many(depth + 1)
        self.at += 1
        count, nested = 0, False
        if self.peek() == "}" and depth == 0:
            self.at += 1
            return
        while True:
            interrupts.check()
            letter = self.peek()
            if letter == "{":
                if count and not nested:
                    self.malformed('Unexpected "{" character.')
                nested = True
                self._level(depth + 1)
            elif nested:
                self.malformed(
                    "Unexpected array element." if letter not in "},\\" else f'Unexpected "{letter}" character.'
                )
            else:
                self._element(depth)
            count += 1
            separator = self.peek()
            self.at += 1
            if separator == "}":
                break
            if separator != ",":
                self.malformed("Unexpected array element." if separator not in "{" else 'Unexpected "{" character.')
        self._check_length(depth, count)

    def _check_length(self, depth: int, count: int) -> None:
        while len(self.lengths) <= depth:
            self.lengths.append(-1)
        if self.lengths[depth] not in (-1, count):
            self.malformed("Multidimensional arrays must have sub-arrays with matching dimensions.")
        self.lengths[depth] = count

    def _element(self, depth: int) -> None:
        if len(self.lengths) > depth + 1:
            self.malformed("Multidimensional arrays must have sub-arrays with matching dimensions.")
        if match := _QUOTED.match(self.text, self.at):
            self.elements.append("".join(re.split(r"\\(.)", match[1], flags=re.DOTALL)))
            self.at = match.end()
            return
        match = _UNQUOTED.match(self.text, self.at)
        if match is None:
            self.malformed(f'Unexpected "{self.peek()}" character.')
        self.at = match.end()
        letters = _LETTERS.findall(match[0])
        while letters[-1] in _SPACES:
            interrupts.check()
            letters.pop()
        text = "".join(letter[-1] for letter in interrupts.checked(letters))
        self.elements.append(None if text.upper() == "NULL" and len(letters) == len(match[0].rstrip()) else text)


def too_many(count: int) -> NoReturn:
    raise SqlError("54000", f"number of array dimensions ({count}) exceeds the maximum allowed ({DIMENSIONS_MAX})")


def array_codec(element: int, own: Codec | None = None) -> Codec:
    """Make the codec of the arrays of a type; `own` takes the place of the type's usual codec."""

    def read_text(text: str, typmod: int, settings: Settings) -> bytes:
        read = (own or codec_of(element)).read_text
        if simple := _SIMPLE.fullmatch(text):  # as most are: it takes a fifth of the time
            items: Sequence[str | None] = [_plain(item) for item in interrupts.checked(simple[1].split(","))]
            dimensions: Dimensions = [(1, len(items))]
        if not simple or "" in items:
            reader = _Reader(text)
            dimensions, items = reader.read(), reader.elements
        return pack(
            dimensions,
            [None if item is None else read(item, typmod, settings) for item in interrupts.checked(items)],
        )

    def write_text(value: Value, typmod: int, settings: Settings) -> str:
        dimensions, elements = unpack(value)
        write = (own or codec_of(element)).write_text
        texts = [
            "NULL" if item is None else quoted(write(item, typmod, settings)) for item in interrupts.checked(elements)
        ]
        bounds = ""
        if any(lower != 1 for lower, _ in dimensions):
            bounds = "".join(f"[{lower}:{lower + length - 1}]" for lower, length in dimensions) + "="
        return bounds + braced(texts, [length for _, length in dimensions])

    def read_binary(payload: bytes, typmod: int) -> bytes:
        return _read_binary(payload, typmod, element, own or codec_of(element))

    def write_binary(value: Value, typmod: int) -> bytes:
        dimensions, elements = unpack(value)
        write = (own or codec_of(element)).write_binary
        parts = [_HEADER.pack(len(dimensions), int(None in elements), element)]
        parts += [_PAIR.pack(length, lower) for lower, length in dimensions]
        for item in interrupts.checked(elements):
            if item is None:
                parts.append(b"\xff\xff\xff\xff")
            else:
                payload = write(item, typmod)
                parts += (len(payload).to_bytes(4, "big"), payload)
        return b"".join(parts)

    return Codec(read_text, write_text, read_binary, write_binary)


def _plain(text: str) -> str | None:
    text = text.strip(_SPACES)
    return None if text.upper() == "NULL" else text


def quoted(text: str) -> str:
    """An element between the braces."""
    if text and text.upper() != "NULL" and not _NEEDS_QUOTES.search(text):
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def braced(
    texts: Sequence[str], lengths: Sequence[int], opening: str = "{", comma: str = ",", closing: str = "}"
) -> str:
    """Elements in the brackets of their dimensions, the last one's innermost."""
    if not texts:
        return opening + closing
    for length in reversed(lengths):
        texts = [
            opening + comma.join(texts[start : start + length]) + closing
            for start in interrupts.checked(range(0, len(texts), length))
        ]
    return texts[0]


_HEADER = Struct(">iiI")
_PAIR = Struct(">ii")
_LENGTH = Struct(">i")


def _read_binary(payload: bytes, typmod: int, element: int, codec: Codec) -> bytes:
    try:
        count, flags, type_ = _HEADER.unpack_from(payload)
        if not 0 <= count <= DIMENSIONS_MAX:
            raise SqlError("22P03", f"invalid number of dimensions: {count}")
        if flags not in (0, 1):
            raise SqlError("22P03", "invalid array flags")
        if type_ != element:
            raise SqlError("42804", f"binary data has array element type {type_} instead of expected {element}")
        at = _HEADER.size
        dimensions = []
        for _ in range(count):
            length, lower = _PAIR.unpack_from(payload, at)
            dimensions.append((lower, length))
            at += _PAIR.size
        read = codec.read_binary
        elements: list[Value] = []
        for _ in range(checked_size([length for _, length in dimensions]) if dimensions else 0):
            (length,) = _LENGTH.unpack_from(payload, at)
            at += 4
            if length < -1 or at + length > len(payload):
                raise SqlError("22P03", "insufficient data left in message")
            elements.append(None if length < 0 else read(payload[at : at + length], typmod))
            at += max(length, 0)
    except error:
        raise SqlError("08P01", "insufficient data left in message") from None
    return pack(dimensions, elements)


CODECS = {array: array_codec(element) for array, element in ELEMENT_OF.items()}
