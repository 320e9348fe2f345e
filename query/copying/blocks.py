"""Splits many lines of text or CSV COPY data into columns at once, with string operations instead of a loop.

It only admits input. Anything unusual or wrong is left to `query.copying.rows_in`, which reads line by line.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.copying.options import CopyOptions

Texts = Sequence[str | None]
"""The fields of one column."""

MARKS = HOLE, BETWEEN, LINE_END, NULL = "\0", "\1", "\2", "\3"
"""These characters stand for the syntax while quotes and escapes are resolved, so the data must not have them."""

ESCAPES = {"\\b": "\b", "\\f": "\f", "\\n": "\n", "\\r": "\r", "\\t": "\t", "\\v": "\v"}


def whole_lines(data: bytes, ending: bytes, options: CopyOptions) -> bytes:
    """Return the data up to the last line ending that is outside quotes."""
    end = data.rfind(ending)
    if options.format == "csv" and end > 0:
        quote = options.quote.encode()
        quotes = data.count(quote, 0, end)
        while quotes % 2 and end > 0:
            later, end = end, data.rfind(ending, 0, data.rfind(quote, 0, end))
            quotes -= data.count(quote, max(end, 0), later)
    return b"" if end < 0 else data[: end + len(ending)]


def split_columns(lines: bytes, ending: bytes, width: int, options: CopyOptions) -> list[Texts] | None:
    """Return the columns of whole lines, or None unless each line plainly has `width` fields."""
    try:
        text = lines.decode()
    except UnicodeDecodeError:
        return None
    if any(mark in text or mark in options.null or mark == options.delimiter for mark in MARKS):
        return None
    marked = (_mark_csv if options.format == "csv" else _mark_text)(text, ending.decode(), options)
    if marked is None:
        return None
    fields, count, step = marked.split(BETWEEN)[1:-1], marked.count(LINE_END), width + 1
    if len(fields) != count * step or fields[width::step].count(LINE_END) != count:
        return None
    columns = [fields[place::step] for place in range(width)]
    if NULL not in marked:
        return [*columns]
    return [[None if field == NULL else field for field in each] if NULL in each else each for each in columns]


def _mark(text: str, ending: str, options: CopyOptions) -> str | None:
    """Put `BETWEEN` around each field, and make line endings and NULLs into fields of their own marks."""
    text = BETWEEN + text.replace(options.delimiter, BETWEEN).replace(ending, BETWEEN + LINE_END + BETWEEN)
    if "\r" in text or "\n" in text:
        return None
    return _replace_overlapping(text, BETWEEN + options.null + BETWEEN, BETWEEN + NULL + BETWEEN)


def _replace_overlapping(text: str, old: str, new: str) -> str:
    """Replace all occurrences, of which neighbours may share one character."""
    return text.replace(old, new).replace(old, new) if old in text else text


def _mark_text(text: str, ending: str, options: CopyOptions) -> str | None:
    if options.null.endswith("\\") or "\\." in options.null:
        return None
    marked = _mark(text, ending, options)
    if marked is None or "\\" not in marked:
        return marked
    marked = marked.replace("\\\\", HOLE)
    for escape, meant in ESCAPES.items():
        marked = marked.replace(escape, meant)
    return None if "\\" in marked else marked.replace(HOLE, "\\")


def _mark_csv(text: str, ending: str, options: CopyOptions) -> str | None:
    quote = options.quote
    if "\\" in text and ending + "\\." in ending + text:
        return None
    if quote not in text:
        return _mark(text, ending, options)
    if quote in "\r\n" or (options.escape != quote and (options.escape in text or quote * 2 in text)):
        return None
    parts = text.split(quote)
    unquoted = _mark(HOLE.join(parts[::2]), ending, options)
    if unquoted is None:
        return None
    parts[::2] = _replace_overlapping(unquoted, HOLE + HOLE, HOLE + quote + HOLE).split(HOLE)
    return "".join(parts)
