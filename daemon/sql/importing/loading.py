"""Reads a CSV file once to infer column types, and again to load it in one transaction."""

from __future__ import annotations

import re
import time
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from daemon.base.reporting import Reporter
from daemon.sql.dump.dumping import literal
from daemon.sql.dump.syntax import TABLE
from daemon.sql.importing.columns import Column, plain_name, unique_names
from daemon.sql.importing.duplicates import SAMPLE_ROWS, refuse_duplicates
from daemon.sql.importing.header_rows import HEADER_ROWS_MAX, Row
from daemon.sql.importing.notation import Evidence
from daemon.sql.importing.questions import question
from daemon.sql.importing.sheet import Sheet
from daemon.sql.importing.totals import describe_lines, settle_totals
from mesh.errors import FreecloudError, UsageError

if TYPE_CHECKING:
    from daemon.documents.database import Imported, ImportedColumn
    from daemon.documents.problem import Choice
    from daemon.sql.sql_session import SqlSession

COLUMNS = """\
SELECT attname, format_type(atttypid, NULL), format_type(atttypid, atttypmod) FROM pg_catalog.pg_attribute
WHERE attrelid = to_regclass({}) AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""

ROWS_AT_ONCE = 1000
PROGRESS_S = 2.0
ESCAPES = str.maketrans({"\\": "\\\\", "\t": "\\t", "\n": "\\n", "\r": "\\r"})


class ImportOptions(NamedTuple):
    """The flags of `freecloud db import`. None leaves a choice to the file."""

    file: str  # as the user named it
    table: str | None = None
    delimiter: str | None = None
    encoding: str | None = None
    decimal: str | None = None
    dates: str | None = None
    text: Sequence[str] = ()
    header_line: int | None = None  # 0 if the file has no header
    number: Sequence[str] = ()
    totals: str | None = None  # "keep" or "skip"
    allow_duplicates: bool = False
    header_rows: int | None = None

    def with_answer(self, choice: Choice) -> ImportOptions:
        name, value = choice["parameter"], choice["value"]
        answer: object = value
        if name in ("text", "number"):
            answer = [*getattr(self, name), value]
        elif name in ("header_line", "header_rows"):
            answer = int(value)
        elif name == "allow_duplicates":
            answer = True
        changes: dict[str, Any] = {name: answer}
        return self._replace(**changes)


class Progress(Protocol):
    def show(self, text: str) -> None: ...

    def end(self) -> None: ...


class NoProgress:
    """The `Progress` of an import that has no terminal."""

    def show(self, text: str) -> None:
        pass

    def end(self) -> None:
        pass


def open_sheet(path: Path, options: ImportOptions) -> Sheet:
    delimiter, encoding = delimiter_of(options), _encoding_of(options)
    line, count = options.header_line, options.header_rows
    if count is not None and not 1 <= count <= HEADER_ROWS_MAX:
        raise UsageError(f"--header-rows must be between 1 and {HEADER_ROWS_MAX}")
    if line == 0 and count not in (None, 1):
        raise UsageError("--header-rows and --no-header cannot be used together")
    return Sheet(path, options.file, encoding=encoding, delimiter=delimiter, header_line=line, header_rows=count)


def import_sheet(
    sheet: Sheet, session: SqlSession, table: str, options: ImportOptions, progress: Progress, reporter: Reporter
) -> Imported:
    """Create the table if it is missing, and add the sheet's rows. `table` is a name as SQL writes it.

    Raises:
        QuestionError: The file has several readings, or the table has its rows. Nothing was changed.
    """
    described = [tuple(map(str, row)) for row in session.rows(COLUMNS.format(literal(table)))]
    known = {name: type_ for name, type_, _ in described}
    if sheet.header_doubt and not known:
        raise sheet.header_doubt
    names = _match(sheet, known, table) if known else unique_names(sheet.header)
    columns = _columns(names, known, options)
    total, ends = _examine(sheet, columns, progress, options.totals)
    used = [place for place, column in enumerate(columns) if sheet.header[place].strip() or not column.is_empty]
    if known and (unnamed := [place for place in used if names[place] not in known]):
        raise UsageError(f"column {unnamed[0] + 1} of {sheet.name} has values, but matches no column of {table}")
    made = {names[place]: known.get(names[place]) or columns[place].new_type() for place in used}
    quoted = list(map(_quoted, made))
    if known and not options.allow_duplicates:
        values = [[{_quoted(names[at]): columns[at].convert(row[at]) for at in used} for row in end] for end in ends]
        refuse_duplicates(session, table, {_quoted(name): full for name, _, full in described}, values, sheet.name)
    list(session.rows("BEGIN"))
    if not known:
        definitions = ", ".join(f"{name} {type_}" for name, type_ in zip(quoted, made.values(), strict=True))
        list(session.rows(f"CREATE TABLE {table} ({definitions})"))
    rows = _with_progress(sheet.rows(), progress, f"imported {{}} of {total:,} rows")
    statement = f"COPY {table} ({', '.join(quoted)}) FROM STDIN"
    count = _copy(session, statement, _blocks(rows, columns, used), sheet, reporter)
    shown = "".join(str(name) for (name,) in session.rows(f"SELECT {literal(table)}::regclass::text"))
    list(session.rows("COMMIT"))
    progress.end()
    _report(sheet, columns, reporter)
    listed: list[ImportedColumn] = [{"name": name, "type": type_} for name, type_ in made.items()]
    return {"table": shown, "created": not known, "rows": count, "columns": listed}


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _columns(names: Sequence[str], known: dict[str, str], options: ImportOptions) -> list[Column]:
    texts, numbers = set(map(plain_name, options.text)), set(map(plain_name, options.number))
    for flag, given in (("--text", texts), ("--number", numbers)):
        if unknown := given - set(map(plain_name, names)):
            raise UsageError(f"{flag} names no column: {min(unknown)}", hint=f"the columns are {', '.join(names)}")
    if both := texts & numbers:
        raise UsageError(f"--text and --number both name the column {min(both)}")
    types = known or dict.fromkeys(texts, "text")
    return [
        Column(name, types.get(name, ""), options.decimal, options.dates, is_number=name in numbers) for name in names
    ]


def delimiter_of(options: ImportOptions) -> str | None:
    """Return the delimiter, or None if it is to be detected."""
    delimiter = "\t" if options.delimiter in ("tab", "\\t") else options.delimiter
    if delimiter is not None and (len(delimiter) != 1 or delimiter in '"\r\n'):
        raise UsageError("--delimiter must be one character, or `tab`")
    return delimiter


def table_of(options: ImportOptions) -> str:
    if options.table is not None:
        if not TABLE.fullmatch(options.table) or re.search(r"[^\w.$]", re.sub(r'"[^"]*"', "", options.table)):
            raise UsageError(f"invalid table name {options.table!r}", hint="write it as in SQL, in double quotes")
        return options.table
    if not (name := plain_name(Path(options.file).stem)):
        raise UsageError("the table needs a name", hint="use --table")
    return f'"{name}"'


def _encoding_of(options: ImportOptions) -> str | None:
    if options.encoding is None:
        return None
    try:
        "a".encode(options.encoding)
    except LookupError as error:
        raise UsageError(f"unknown encoding {options.encoding!r}", hint="try cp1250, cp1251 or shift_jis") from error
    return options.encoding


def _match(sheet: Sheet, known: dict[str, str], table: str) -> list[str]:
    """Find the table's column for each heading. Without a header, columns match by position."""
    if not any(sheet.header):
        return [*known, *[""] * len(sheet.header)][: len(sheet.header)]
    names = []
    for heading, default in zip(sheet.header, unique_names(sheet.header), strict=True):
        alike = [name for name in known if plain_name(name) == default]
        if heading in known and heading not in names:
            names.append(heading)
        elif len(alike) == 1 or not heading.strip():
            names.append(alike[0] if alike else "")
        elif sheet.header_doubt:
            answer = "The file has no header: fill the columns in their order", "header_line", "0"
            raise question(
                f"the table {table} has no column {heading!r}", f"its columns are {', '.join(known)}", [answer]
            )
        else:
            hint = f"its columns are {', '.join(known)}; rename the heading, choose another --table, or use --no-header"
            raise UsageError(f"the table {table} has no column {heading!r}", hint=hint)
    return names


