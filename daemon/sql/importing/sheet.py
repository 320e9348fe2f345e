"""Finds the delimiter and the header of a CSV file, and reads its rows."""

from __future__ import annotations

import csv
import re
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from daemon.sql.importing.values import is_number_or_date
from mesh.errors import UsageError
from mesh.text_files import encoding_of

DELIMITERS = "\t;,|"
SAMPLE_ROWS = 200
CELL_CHARS_MAX = 16 * 1024 * 1024

NOT_TEXT = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")
"""The first bytes of .xlsx and .ods, of .xls, and of gzip."""

SWAPPED_LINE_FEED = "\u0a00"
"""No character has this code. It appears when UTF-16 without a byte order mark is read in the wrong order."""

OTHER_ENCODING = "save it as UTF-8, or name its encoding, as in --encoding windows-1252"

DECLARED_DELIMITER = re.compile(r'"?sep=(.)"?[\r\n]+')
AS_TEXT = re.compile(r'="([^"]*)"')
"""The formula with which programs keep a spreadsheet from dropping leading zeros."""

Row = tuple[int, list[str]]
"""The line on which a row starts, and its cells."""


class Sheet:
    """A CSV file with its detected encoding, delimiter and header.

    Args:
        name: The file as the user named it.
        header_line: The line of the header; None to find it, 0 if there is none.

    Raises:
        UsageError: The file is not CSV, or its layout is ambiguous.
    """

    def __init__(
        self, path: Path, name: str, *, encoding: str | None, delimiter: str | None, header_line: int | None
    ) -> None:
        self._path, self.name = path, name
        self._encoding = encoding or self._find_encoding()
        self._skips_spaces = False
        csv.field_size_limit(CELL_CHARS_MAX)
        declared = DECLARED_DELIMITER.fullmatch(next(self._lines(), ""))
        self._first_line = 2 if declared else 1
        self.delimiter = delimiter or (declared[1] if declared else self._find_delimiter())
        sample = list(islice(self._rows(self.delimiter), SAMPLE_ROWS))
        if not sample:
            raise UsageError(f"{name} is empty")
        self._header_line, self.header = self._choose_header(sample, header_line)
        if len(self.header) > 1 and all(cell.startswith(" ") for cell in self.header[1:] if cell):
            self._skips_spaces = any(self.header[1:])
            self._header_line, self.header = self._choose_header(
                list(islice(self._rows(self.delimiter), SAMPLE_ROWS)), self._header_line
            )
        self.titles = [(line, cells) for line, cells in sample if line < self._header_line]
        self.short_lines: list[int] = []
        """The first few lines that have fewer cells than the header."""

    def rows(self) -> Iterator[Row]:
        """Yield the rows below the header, each with as many cells as it. Empty rows are left out."""
        width = len(self.header)
        for line, cells in self._rows(self.delimiter):
            if line <= self._header_line:
                continue
            if len(cells) < width:
                if len(self.short_lines) < 3 and line not in self.short_lines:
                    self.short_lines.append(line)
                cells += [""] * (width - len(cells))
            elif len(cells) > width:
                if any(cell.strip() for cell in cells[width:]):
                    what = f"line {line} of {self.name} has {len(cells)} values, but there are {width} columns"
                    raise UsageError(what, hint=f"put values that contain {self.delimiter!r} in double quotes")
                del cells[width:]
            yield line, cells

    def _find_encoding(self) -> str:
        with self._path.open("rb") as file:
            start = file.read(4)
        if start.startswith(NOT_TEXT):
            why = "it is a workbook or a compressed file"
            raise UsageError(f"{self.name} is not a CSV file", why=why, hint="save or unpack it as CSV")
        return encoding_of(start)

    def _lines(self) -> Iterator[str]:
        with self._path.open(encoding=self._encoding, newline="") as file:
            try:
                for number, line in enumerate(iter(lambda: file.readline(2 * CELL_CHARS_MAX), ""), 1):
                    if "\0" in line or len(line) == 2 * CELL_CHARS_MAX:
                        why = f"line {number} has a NUL character or is too long"
                        raise UsageError(f"{self.name} is not a CSV file", why=why, hint=OTHER_ENCODING)
                    if number == 1 and SWAPPED_LINE_FEED in line:
                        what = f"cannot tell the byte order of {self.name}"
                        raise UsageError(what, hint="pass --encoding utf-16-le or --encoding utf-16-be")
                    yield (line.lstrip("\ufeff") if number == 1 else line).removesuffix("\x1a")
            except UnicodeError as error:
                what = f"{self.name} is not valid {self._encoding.removesuffix('-sig').upper()}"
                raise UsageError(what, hint=OTHER_ENCODING) from error

    def _rows(self, delimiter: str, *, is_strict: bool = True) -> Iterator[Row]:
        lines = islice(self._lines(), self._first_line - 1, None)
        reader = csv.reader(lines, delimiter=delimiter, strict=is_strict, skipinitialspace=self._skips_spaces)
        line = self._first_line
        try:
            for cells in reader:
                if "".join(cells).strip():
                    yield line, [_without_formula(cell) if cell.startswith('="') else cell for cell in cells]
                line = reader.line_num + self._first_line
        except csv.Error as error:
            hint = 'close each quoted value, and write a quote inside one as ""'
            raise UsageError(f"cannot read line {line} of {self.name}", why=str(error), hint=hint) from error

    def _find_delimiter(self) -> str:
        """Choose the delimiter that gives the most rows of one width."""

        def fit(delimiter: str) -> tuple[int, int]:
            widths = Counter(len(cells) for _, cells in islice(self._rows(delimiter, is_strict=False), SAMPLE_ROWS))
            fits = [(rows, width) for width, rows in widths.items() if width > 1 and 2 * rows >= widths.total()]
            return max(fits, default=(0, 1 if delimiter == "," else 0))

        return max(DELIMITERS, key=fit)

    def _choose_header(self, sample: list[Row], line: int | None) -> Row:
        if line == 0:
            return 0, [""] * max(len(cells) for _, cells in sample)
        if line is not None:
            if (row := next((row for row in self._rows(self.delimiter) if row[0] == line), None)) is None:
                raise UsageError(f"line {line} of {self.name} is not the start of a row", hint="check --header-line")
            return row
        line, cells = _likely_header(sample)
        if found := [cell for cell in cells if is_number_or_date(cell) and not re.fullmatch(r"(19|20)\d\d", cell)]:
            why = f"line {line} has the value {found[0]!r}"
            hint = "use --no-header if there is none, or --header-line N; --delimiter sets the delimiter"
            raise UsageError(f"cannot find the header of {self.name}", why=why, hint=hint)
        return line, cells


def _likely_header(sample: list[Row]) -> Row:
    """Return the first row that fills all columns, or that fills most of them with words. A title fills fewer."""
    counts = [sum(bool(cell.strip()) for cell in cells) for _, cells in sample]
    for row, count in zip(sample, counts, strict=True):
        if count == max(counts) or (2 * count > max(counts) and not any(map(is_number_or_date, row[1]))):
            return row
    raise AssertionError("some row has the most cells")


def _without_formula(cell: str) -> str:
    return found[1] if (found := AS_TEXT.fullmatch(cell)) else cell
