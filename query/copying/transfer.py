"""Executes COPY: turns a client's data into batches of rows, and a query's rows into COPY data.

Source: PostgreSQL 15, `copyfrom.c` and `copyto.c`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

import trio

from query.catalog.definitions import Column
from query.context.settings import Settings
from query.copying.binary import END, HEADER, BinaryReader, binary_writer
from query.copying.blocks import Texts
from query.copying.options import CopyOptions
from query.copying.rows_in import Line, LineReader, shown
from query.copying.rows_out import header, line_writer
from query.errors import SqlError
from query.prepared import CopyIn, CopyOut, Execution, ResultColumn, Row
from query.types import Value
from query.values.codecs import codec_of

ROWS_OUT = 500
"""Of a query that are written at once."""

ROWS_IN, GROWN_ROWS_IN = 512, 4096
"""The rows of a batch at first, and once a COPY has proved long."""

BYTES_IN = 1024 * 1024
"""A batch also ends after this much input."""

SLICE_BYTES = 1024
"""Of what a client sends so much is read at a time, some hundred values; then it is the others' turn."""

BLOCK_SLICES = 8
"""This many slices are read together while they can be read as blocks, which takes about as long."""

COLUMN_ROWS_MIN = 8
"""Fewer lines are quicker to convert one by one."""

Insert = Callable[[Sequence[Row], bool], Awaitable[int]]
"""Puts rows into the table, and is told whether they are the last; returns how many it has taken."""