def _examine(
    sheet: Sheet, columns: Sequence[Column], progress: Progress, totals: str | None
) -> tuple[int, list[Sequence[list[str]]]]:
    """Decide how to read each column. Return the number of rows, and the first and the last few."""
    count = 0
    first: list[list[str]] = []
    last: deque[list[str]] = deque(maxlen=SAMPLE_ROWS)
    settle_totals(sheet, totals)
    for line, cells in _with_progress(sheet.rows(), progress, "checked {} rows"):
        count += 1
        if count <= SAMPLE_ROWS:
            first.append(cells)
        last.append(cells)
        for column, cell in zip(columns, cells, strict=True):
            column.take(line, cell)
    proven = frozenset(filter(None, (column.proof(sheet.delimiter) for column in columns)))
    suggested = frozenset(filter(None, (column.suggestion(sheet.delimiter) for column in columns)))
    for column in columns:
        column.decide(Evidence(sheet.delimiter, proven, suggested))
    return count, [first, last]


def _with_progress(rows: Iterator[Row], progress: Progress, text: str) -> Iterator[Row]:
    due = time.monotonic() + PROGRESS_S / 4
    for count, row in enumerate(rows):
        if count % ROWS_AT_ONCE == 0 and count and time.monotonic() >= due:
            progress.show(text.format(f"{count:,}"))
            due = time.monotonic() + PROGRESS_S
        yield row


