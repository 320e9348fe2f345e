"""Resource limits that protect SQL clients from each other. Exceeding one gives an error that names it."""

from __future__ import annotations

import time
from collections.abc import Callable, Sized

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.limits import Limit


@dataclass(frozen=True, slots=True)
class WireLimits:
    """The PostgreSQL-protocol server's limits, such as on connections, message sizes and prepared statements.

    The limits on connections and wrong passwords apply across connections, and the rest to each one.
    """

    connections_max: int = 200  # PostgreSQL's max_connections; beyond it 53300
    connections_a_role_max: int = 50  # but for superusers
    wrong_passwords_max: int = 10  # within a minute, before anybody has to wait
    login_bytes_max: int = 10_000
    """Of a message before the login is over: PostgreSQL's MAX_STARTUP_PACKET_LENGTH."""
    login_s: float = 60.0  # PostgreSQL's authentication_timeout
    small_bytes_max: int = 10_000
    """Of messages that carry a name at most: PostgreSQL's PQ_SMALL_MESSAGE_LIMIT."""
    message_bytes_max: int = 64 * 1024 * 1024
    statements_max: int = 5_000
    portals_max: int = 1_000
    stalled_s: float = 300.0
    """A client that has not read on for so long is given up: its result holds an old state of the tables."""
    idle_transaction_s: float = 60.0
    """What `idle_in_transaction_session_timeout` is where nobody has set it."""
    idle_snapshot_s: float = 600.0
    """Whatever was set, in a transaction that goes on seeing an old state: while it does, what is written to the
    tables can't be brought from SQLite's log into the file, and the log grows."""

    def check_statements(self, statements: Sized) -> None:
        """Raise 53400 unless there is room for another one with a name."""
        if len(statements) >= self.statements_max:
            raise SqlError(
                "53400", f"too many prepared statements (limit {self.statements_max})", hint=Limit.PREPARED.hint
            )

    def check_portals(self, portals: Sized) -> None:
        """Likewise; cursors are portals."""
        if len(portals) >= self.portals_max:
            raise SqlError(
                "53400", f"too many open portals and cursors (limit {self.portals_max})", hint=Limit.PORTALS.hint
            )


DEFAULT_LIMITS = WireLimits()


class StreamingTimeout:
    """Enforces `statement_timeout` across all batches of a streamed result.

    Args:
        limit_s: Returns the timeout. It counts from the first batch, so a short result never reads the clock.
    """

    def __init__(self, limit_s: Callable[[], float]) -> None:
        self._limit_s = limit_s
        self._ends: float | None = None

    def check(self) -> None:
        """A block was sent, and there are more. Raises 57014 if the time is over."""
        if self._ends is None:
            self._ends = time.monotonic() + self._limit_s()
        elif time.monotonic() >= self._ends:
            raise SqlError("57014", "canceling statement due to statement timeout")
