"""Parses text and CSV COPY data into rows. The input may be split at any byte, and each line is parsed once.

The first line ending sets the style for all lines. A parse error is deferred until the preceding rows have been
consumed, because an error in one of them must be reported first.

Source: PostgreSQL 15, `CopyReadLineText`, `CopyReadAttributesText` and `CopyReadAttributesCSV` in
`src/backend/commands/copyfromparse.c`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from mesh.dataclass import dataclass
from query.copying.blocks import Texts, split_columns, whole_lines
from query.copying.options import CopyOptions
from query.errors import SqlError
from query.prepared import Row
from query.values.texts import decoded

LINE_BYTES_MAX = 64 * 1024 * 1024
SHOWN_MAX = 100
"""Of a line or a value, in what is said about a mistake."""

Fields = list[str | None]

ESCAPED = re.compile(rb"\\(?:x([0-9A-Fa-f]{1,2})|([0-7]{1,3})|([\s\S]?))")
LETTERS = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"v": b"\v"}


@dataclass(frozen=True, slots=True)
class Line:
    """One input line of COPY, with its number, raw bytes and fields."""

    number: int
    raw: bytes
    fields: Fields

    def complete(self, names: Sequence[str], table: str) -> None:
        """Raise 22P04 if a field is missing; to be asked behind what is wrong with those that are there."""
        if len(self.fields) < len(names):
            where = f'COPY {table}, line {self.number}: "{shown(decoded(self.raw))}"'
            raise SqlError("22P04", f'missing data for column "{names[len(self.fields)]}"', fields={"W": where})


def shown(text: str) -> str:
    """A text that may be long, as messages have it."""
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "..."


class LineReader:
    """Splits text or CSV COPY data into lines and fields.

    Args:
        table: The table's name, for error messages.
        names: The names of the copied columns.
    """

    def __init__(self, options: CopyOptions, table: str, names: Sequence[str]) -> None:
        self._options = options
        self._table = table
        self._names = names
        self._is_csv = options.format == "csv"
        self._lines = (_csv_lines if self._is_csv else _text_lines)(options)
        self._cut = (_csv_fields if self._is_csv else _text_fields)(options)
        self._waiting = bytearray()
        self._next_try = 0  # so much has to wait before it is looked at again
        self._end = b""  # of each line; b"": not known yet
        self._number = 0
        self._is_begun = False
        self._is_over = False
        self._error: SqlError | None = None
        all_forced = options.force_not_null, options.force_null
        forced = {place: tuple(name in some or "*" in some for some in all_forced) for place, name in enumerate(names)}
        self._forced = {place: kinds for place, kinds in forced.items() if any(kinds)}

    def feed(self, payload: bytes, *, is_last: bool = False) -> list[Line]:
        """The rows that are whole by now; `check` tells what is wrong behind them."""
        if self._is_over or self._error is not None:
            return []
        self._waiting += payload
        # A long line is looked at again when it has grown by half, or it would take a time that grows with its square.
        if not is_last and len(self._waiting) < self._next_try:
            return []
        found: list[Line] = []
        try:
            del self._waiting[: self._take_lines(bytes(self._waiting), found, is_last=is_last)]
            if len(self._waiting) > LINE_BYTES_MAX:
                raise SqlError("54000", f"COPY input line is longer than {LINE_BYTES_MAX} bytes")
        except SqlError as error:
            error.fields.setdefault("W", f"COPY {self._table}, line {self._number}")
            self._error = error
        self._next_try = len(self._waiting) * 3 // 2
        return found

    def feed_block(self, payload: bytes, convert: Callable[[Sequence[Texts]], list[Row] | None]) -> list[Row] | None:
        """Read all whole lines at once, and return the rows that `convert` makes of their columns.

        If the result is None, nothing was consumed, and the caller passes the payload to `feed`.
        """
        if self._is_over or self._error is not None or self._forced or self._end in (b"", b"\r") or not self._names:
            return None
        if len(self._waiting) + len(payload) < self._next_try:
            return None
        rest = bytes(self._waiting) + payload
        lines = whole_lines(rest, self._end, self._options)
        columns = split_columns(lines, self._end, len(self._names), self._options) if lines else None
        if columns is None or (rows := convert(columns)) is None:
            return None
        self._number += lines.count(self._end[:1])
        self._waiting[:] = rest[len(lines) :]
        self._next_try = len(self._waiting) * 3 // 2
        return rows

    def check(self) -> None:
        """Raises what is wrong with the line behind the rows that were taken."""
        if self._error is not None:
            raise self._error

    def _take_lines(self, rest: bytes, found: list[Line], *, is_last: bool) -> int:
        """Reads whole lines; returns where the others begin."""
        at = 0
        while at < len(rest) and not self._is_over:
            if at == 0 and self._end and (at := self._take_plain_lines(rest, found)):
                continue
            counted = b"\n" if self._end == b"\n" else b"\r"  # within quotes, as PostgreSQL does
            self._number += 1
            ended = self._ending(rest, at, is_last=is_last)
            if ended is None:
                self._number -= 1
                break
            end, behind = ended
            raw, at = rest[at:end], behind
            if self._is_csv:
                self._number += raw.count(counted)
            if raw or not self._is_over:
                self._take(raw, found)
        if (is_last or self._is_over) and self._options.matches and self._names and not self._is_begun:
            self._number = 1
            self._take(b"", found)  # no line at all is a wrong header, too
        return at

    def _take_plain_lines(self, rest: bytes, found: list[Line]) -> int:
        """Read the leading lines that need no scan for their end, and return where the others begin."""
        options, at = self._options, 0
        quote = options.quote.encode() if self._is_csv else b""
        whole = rest[: max(0, rest.rfind(self._end))]
        lines = whole.split(self._end)
        stray = whole.count(b"\r") + whole.count(b"\n") - (len(lines) - 1) * len(self._end)
        if not whole or stray or self._end == b"\r" or b"\\." in whole:
            return 0
        for raw in lines:
            if not self._is_csv:
                if raw.endswith(b"\\"):
                    break
            elif (quotes := raw.count(quote)) and (quotes % 2 or options.quote != options.escape):
                break
            self._number += 1
            self._take(raw, found)
            at += len(raw) + len(self._end)
        return at

    def _ending(self, rest: bytes, begin: int, *, is_last: bool) -> tuple[int, int] | None:
        """Where the line ends that begins there, and where the next one begins; None: more has to come first."""
        everything = (len(rest), len(rest)) if is_last else None
        if self._is_csv and rest.startswith(b"\\.", begin):
            if len(rest) < begin + 4 and not is_last:
                return None
            behind = rest[begin + 2 : begin + 4]
            wrong = self._wrong_marker(behind)
            if wrong is None:
                self._is_over = True
                return begin, len(rest)
            if behind[:1] in (b"\r", b"\n") and self._end != b"\r\n":
                raise wrong
        match = self._lines.match(rest, begin)
        assert match is not None  # it matches an empty line as well
        end = match.end()
        next_two = rest[end : end + 2]
        if next_two[:1] == b"\n":
            self._settle(b"\n")
            return end, end + 1
        if next_two[:1] == b"\r":
            if len(next_two) < 2 and not is_last and self._end != b"\r":
                return None
            ending = b"\r\n" if next_two == b"\r\n" and self._end != b"\r" else b"\r"
            self._settle(ending)
            return end, end + len(ending)
        behind = rest[end + 2 : end + 4]
        if next_two != b"\\." or (len(behind) < 2 and not is_last):
            return everything  # what is left is a quote that is not closed, a backslash, or nothing
        wrong = self._wrong_marker(behind)
        if wrong is not None:
            raise wrong
        self._is_over = True
        return end, len(rest)

    def _wrong_marker(self, behind: bytes) -> SqlError | None:
        r"""What speaks against `\.` being the end of all: it has to end its line, and that as all others."""
        if behind[:1] not in (b"\r", b"\n"):
            return SqlError("22P04", "end-of-copy marker corrupt")
        ending = b"\r\n" if behind == b"\r\n" else behind[:1]
        if self._end and ending[: len(self._end)] != self._end:
            return SqlError("22P04", "end-of-copy marker does not match previous newline style")
        return None

    def _settle(self, ending: bytes) -> None:
        """All lines have to end alike."""
        if not self._end:
            self._end = ending
        elif ending != self._end:
            is_newline = ending == b"\n"
            name, letter = ("newline", "\\n") if is_newline else ("carriage return", "\\r")
            if self._is_csv:
                raise SqlError(
                    "22P04", f"unquoted {name} found in data", hint=f"Use quoted CSV field to represent {name}."
                )
            raise SqlError("22P04", f"literal {name} found in data", hint=f'Use "{letter}" to represent {name}.')

    def _take(self, raw: bytes, found: list[Line]) -> None:
        """One line: the header, or a row."""
        text = decoded(raw)
        try:
            is_header = self._options.header and not self._is_begun
            self._is_begun = True
            if is_header and not self._options.matches:
                return
            fields = self._cut(raw, text) if self._names else []
            if is_header and self._names:
                self._match_header(fields)
            if is_header and (self._names or not raw):
                return
            if len(fields) > len(self._names) or (raw and not self._names):
                raise SqlError("22P04", "extra data after last expected column")
        except SqlError as error:
            error.fields["W"] = f'COPY {self._table}, line {self._number}: "{shown(text)}"'
            raise
        null = self._options.null
        for place, (is_text, is_null) in self._forced.items():
            if place >= len(fields):
                break  # whoever reads the values says what is missing, behind what is wrong with those that are there
            if fields[place] is None and is_text:
                fields[place] = null
            elif fields[place] == null and is_null:
                fields[place] = None
        found.append(Line(self._number, raw, fields))

    def _match_header(self, fields: Fields) -> None:
        names = self._names
        if len(fields) != len(names):
            what = f"wrong number of fields in header line: got {len(fields)}, expected {len(names)}"
            raise SqlError("22P04", what)
        for number, (field, name) in enumerate(zip(fields, names, strict=True), 1):
            if field != name:
                got = f'null value ("{self._options.null}")' if field is None else f'"{field}"'
                what = f'column name mismatch in header line field {number}: got {got}, expected "{name}"'
                raise SqlError("22P04", what)


def _text_lines(_: CopyOptions) -> re.Pattern[bytes]:
    r"""All up to the end of a line, or `\.`; a backslash takes the character behind it along."""
    return re.compile(rb"(?:[^\\\r\n]++|\\[^.])*+")


def _csv_lines(options: CopyOptions) -> re.Pattern[bytes]:
    """Likewise; within quotes lines go on."""
    quote, escape = (re.escape(each.encode()) for each in (options.quote, options.escape))
    within = rb"[^%s%s]++|%s[\s\S]" % (quote, escape, escape) if quote != escape else rb"[^%s]++" % quote
    quoted = rb"%s(?:%s)*+%s" % (quote, within, quote)
    return re.compile(rb"(?:[^%s\r\n]++|%s)*+" % (quote, quoted))


def _text_fields(options: CopyOptions) -> Callable[[bytes, str], Fields]:
    delimiter, null = options.delimiter.encode(), options.null.encode()
    field = re.compile(rb"(?:[^\\%s]++|\\[\s\S]?)*+" % re.escape(delimiter))

    def cut(line: bytes, text: str) -> Fields:
        if "\\" not in text:
            return [None if field == options.null else field for field in text.split(options.delimiter)]
        found: Fields = []
        at = 0
        while True:
            match = field.match(line, at)
            assert match is not None  # a field may be empty
            raw, at = match[0], match.end() + 1
            found.append(None if raw == null else decoded(_without_escapes(raw)))
            if at > len(line):
                return found

    return cut


def _without_escapes(raw: bytes) -> bytes:
    """Resolve a field's escapes. The ones that COPY TO writes cost no memory each, as they would in `re.sub`."""
    if b"\\" not in raw:
        return raw
    if b"\0" not in raw:
        plain = raw.replace(b"\\\\", b"\0")
        if b"\\" in plain:
            for letter, meant in LETTERS.items():
                plain = plain.replace(b"\\" + letter, meant)
        if b"\\" not in plain:
            return plain.replace(b"\0", b"\\")
    return ESCAPED.sub(_unescaped, raw)


