"""Formats rows as text or CSV lines for COPY TO.

Source: PostgreSQL 15, `CopyAttributeOutText` and `CopyAttributeOutCSV` in `src/backend/commands/copyto.c`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from query.context.settings import Settings
from query.copying.options import CopyOptions
from query.prepared import ResultColumn, Row
from query.types import Value
from query.values.codecs import codec_of

ESCAPES = {"\b": "\\b", "\f": "\\f", "\n": "\\n", "\r": "\\r", "\t": "\\t", "\v": "\\v", "\\": "\\\\"}


def line_writer(
    options: CopyOptions, columns: Sequence[ResultColumn], settings: Settings
) -> Callable[[Sequence[Row]], list[bytes]]:
    """What turns rows into lines."""
    quoting = _csv_field(options, is_alone=len(columns) == 1) if options.format == "csv" else _text_field(options)
    writers = [_cell_writer(options, column, settings, quoting) for column in columns]
    delimiter = options.delimiter

    def write(rows: Sequence[Row]) -> list[bytes]:
        if not writers:  # SQLite knows no such rows, and gives a NULL for each
            return [b"\n"] * len(rows)
        return [
            (delimiter.join([cell(value) for cell, value in zip(writers, row, strict=True)]) + "\n").encode()
            for row in rows
        ]

    return write


def header(options: CopyOptions, columns: Sequence[ResultColumn]) -> bytes:
    """The line that names the columns."""
    quoting = _csv_field(options, is_alone=len(columns) == 1) if options.format == "csv" else _text_field(options)
    return (options.delimiter.join(quoting(column.name, False) for column in columns) + "\n").encode()


Quoting = Callable[[str, bool], str]
"""A text as a field; quoted in any case, or if it has to be."""


def _cell_writer(
    options: CopyOptions, column: ResultColumn, settings: Settings, quoting: Quoting
) -> Callable[[Value], str]:
    codec, typmod, null = codec_of(column.type), column.typmod, options.null
    is_forced = column.name in options.force_quote or "*" in options.force_quote

    def write(value: Value) -> str:
        return null if value is None else quoting(codec.write_text(value, typmod, settings), is_forced)

    return write


def _text_field(options: CopyOptions) -> Quoting:
    table = str.maketrans({options.delimiter: f"\\{options.delimiter}"} | ESCAPES)
    return lambda text, _: text.translate(table)


def _csv_field(options: CopyOptions, *, is_alone: bool) -> Quoting:
    quote, escape, null = options.quote, options.escape, options.null
    special = (options.delimiter, quote, "\n", "\r")

    def write(text: str, is_forced: bool) -> str:
        needed = is_forced or text == null or any(each in text for each in special) or (is_alone and text == "\\.")
        if not needed:
            return text
        if escape != quote:
            text = text.replace(escape, escape * 2)
        return f"{quote}{text.replace(quote, escape + quote)}{quote}"

    return write
