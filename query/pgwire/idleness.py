"""Detects sessions that are idle in a transaction by polling, because a timer would slow down every statement."""

from __future__ import annotations

from query.backend import Session
from query.limits import Limit
from query.pgwire.framing import FatalError
from query.pgwire.protocol import ServerProtocol
from query.pgwire.socket_transport import SocketTransport


class IdleWatch:
    """Enforces one connection's idle-in-transaction timeout by periodic checks.

    It counts from the first check that finds the session idle, so it never fires early.
    """

    def __init__(self, protocol: ServerProtocol, line: SocketTransport, session: Session) -> None:
        self._protocol = protocol
        self._line = line
        self._session = session
        self._seen: tuple[int, int] | None = None
        self._since = 0.0

    def look(self, now: float, idle_s_max: float) -> None:
        """End the connection if nothing has happened in its transaction for so long."""
        line, statement = self._line, self._session.idle_behind()
        if statement is None or not line.is_receiving or self._protocol.is_copying:
            self._seen = None
        elif (seen := (line.receives, statement)) != self._seen:  # what is answered at once ends no `receive`
            self._seen, self._since = seen, now
        elif now - self._since >= idle_s_max:
            what = "terminating connection due to idle-in-transaction timeout"
            line.end(FatalError("25P03", what, hint=Limit.IDLE_TRANSACTION.hint))