def _unescaped(match: re.Match[bytes]) -> bytes:
    hexadecimal, octal, letter = match.groups()
    if hexadecimal:
        return bytes((int(hexadecimal, 16),))
    if octal:
        return bytes((int(octal, 8) & 0xFF,))
    return LETTERS.get(letter, letter)


def _csv_fields(options: CopyOptions) -> Callable[[bytes, str], Fields]:
    quote, escape, delimiter, null = options.quote, options.escape, options.delimiter, options.null
    q, e = re.escape(quote), re.escape(escape)
    alone = f"|{e}" if e != q else ""  # before any other character it stands for itself
    quoted = rf"{q}((?:[^{q}{e}]++|{e}[{q}{e}]{alone})*+){q}"
    part = re.compile(rf"[^{q}{re.escape(delimiter)}]++|{quoted}")
    doubled = re.compile(f"{e}([{q}{e}])")

    def cut(_: bytes, text: str) -> Fields:
        if quote not in text:
            return [None if field == null else field for field in text.split(delimiter)]
        found: Fields = []
        at = 0
        while True:
            field, is_quoted = "", False
            while match := part.match(text, at):
                at = match.end()
                is_quoted |= match[1] is not None
                field += match[0] if match[1] is None else doubled.sub(r"\1", match[1])
            found.append(None if field == null and not is_quoted else field)
            if at == len(text):
                return found
            if text[at] == quote:
                raise SqlError("22P04", "unterminated CSV quoted field")
            at += 1

    return cut
