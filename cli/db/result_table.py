"""Prints SQL results as an aligned table, with column widths taken from the first rows."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from cli import output
from cli.layout import GAP, columns, fitted, padded, width
from daemon.base.escaping import clean, one_line
from daemon.sql.copy_output import copied_bytes

if TYPE_CHECKING:
    from daemon.documents.database import QueryResult

ROWS_MEASURED = 1_000
"""Whoever has more rows sees the first of them before the last one has come."""


class ResultTable:
    """Prints query results as tables, streaming each batch of rows as it arrives."""

    def __init__(self) -> None:
        self.rows = 0  # of this result
        self._has_ended = False
        self._names: list[str] = []
        self._waiting: list[list[str]] = []
        self._widths: list[int] = []

    def take(self, part: QueryResult) -> None:
        """Print what can be printed of it; `tag` ends a result."""
        for notice in part["notices"]:
            output.note(notice)
        if self._has_ended:
            self.rows, self._widths = 0, []
        self._has_ended = part["tag"] is not None
        if part["columns"] is not None:
            self._names = [one_line(column["name"]) for column in part["columns"]]
        self.rows += len(part["rows"])
        if not self._names:  # the lines of COPY … TO STDOUT, or rows without columns
            if sys.stdout.isatty():
                sys.stdout.write(clean("".join(f"{line}\n" for row in part["rows"] for line in row)))
            elif part["rows"]:
                sys.stdout.buffer.write(copied_bytes(part))
            sys.stdout.flush()
            return
        self._waiting += [[_cell(value) for value in row] for row in part["rows"]]
        if len(self._waiting) >= ROWS_MEASURED or self._has_ended:
            self._print()
        if self._has_ended:
            self._names = []

    def _print(self) -> None:
        rows, self._waiting = self._waiting, []
        if not self._widths:
            self._widths = [
                max(width(name), *(width(row[place]) for row in rows), 0) for place, name in enumerate(self._names)
            ]
            if sys.stdout.isatty() and sum(self._widths) + len(GAP) * len(self._widths) > columns(sys.stdout):
                self._print_fitted(rows)
                return
            self._print_line(self._names, "dim")
        for row in rows:
            self._print_line(row)
        sys.stdout.flush()

    def _print_line(self, cells: Sequence[str], colour: str = "") -> None:
        line = GAP.join(padded(cell, size) for cell, size in zip(cells, self._widths, strict=True)).rstrip()
        output.write(line, colour)
        output.write("\n")

    def _print_fitted(self, rows: Sequence[Sequence[str]]) -> None:
        """What is wider than the terminal: the last columns go below their row."""
        for cells, below in fitted(self._names, rows, columns(sys.stdout)):
            sys.stdout.write("\n".join([GAP.join(cells).rstrip(), *below]) + "\n")
        self._widths = []
        sys.stdout.flush()


def _cell(value: str | float | bool | None) -> str:
    if value is None:
        return "NULL"
    if isinstance(value, bool):
        return "true" if value else "false"
    return one_line(str(value))
