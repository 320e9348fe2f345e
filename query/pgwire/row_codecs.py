"""Builds row encoders and parameter decoders once per statement, so that each row is cheap to convert.

Source: PostgreSQL 15, section 55.7, DataRow and Bind.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from struct import Struct

from query import types
from query.context.settings import Settings
from query.errors import SqlError
from query.pgwire.messages import malformed
from query.prepared import ResultColumn, Row
from query.types import Value
from query.values.codecs import codec_of
from query.values.texts import decoded

LENGTH = Struct("!i").pack
ROW = Struct("!ciH").pack
NULL = b"\xff\xff\xff\xff"
LENGTHS = tuple(LENGTH(length) for length in range(256))
"""Most values are short, and to look one up takes half as long as to make it."""

DIGITS_SAFE = {types.INT2: 4, types.INT4: 9, types.INT8: 18, types.OID: 9}
"""So many digits are a value of the type, whatever they are."""

TEXTS = frozenset((types.TEXT, types.VARCHAR, types.NAME))
"""Their text is their stored form."""

FEW = 4
"""More rows are written column by column, which takes a third less time."""

BINARY_INTEGERS = {
    types.INT2: Struct("!h"),
    types.INT4: Struct("!i"),
    types.INT8: Struct("!q"),
    types.OID: Struct("!I"),
}

CellWriter = Callable[[Value], bytes]
RowsWriter = Callable[[Sequence[Row]], bytes]
CellReader = Callable[[bytes], Value]


def spread(formats: Sequence[int], count: int) -> tuple[int, ...]:
    """One format for each column: none given is text, and one stands for all."""
    if len(formats) == count:
        return tuple(formats)
    return (formats[0] if formats else 0,) * count


def rows_writer(columns: Sequence[ResultColumn], formats: Sequence[int], settings: Settings) -> RowsWriter:
    """What turns rows into DataRow messages."""
    writers = [cell_writer(column, code, settings) for column, code in zip(columns, formats, strict=True)]
    count = len(writers)

    def write(rows: Sequence[Row]) -> bytes:
        if not count:  # SQLite knows no such rows, and gives a NULL for each
            return ROW(b"D", 6, 0) * len(rows)
        if len(rows) > FEW:
            columns = zip(*rows, strict=True)
            written = [_cells(write_cell, column) for write_cell, column in zip(writers, columns, strict=True)]
            bodies = map(b"".join, zip(*written, strict=True))
            return b"".join([ROW(b"D", len(body) + 6, count) + body for body in bodies])
        block = b""
        for row in rows:
            body = b""
            for value, write_cell in zip(row, writers, strict=True):
                if value is None:
                    body += NULL
                else:
                    cell = write_cell(value)
                    size = len(cell)
                    body += (LENGTHS[size] if size < 256 else LENGTH(size)) + cell
            block += ROW(b"D", len(body) + 6, count) + body
        return block

    return write


def _cells(write: CellWriter, column: Sequence[Value]) -> list[bytes]:
    """A column's values, each with its length in front."""
    return [
        NULL if value is None else (LENGTHS[size] if (size := len(cell := write(value))) < 256 else LENGTH(size)) + cell
        for value in column
    ]


def cell_writer(column: ResultColumn, code: int, settings: Settings) -> CellWriter:
    """What turns a value of this column into text or bytes; the commonest have a short way."""
    if column.type in TEXTS:
        return str.encode  # type: ignore[return-value]  # the stored form is text
    if column.type in BINARY_INTEGERS:
        return BINARY_INTEGERS[column.type].pack if code else b"%d".__mod__
    codec, typmod = codec_of(column.type, settings), column.typmod
    if code:
        return lambda value: codec.write_binary(value, typmod)
    return lambda value: codec.write_text(value, typmod, settings).encode()


def parameter_readers(parameter_types: Sequence[int], formats: Sequence[int], settings: Settings) -> list[CellReader]:
    """What turns each of a statement's parameters into its stored form."""
    codes = spread(formats, len(parameter_types))
    readers: list[CellReader] = []
    for number, (type_, code) in enumerate(zip(parameter_types, codes, strict=True), 1):
        read = partial(_read_binary, type_, number, settings) if code else _text_reader(type_, settings)
        readers.append(partial(_read_by_newest_labels, type_, settings, read) if types.enum_of(type_) else read)
    return readers


def _read_by_newest_labels(type_: int, settings: Settings, read: CellReader, raw: bytes) -> Value:
    """Read an enum parameter. Its statement has not begun yet, so the session may not know of a renamed label."""
    if settings.objects is not None:
        settings.objects.enum(types.enum_of(type_), newest=True)
    return read(raw)


def _text_reader(type_: int, settings: Settings) -> CellReader:
    """What reads a type's text; the commonest have a short way."""
    if type_ in TEXTS and type_ != types.NAME:
        return decoded
    read, digits = codec_of(type_).read_text, DIGITS_SAFE.get(type_, 0)

    def read_text(raw: bytes) -> Value:
        if len(raw) <= digits and (raw.isdigit() or (raw[:1] == b"-" and raw[1:].isdigit())):
            return int(raw)
        return read(decoded(raw), -1, settings)

    return read_text


def _read_binary(type_: int, number: int, settings: Settings, raw: bytes) -> Value:
    layout = BINARY_INTEGERS.get(type_)
    if layout is not None and len(raw) == layout.size:
        value: int = layout.unpack(raw)[0]
        return value
    if layout is not None and len(raw) < layout.size:
        raise malformed("insufficient data left in message")
    try:
        return codec_of(type_, settings).read_binary(raw, -1)
    except ValueError, IndexError:
        raise SqlError("22P03", f"incorrect binary data format in bind parameter {number}") from None


def read_parameters(raw: Sequence[bytes | None], readers: Sequence[CellReader]) -> list[Value]:
    """Parameters in their stored form."""
    if len(raw) != len(readers):
        raise malformed("wrong number of parameters")
    return [None if each is None else read(each) for each, read in zip(raw, readers, strict=True)]
