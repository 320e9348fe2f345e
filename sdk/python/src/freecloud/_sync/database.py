# Generated from freecloud/_async/database.py by `make docs`. Do not edit.
"""SQL on the built-in engine and the managed PostgreSQL server."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any

from freecloud._request import Request
from freecloud._sync.responses import Response, Stream
from freecloud._sync.session import Session
from freecloud.documents.database import QueryResult
from freecloud.results import Result, Row, RowReader
from freecloud.values import encode, type_of

STATEMENT_S = 600.0
NOTICES_MAX = 1000


class Rows(Stream[Row]):
    """The rows of a running query. Closing it early cancels the query.

    Attributes:
        columns: The name and the PostgreSQL type of each column.
        tag: The command tag; None until the statement has finished.
        notices: The database's latest notices and warnings.
    """

    def __init__(self, response: Response, first: QueryResult) -> None:
        super().__init__(response)
        self._reader = RowReader(first)
        self._rows = deque(self._reader.rows(first))
        self.columns, self.tag, self.notices = self._reader.columns, first["tag"], first["notices"]

    def _next(self) -> Row | None:
        while not self._rows:
            if (part := self._next_part()) is None:
                return None
            self._rows.extend(self._reader.rows(part))
        return self._rows.popleft()

    def _next_part(self) -> QueryResult | None:
        if self.tag is not None:
            return None
        part = _part(self._response)
        self.tag, self.notices = part["tag"], (self.notices + part["notices"])[-NOTICES_MAX:]
        if self.tag is not None:
            self._response.line()  # the end of the response frees the connection for reuse
        return part


class Database:
    """Runs SQL. Each call is a session of its own."""

    def __init__(self, session: Session) -> None:
        self._session = session

    def query(
        self,
        sql: str,
        *parameters: object,
        database: str | None = None,
        role: str | None = None,
        read_only: bool = False,
        timeout: float = STATEMENT_S,
    ) -> Result:
        """Run a statement, and return all of its rows, up to 64 MiB.

        Without parameters and `read_only`, `sql` may hold several statements; the result is that of the last.

        Args:
            parameters: The values of $1, $2 and so on.
            read_only: Let the node refuse writes, so that the statement can be repeated at another node.
            timeout: Seconds to wait for each part of the result.
        """
        request = _request(sql, parameters or None, database, role, read_only, timeout)
        return self._session.fetch(request, _result)

    def stream(
        self,
        sql: str,
        *parameters: object,
        database: str | None = None,
        role: str | None = None,
        timeout: float = STATEMENT_S,
    ) -> Rows:
        """Start one query, and return an iterator over its rows.

        It is read-only, because a write would be rolled back silently if its rows were not read.
        """
        return self._session.open(_request(sql, parameters, database, role, True, timeout), _rows)


def _request(
    sql: str,
    parameters: Sequence[object] | None,
    database: str | None,
    role: str | None,
    read_only: bool,
    timeout: float,
) -> Request:
    body: dict[str, Any] = {"sql": sql, "database": database, "role": role, "as_text": True, "read_only": read_only}
    if parameters is not None:
        body["parameters"] = [encode(value) for value in parameters]
        if any(types := [type_of(value) for value in parameters]):
            body["parameter_types"] = types
    return Request("POST", "/v1/db/query", body=body, repeatable=read_only, timeout=timeout)


def _part(response: Response) -> QueryResult:
    part: QueryResult | None = response.line()
    if part is None:
        raise response.cut("the statement did not finish")
    return part


def _rows(response: Response) -> Rows:
    first = _part(response)
    if first["tag"] is not None:
        response.line()  # frees the connection, even if the caller ignores the rows
    return Rows(response, first)


def _result(response: Response) -> Result:
    result, reader = Result(), None
    part: QueryResult | None = _part(response)
    while part is not None:
        response.check_size()
        if reader is None:
            reader = RowReader(part)
            result.clear()
            result.columns = reader.columns
        result += reader.rows(part)
        result.notices += part["notices"]
        if part["tag"] is None:
            part = _part(response)
        else:
            result.tag, reader = part["tag"], None
            part = response.line()
    return result
