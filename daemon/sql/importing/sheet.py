"""Finds the delimiter and the header of a CSV file, and reads its rows."""

from __future__ import annotations

import csv
import re
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from daemon.sql.importing.header import doubt_about
from daemon.sql.importing.header_rows import HeaderSearch, Row, join_headings, likely_header
from daemon.sql.importing.questions import question
from daemon.sql.importing.values import is_number_or_date
from daemon.web.problems import QuestionError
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

LEGACY_ENCODINGS = {
    "windows-1252": "Western European",
    "windows-1250": "Central European",
    "windows-1251": "Cyrillic",
    "cp932": "Japanese",
    "gb18030": "Chinese",
    "mac-roman": "Old Macintosh",
}
"""The encodings that a question offers. The user picks one by a sample of the text."""

FENCE = re.compile(r"\s*```+\w*\s*")
"""The first and the last line of a code block in Markdown."""

DECLARED_DELIMITER = re.compile(r'"?sep=(.)"?[\r\n]+')
AS_TEXT = re.compile(r'="([^"]*)"')
"""The formula with which programs keep a spreadsheet from dropping leading zeros."""


class Sheet:
    """A CSV file with its detected encoding, delimiter and header.

    Args:
        name: The file as the user named it.
        header_line: The line of the header; None to find it, 0 if there is none.
        header_rows: The number of rows in the header; None to find it.

    Raises:
        UsageError: The file is not CSV.
        QuestionError: Its encoding, its delimiter or the end of its header is unclear.
    """

    def __init__(
        self,
        path: Path,
        name: str,
        *,
        encoding: str | None,
        delimiter: str | None,
        header_line: int | None,
        header_rows: int | None = None,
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
        first = sample[likely_header(sample)][1] if header_line is None else self._rows_from(header_line)[0][1]
        if header_line != 0 and any(first[1:]) and all(cell.startswith(" ") for cell in first[1:] if cell):
            self._skips_spaces = True
            sample = self._rows_from(0)
        self.header_rows = self._choose_header(sample, header_line, header_rows)
        self.header = join_headings([cells for _, cells in self.header_rows])
        self._header_line = self.header_rows[-1][0]
        self.titles = [(line, cells) for line, cells in sample if line < self.header_rows[0][0]]
        is_settled = header_line is not None or header_rows is not None or len(self.header_rows) > 1
        self.header_doubt = None if is_settled else self._doubt_header(sample)
        """The question to ask if the header may be a row of values; an existing table's columns can settle it."""
        self.skipped_lines: set[int] = set()
        """The rows that are not to be imported."""
        self.repeated_header_line = 0
        """The first line that repeats the header, as in files that were joined."""
        self.short_lines: list[int] = []
        """The first few lines that have fewer cells than the header."""

    def rows(self) -> Iterator[Row]:
        """Yield the rows below the header, each as wide as it. Empty rows and copies of the header are left out."""
        width, headings = len(self.header), [cells for _, cells in self.header_rows]
        for line, cells in self._rows(self.delimiter):
            if line <= self._header_line or line in self.skipped_lines:
                continue
            if cells in headings and len(cells) > 1:
                self.repeated_header_line = self.repeated_header_line or line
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
                if isinstance(error, UnicodeDecodeError) and self._encoding == "utf-8":
                    raise _encoding_question(what, error) from error
                raise UsageError(what, hint=OTHER_ENCODING) from error

    def _rows(self, delimiter: str, *, is_strict: bool = True) -> Iterator[Row]:
        lines = islice(self._lines(), self._first_line - 1, None)
        reader = csv.reader(lines, delimiter=delimiter, strict=is_strict, skipinitialspace=self._skips_spaces)
        line, fences = self._first_line, 0
        try:
            for cells in reader:
                if len(cells) == 1 and FENCE.fullmatch(cells[0]):
                    fences += 1
                elif "".join(cells).strip():
                    if fences > 1 and is_strict:
                        what = f"line {line} of {self.name} follows the end of its Markdown code block"
                        raise UsageError(what, hint="remove the text that is not part of the table")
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

        best = max(DELIMITERS, key=fit)
        return ";" if best == "," and self._is_one_column() else best

    def _is_one_column(self) -> bool:
        """Check whether each line is one number, such as 12,50, whose comma would otherwise divide it."""
        lines = [";".join(cells) for _, cells in islice(self._rows(";", is_strict=False), SAMPLE_ROWS)]
        with_commas = [text for text in lines if "," in text]
        if not with_commas or not all(map(is_number_or_date, with_commas)):
            return False
        if all(len(cells) == 1 for _, cells in islice(self._rows(",", is_strict=False), SAMPLE_ROWS)):
            return False  # the commas are in quotes
        if len(with_commas) == len(lines):
            answers = ("One column of numbers", "delimiter", ";"), ("Several columns", "delimiter", ",")
            why = f"the comma in {lines[0][:80]!r} may be part of a number"
            raise question(f"cannot tell how many columns {self.name} has", why, answers)
        return True

    def _rows_from(self, line: int) -> list[Row]:
        """Return a sample that starts at this line, or at the first row for 0."""
        rows = list(islice((row for row in self._rows(self.delimiter) if row[0] >= line), SAMPLE_ROWS))
        if line and (not rows or rows[0][0] != line):
            raise UsageError(f"line {line} of {self.name} is not the start of a row", hint="check --header-line")
        return rows

    def _choose_header(self, sample: list[Row], line: int | None, count: int | None) -> list[Row]:
        if line == 0:
            return [(0, [""] * max(len(cells) for _, cells in sample))]
        rows = sample if line is None else self._rows_from(line)
        places = HeaderSearch(rows, self.name, is_fixed=line is not None).find(count)
        if places.stop > len(rows):
            raise UsageError(f"{self.name} has too few rows for a header of {count}", hint="check --header-rows")
        return [rows[place] for place in places]

    def _doubt_header(self, sample: list[Row]) -> QuestionError | None:
        line = self._header_line
        if (doubt := doubt_about(self.header, [cells for number, cells in sample if number > line])) is None:
            return None
        answers = (
            ("It is a row of values; the file has no header", "header_line", "0"),
            (f"It is the header: {', '.join(self.header)[:80]}", "header_line", str(line)),
        )
        return question(f"cannot tell whether {self.name} has a header", f"line {line} {doubt}", answers)


def _encoding_question(what: str, error: UnicodeDecodeError) -> QuestionError:
    """Offer each of `LEGACY_ENCODINGS` with its reading of the bytes that are not UTF-8."""
    before = re.split(rb"[\r\n]|[\x80-\xff]", error.object[: error.start])[-1][-15:]
    sample = before + error.object[error.start :].splitlines()[0][:25]
    answers = [
        (f"{label}: {sample.decode(name, 'replace')}", "encoding", name) for name, label in LEGACY_ENCODINGS.items()
    ]
    return question(what, "the file does not say which encoding it has", answers)


def _without_formula(cell: str) -> str:
    return found[1] if (found := AS_TEXT.fullmatch(cell)) else cell
