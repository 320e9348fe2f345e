"""SQL's limits by their codes (docs/limits.md), and how an error names one.

Clients act on the SQLSTATE, and some compare PostgreSQL's words. So the code stands in the hint, which also comes
unchanged from the worker; errors are counted by it where they are told.
"""

from __future__ import annotations

from enum import Enum


class Limit(Enum):
    """A code, and what to do about it."""

    CONNECTIONS = "limit.sql-connections", "use a pool, or raise sql_connections"
    CONNECTIONS_A_ROLE = "limit.sql-connections-a-role", "use a pool, or raise sql_connections_a_role"
    LOGINS = "limit.sql-logins", "connect again"
    LOGIN_TIME = "limit.sql-login-time", "raise sql_login_s"
    MESSAGE = "limit.sql-message", "send less at a time; for statements and values raise sql_message_mib"
    SEND_TIME = "limit.sql-send-time", "read on, or raise sql_send_s"
    PREPARED = "limit.sql-prepared", "DEALLOCATE some, or raise sql_prepared"
    PORTALS = "limit.sql-portals", "CLOSE some, or raise sql_portals"
    IDLE_TRANSACTION = (
        "limit.sql-idle-transaction",
        "SET idle_in_transaction_session_timeout, or raise sql_idle_transaction_s",
    )
    IDLE_SNAPSHOT = "limit.sql-idle-snapshot", "use READ COMMITTED, or raise sql_idle_snapshot_s"
    MEMORY = "limit.sql-memory", "do less at a time, or raise sql_memory_mib"
    SPILL = "limit.sql-spill", "sort or keep fewer rows at a time, or raise sql_spill_mib"
    DISK = "limit.sql-disk", "free some space; what is beyond disk_copies_percent is left to the ledger"
    TEXT = "limit.sql-text", "give the values as arrays, or by COPY"
    DEPTH = "limit.sql-depth", "nest less, and have fewer terms in one expression or UNION"
    PARAMETERS = "limit.sql-parameters", "give the values as arrays, or by COPY"
    ROW = "limit.sql-row", "keep large values as files (freecloud storage), or in several rows"
    DEFINITIONS = "limit.sql-definitions", "write shorter definitions, and fewer in one transaction"
    STAGED = "limit.sql-staged", "change fewer rows in one transaction"

    def __init__(self, code: str, advice: str) -> None:
        self.code = code
        self.hint = f"This is {code}: {advice}."


_BY_HINT = {limit.hint: limit for limit in Limit}


def limit_named(hint: str) -> Limit | None:
    """That of an error with this hint; None: it is about none."""
    return _BY_HINT.get(hint)
