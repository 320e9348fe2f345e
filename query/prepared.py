"""Prepared statements, their executions and their result rows, as sessions, cursors and client protocols share them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.types import Value

Row = tuple[Value, ...]


@dataclass(frozen=True, slots=True)
class ResultColumn:
    """A result column, as RowDescription reports it to the client."""

    name: str
    type: int
    typmod: int = -1
    table: int = 0  # whose column it is, if it is one
    number: int = 0
    collation: str = ""  # for procedural code, like `fields`; see `Output`
    fields: tuple[tuple[str, int, int, str], ...] = ()


class Prepared(Protocol):
    """A parsed and analyzed statement. It may be executed many times, even after the catalog has changed."""

    @property
    def text(self) -> str: ...

    @property
    def parameter_types(self) -> tuple[int, ...]: ...

    @property
    def columns(self) -> tuple[ResultColumn, ...] | None:
        """What its rows have; None: it gives none."""

    @property
    def source(self) -> str:
        """What the client has said to prepare it."""

    @property
    def is_from_sql(self) -> bool:
        """By PREPARE, and not by the protocol."""

    @property
    def is_binary(self) -> bool:
        """Its rows go out in binary unless a client says otherwise: FETCH, from a BINARY cursor."""

    @property
    def failure(self) -> SqlError | None:
        """It can only fail, with this."""


class Execution(Protocol):
    """The interface to a running statement (a portal, in PostgreSQL's terms), from which the caller fetches rows."""

    @property
    def columns(self) -> tuple[ResultColumn, ...] | None: ...

    @property
    def tag(self) -> str:
        """Once there are no more rows: "SELECT 5", "INSERT 0 1". After COPY FROM it is `CopyIn.finish` that tells."""

    @property
    def copy(self) -> CopyIn | CopyOut | None:
        """What COPY is to be given, or gives, instead of rows."""

    async def fetch(self, limit: int) -> Sequence[Row]:
        """The next rows, at most so many; fewer: there are no more, and `tag` is known."""

    def close(self) -> None:
        """No more is wanted of it."""


class CopyIn(Protocol):
    """The interface to a running COPY … FROM STDIN, to which the caller writes the client's data."""

    binary: bool
    columns: int

    async def write(self, payload: bytes) -> None:
        """What the client has sent, cut anywhere."""

    async def finish(self) -> str:
        """All was sent; returns the tag."""

    def fail(self, why: str) -> None:
        """The client has given up: raises 57014."""


@runtime_checkable
class CopyOut(Protocol):
    """The interface to a running COPY … TO STDOUT, from which the caller reads the data for the client."""

    binary: bool
    columns: int

    async def read(self) -> Sequence[bytes]:
        """Some rows, each as PostgreSQL sends it in a message of its own; none: that was all, and `tag` is known.

        In the binary format the header stands before the first row, in one piece with it, and the end comes alone.
        """
