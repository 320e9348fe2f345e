"""The rows and results of SQL statements."""

from __future__ import annotations

from typing import Any, ClassVar, SupportsIndex

from freecloud.documents.database import QueryColumn, QueryResult
from freecloud.values import decoder


class Row(tuple[Any, ...]):
    """A tuple whose values are also available by column name: `row[0]`, `row["id"]` or `dict(row)`."""

    __slots__ = ()
    _positions: ClassVar[dict[str, int]] = {}

    def __getitem__(self, key: str | SupportsIndex | slice) -> Any:
        return super().__getitem__(self._positions[key] if isinstance(key, str) else key)

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore_row, (self._positions, tuple(self))

    def keys(self) -> list[str]:
        """Return the column names. A repeated name stands for its first column."""
        return list(self._positions)


class Result(list[Row]):
    """All rows of a statement.

    Attributes:
        columns: The name and the PostgreSQL type of each column.
        tag: The command tag, such as `INSERT 0 1`.
        notices: The database's notices and warnings.
    """

    def __init__(self) -> None:
        super().__init__()
        self.columns: list[QueryColumn] = []
        self.tag = ""
        self.notices: list[str] = []

    @property
    def row_count(self) -> int:
        """The number of rows that the statement returned or changed."""
        count = self.tag.rpartition(" ")[2]
        return int(count) if count.isdigit() else len(self)


class RowReader:
    """Decodes the parts of one statement's result."""

    def __init__(self, first: QueryResult) -> None:
        self.columns = first["columns"] or []
        self._decoders = [decoder(column["type"]) for column in self.columns] or [str]  # COPY has no columns
        positions: dict[str, int] = {}
        for position, column in enumerate(self.columns):
            positions.setdefault(column["name"], position)
        self._row = _row_class(positions)

    def rows(self, part: QueryResult) -> list[Row]:
        texts: list[list[Any]] = part["rows"]
        return [
            self._row([text if text is None else read(text) for read, text in zip(self._decoders, row, strict=False)])
            for row in texts
        ]


def _row_class(positions: dict[str, int]) -> type[Row]:
    return type("Row", (Row,), {"__slots__": (), "_positions": positions})


def _restore_row(positions: dict[str, int], values: tuple[Any, ...]) -> Row:
    return _row_class(positions)(values)