class FromClient:
    """Parses and inserts the data of COPY FROM STDIN. Implements `query.prepared.CopyIn`.

    Args:
        table: The table's name, for error messages.
        targets: The copied columns.
        together: The number of rows in the first batches.
    """

    def __init__(
        self,
        options: CopyOptions,
        table: str,
        targets: Sequence[Column],
        settings: Settings,
        insert: Insert,
        together: int = ROWS_IN,
    ) -> None:
        self.binary = options.format == "binary"
        self.columns = len(targets)
        self._table = table
        self._targets = targets
        self._settings = settings
        self._insert, self._together = insert, together
        self._lines = LineReader(options, table, [column.name for column in targets])
        self._rows = BinaryReader(table, len(targets))
        self._codecs = [codec_of(column.type, settings) for column in targets]
        self._waiting: list[Row] = []
        self._waiting_bytes = 0
        self._count = 0
        self._is_plain = False  # the last slice was read as a block

    async def write(self, payload: bytes) -> None:
        size = SLICE_BYTES * max(1, self._together // ROWS_IN)  # the worker has no short statements to let pass
        end = 0
        while (at := end) < len(payload):
            if at:
                await trio.lowlevel.checkpoint()
            end += size * BLOCK_SLICES if self._is_plain else size
            await self._read(payload[at:end])

    async def _read(self, payload: bytes) -> None:
        self._waiting_bytes += len(payload)
        if self.binary:
            await self._take([self._from_binary(*row) for row in self._rows.feed(payload)])
            return
        rows = self._lines.feed_block(payload, self._from_columns)
        self._is_plain = rows is not None
        await self._take(self._from_lines(self._lines.feed(payload)) if rows is None else rows)
        self._lines.check()

    async def finish(self) -> str:
        if self.binary:
            await self._take([self._from_binary(*row) for row in self._rows.feed(b"", is_last=True)], is_last=True)
        else:
            rows = self._from_lines(self._lines.feed(b"", is_last=True))
            self._lines.check()
            await self._take(rows, is_last=True)
        return f"COPY {self._count}"

    def fail(self, why: str) -> None:
        raise SqlError("57014", f"COPY from stdin failed: {why}", fields={"W": f"COPY {self._table}"})

    async def _take(self, rows: Sequence[Row], *, is_last: bool = False) -> None:
        self._waiting += rows
        together = max(self._together, min(self._count, GROWN_ROWS_IN))
        is_much = len(self._waiting) >= together or self._waiting_bytes >= BYTES_IN
        if is_last or (self._waiting and is_much):
            waiting, self._waiting, self._waiting_bytes = self._waiting, [], 0
            whole = len(waiting) // ROWS_IN * ROWS_IN
            if whole and not is_last:  # a rest of a few would go in by as many statements as all the others
                waiting, self._waiting = waiting[:whole], waiting[whole:]
            try:
                self._count += await self._insert(waiting, is_last)
            except SqlError as error:
                error.fields.setdefault("W", f"COPY {self._table}")
                raise

    def _from_columns(self, columns: Sequence[Texts]) -> list[Row] | None:
        """Convert fields by the column. Return None if one is invalid, because only the first may be reported."""
        from query.copying.column_readers import read_column

        try:
            values = [read_column(*each, self._settings) for each in zip(columns, self._targets, strict=True)]
        except SqlError:
            return None
        return list(zip(*values, strict=True))

    def _from_lines(self, lines: Sequence[Line]) -> list[Row]:
        fields = [line.fields for line in lines]
        are_whole = len(lines) >= COLUMN_ROWS_MIN and set(map(len, fields)) == {self.columns}
        rows = self._from_columns(list(zip(*fields, strict=True))) if are_whole else None
        return rows or list(map(self._field_by_field, lines))

    def _field_by_field(self, line: Line) -> Row:
        """Convert a line, and name the column in an error."""
        values: list[Value] = []
        for codec, column, field in zip(self._codecs, self._targets, line.fields, strict=False):
            try:
                values.append(None if field is None else codec.read_text(field, column.typmod, self._settings))
            except SqlError as error:
                error.fields["W"] = (
                    f'COPY {self._table}, line {line.number}, column {column.name}: "{shown(field or "")}"'
                )
                raise
        if len(values) < len(self._targets):
            line.complete([column.name for column in self._targets], self._table)
        return tuple(values)

    def _from_binary(self, number: int, fields: Sequence[bytes | None]) -> Row:
        values: list[Value] = []
        for codec, column, field in zip(self._codecs, self._targets, fields, strict=True):
            try:
                values.append(None if field is None else codec.read_binary(field, column.typmod))
            except SqlError as error:
                error.fields["W"] = f"COPY {self._table}, line {number}, column {column.name}"
                raise
        return tuple(values)


class ToClient:
    """Formats the rows of COPY TO STDOUT. Implements `query.prepared.CopyOut`.

    Args:
        source: The query whose rows are copied.
    """

    def __init__(self, options: CopyOptions, source: Execution, settings: Settings) -> None:
        columns: Sequence[ResultColumn] = source.columns or ()
        self.binary = options.format == "binary"
        self.columns = len(columns)
        self.count = 0
        self._source = source
        self._write = binary_writer(columns, settings) if self.binary else line_writer(options, columns, settings)
        self._first = HEADER if self.binary else header(options, columns) if options.header else b""
        self._is_over = False

    async def read(self) -> Sequence[bytes]:
        if self._is_over:
            return ()
        rows = await self._source.fetch(ROWS_OUT)
        self.count += len(rows)
        written = self._write(rows)
        if self._first and self.binary and written:
            written[0] = self._first + written[0]
        elif self._first:
            written.insert(0, self._first)
        self._first = b""
        if len(rows) < ROWS_OUT:
            self._is_over = True
            if self.binary:
                written.append(END)
        return written


class CopyingOut:
    """The portal (`query.prepared.Execution`) of a COPY TO statement."""

    columns: tuple[ResultColumn, ...] | None = None

    def __init__(self, copy: ToClient, source: Execution) -> None:
        self.copy: CopyOut = copy
        self._copied = copy
        self._source = source

    @property
    def tag(self) -> str:
        return f"COPY {self._copied.count}"

    async def fetch(self, limit: int) -> Sequence[Row]:
        return ()

    def close(self) -> None:
        self._source.close()


class CopyingIn:
    """The portal (`query.prepared.Execution`) of a COPY FROM statement. `CopyIn.finish` returns its command tag."""

    columns: tuple[ResultColumn, ...] | None = None

    def __init__(self, copy: CopyIn) -> None:
        self.copy: CopyIn = copy
        self.tag = ""

    async def fetch(self, limit: int) -> Sequence[Row]:
        return ()

    def close(self) -> None:
        """It holds nothing."""