def _blocks(rows: Iterator[Row], columns: Sequence[Column], used: Sequence[int]) -> Iterator[bytes]:
    """Yield the rows in COPY's text format, in which each row is one line."""
    while batch := list(islice(rows, ROWS_AT_ONCE)):
        converted = ([columns[place].convert(cells[place]) for place in used] for _, cells in batch)
        lines = ("\t".join("\\N" if each is None else each.translate(ESCAPES) for each in row) for row in converted)
        data = "".join(f"{line}\n" for line in lines).encode()
        yield from (data[at : at + (1 << 16)] for at in range(0, len(data), 1 << 16))


def _copy(session: SqlSession, statement: str, blocks: Iterator[bytes], sheet: Sheet, reporter: Reporter) -> int:
    tag = ""
    for said in session.ask(statement, blocks):
        if isinstance(said, FreecloudError):
            if found := re.search(r", line (\d+)", said.fields.get("W", "")):
                line, _ = next(islice(sheet.rows(), int(found[1]) - 1, None), (0, []))
                reporter.note(f"line {line} of {sheet.name} was refused")
            said.hint = "; ".join(filter(None, ("nothing was imported", said.hint)))
            raise said
        tag = getattr(said, "tag", tag)
    return int(tag.removeprefix("COPY "))


def _report(sheet: Sheet, columns: Sequence[Column], reporter: Reporter) -> None:
    """Tell the user of each decision that they might not expect."""
    for line, cells in sheet.titles:
        reporter.note(f"skipped line {line}, above the header: {' '.join(cells).strip()[:60]}")
    for line, cells in sheet.header_rows[1:]:
        reporter.note(f"line {line} is part of the header: {' '.join(cells).strip()[:60]}")
    if sheet.repeated_header_line:
        reporter.note(f"skipped the rows that repeat the header, first in line {sheet.repeated_header_line}")
    if sheet.skipped_lines:
        reporter.note(f"skipped {describe_lines(sheet.skipped_lines)}, with totals or footnotes")
    if sheet.short_lines:
        reporter.warn(f"some rows lack their last values, which are NULL; see line {sheet.short_lines[0]}")
    for column in columns:
        for note in column.notes:
            reporter.note(note)
