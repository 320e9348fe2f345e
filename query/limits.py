"""The codes of SQL resource limits (docs/reference/resource-limits.md), and the error hints that carry them.

Clients depend on the SQLSTATE and sometimes on PostgreSQL's message, so the limit's code goes in the hint. The hint
also arrives unchanged from the worker process for slow statements. Errors are counted by that code when they are sent
to the client.
"""

from __future__ import annotations

from enum import Enum


class Limit(Enum):
    """A resource limit of the SQL engine: its identifying code, and advice for a user who reaches it."""

    CONNECTIONS = "limit.sql-connections", "Use a connection pool, or raise sql_connections"
    CONNECTIONS_A_ROLE = "limit.sql-connections-a-role", "Use a connection pool, or raise sql_connections_per_role"
    LOGINS = "limit.sql-logins", "Too many logins are in progress; connect again"
    LOGIN_TIME = "limit.sql-login-time", "Log in faster, or raise sql_login_s"
    MESSAGE = "limit.sql-message", "Send smaller messages; for large statements or values, raise sql_message_mib"
    SEND_TIME = "limit.sql-send-time", "Read results faster, or raise sql_send_s"
    PREPARED = "limit.sql-prepared", "DEALLOCATE unused statements, or raise sql_prepared"
    PORTALS = "limit.sql-portals", "CLOSE unused cursors, or raise sql_portals"
    IDLE_TRANSACTION = (
        "limit.sql-idle-transaction",
        "SET idle_in_transaction_session_timeout, or raise sql_idle_transaction_s",
    )
    IDLE_SNAPSHOT = "limit.sql-idle-snapshot", "Use READ COMMITTED, or raise sql_idle_snapshot_s"
    MEMORY = "limit.sql-memory", "Process less data per statement, or raise sql_memory_mib"
    SPILL = "limit.sql-spill", "Sort or hold fewer rows at a time, or raise sql_spill_mib"
    DISK = "limit.sql-disk", "Free disk space; space above disk_copies_percent is reserved for the Raft log"
    TEXT = "limit.sql-text", "Pass the values as arrays, or load them with COPY"
    DEPTH = "limit.sql-depth", "Reduce nesting, or use fewer terms in one expression or UNION"
    PARAMETERS = "limit.sql-parameters", "Pass the values as arrays, or load them with COPY"
    ROW = "limit.sql-row", "Store large values as files with `freecloud storage`, or split them across rows"
    DEFINITIONS = "limit.sql-definitions", "Use shorter DDL statements, and fewer per transaction"
    STAGED = "limit.sql-staged", "Change fewer rows per transaction"

    def __init__(self, code: str, advice: str) -> None:
        self.code = code
        self.hint = f"{advice} ({code})."


_BY_HINT = {limit.hint: limit for limit in Limit}


def limit_named(hint: str) -> Limit | None:
    """That of an error with this hint; None: it is about none."""
    return _BY_HINT.get(hint)
