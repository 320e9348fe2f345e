"""The session interface that the front ends use: the PostgreSQL wire protocol and the HTTP API.

Values cross it in stored form (`query.types`), and the front end converts them with `query.values`. Every call may
raise `SqlError`, or another `FreecloudError` for a cluster failure.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, MutableMapping, Sequence
from enum import Enum
from typing import Protocol

from mesh.dataclass import dataclass
from query.context.settings import Settings
from query.errors import SqlError
from query.prepared import Execution, Prepared, Row
from query.types import Value


class TransactionStatus(Enum):
    """A session's transaction status. The values are the letters of ReadyForQuery."""

    IDLE = "I"
    OPEN = "T"  # in a transaction block
    FAILED = "E"  # in one that can only be rolled back


@dataclass(frozen=True, slots=True)
class Notice:
    """A warning or informational message for the client."""

    severity: str  # NOTICE, WARNING …
    sqlstate: str
    text: str
    detail: str = ""
    hint: str = ""
    position: int = 0  # in the statement, from 1


Tell = Callable[[str | None], None]
"""Is called with the tag of a statement, or None, as `Session.done_now` would have returned it."""


class Session(Protocol):
    """One client's SQL session. One task uses it at a time, but any task may call `cancel`."""

    @property
    def standing(self) -> TransactionStatus: ...

    @property
    def settings(self) -> Settings: ...

    @property
    def process_number(self) -> int:
        """What `pg_backend_pid` says; no two sessions of one process have the same at a time."""

    @property
    def statements(self) -> MutableMapping[str, Prepared]:
        """By name: those of the protocol's Parse, which it puts here and takes away, and those of PREPARE."""

    @property
    def cursors(self) -> Mapping[str, Execution]:
        """Those of DECLARE: clients ask by the protocol what they give."""

    def as_cursor(self, name: str, prepared: Prepared, rows: Execution) -> Execution | None:
        """Have SQL see a portal that has a name, as a cursor. Its rows come from what is returned then; None: it is
        none of a query, or ends with its statement."""

    def close_cursor(self, name: str) -> None:
        """As CLOSE does; without an error if there is none."""

    def may_end(self, prepared: Prepared) -> bool:
        """Whether a transaction that has failed still takes this statement."""

    async def split(self, script: str) -> Sequence[str]:
        """The statements of a simple query."""

    async def prepare(self, text: str, parameter_types: Sequence[int]) -> Prepared:
        """Understand one statement; 0 among the types, or too few of them, leaves it to the statement."""

    async def parsed(self, prepared: Prepared, *, is_kept: bool) -> Prepared:
        """What `prepare` has just made, for a client that goes by its types. If it `is_kept`, they are made sure of,
        which may wait; else it fails with 40001 should they turn out to be old."""

    def is_old(self, prepared: Prepared) -> bool:
        """Whether the catalog has changed since it was understood, so that `renew` has to be asked."""

    async def renew(self, prepared: Prepared) -> None:
        """Understand it anew; raises if it means nothing any more, or gives other columns."""

    async def execute(self, prepared: Prepared, parameters: Sequence[Value], *, is_last: bool = False) -> Execution:
        """Begin to execute it. Without BEGIN it is part of a transaction that ends with `finish`.

        Args:
            is_last: `finish` comes next; so the statement can be committed here, and tried again if that is refused.
        """

    def rows_now(self, prepared: Prepared, parameters: Sequence[Value]) -> Sequence[Row] | None:
        """All rows of a query by itself, if they are there within some microseconds; None: `execute` it."""

    def rows_soon(
        self, prepared: Prepared, parameters: Sequence[Value], tell: Callable[[Sequence[Row] | None, bool], None]
    ) -> bool:
        """Try `rows_now` again after a read barrier, if that may help. Return False to `execute` the query instead.

        `tell` gets the result of `rows_now` later, and whether the barrier passed. If it failed, `execute` raises why.
        """

    def set_confirmed(self, is_confirmed: bool) -> None:
        """Set whether a read barrier has passed since the client sent the next statement, which then needs none."""

    def done_now(self, prepared: Prepared, parameters: Sequence[Value], tell: Tell) -> str | None:
        """The tag of a statement without rows, if it could be carried out in a moment. None: `execute` it; either
        nothing has happened, or that raises what has. "": others have to agree, and `tell` is called then."""

    async def finish(self) -> None:
        """Sync, or the end of a simple query: commit what was done outside of a transaction block, or raise."""

    def fail(self) -> None:
        """An error was told to the client: undo what `finish` would commit; a transaction block has failed."""

    def idle_s_max(self) -> float:
        """How long a client may say nothing, as the session stands now; inf: for ever."""

    def idle_behind(self) -> int | None:
        """A number that changes with each statement, while the node's limit on an idle transaction applies, which
        `idle_s_max` leaves out. None: there is no transaction block, it is at work, or has a limit of its own."""

    def statement_s_max(self) -> float:
        """How long one message may be answered with rows that are still being found; inf: for ever, as for those of a
        change, which may be committed by now."""

    def take_notices(self) -> Sequence[Notice]:
        """What is to be told since the last call."""

    def take_reports(self) -> Sequence[tuple[str, str]]:
        """Parameters that clients are told of (GUC_REPORT), and that have changed since the last call; all at first."""

    def cancel(self) -> None:
        """Whatever is under way ends soon with 57014; from any task."""

    def end_by(self, end: Callable[[SqlError | None], None]) -> None:
        """What closes the connection, for `pg_terminate_backend`."""

    async def close(self) -> None:
        """The client is gone."""
