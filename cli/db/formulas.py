"""Protection against CSV injection: cells that a spreadsheet would run as a formula get a leading apostrophe."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

CELL = re.compile(rb'(?:"[^"]*")+|[^,"\n]+')
FORMULA = re.compile(rb"[\t\r]|\s*[=+@-]")
"""Some spreadsheets trim a cell before they interpret it."""

NUMBER = re.compile(rb"[+-](?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?")


def escape_formulas(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Escape the formulas in a CSV stream that may be cut anywhere. All other bytes stay as they are."""
    record, quotes = bytearray(), 0
    for block in blocks:
        for line in block.splitlines(keepends=True):
            record += line
            quotes += line.count(b'"')
            if line.endswith(b"\n") and quotes % 2 == 0:
                yield CELL.sub(_escaped, bytes(record))
                record.clear()
    if record:
        yield CELL.sub(_escaped, bytes(record))


def _escaped(found: re.Match[bytes]) -> bytes:
    cell = found[0]
    quote = b'"' if cell.startswith(b'"') else b""
    if FORMULA.match(cell, len(quote)) and not NUMBER.fullmatch(cell):
        return quote + b"'" + cell[len(quote) :]
    return cell
