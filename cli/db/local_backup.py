"""`freecloud db backup --local`: read this node's own copy of the built-in database, which needs no quorum."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli import output
from daemon.sql.dump.other_engines import is_freecloud
from mesh.errors import FreecloudError, UnavailableError, UsageError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.status import Status
    from daemon.sql.sql_session import SqlSession

NO_HOLDER = "no holder of shard"
"""The start of the message with which a read of a sharded table fails."""

OTHER_ENGINES = "a managed PostgreSQL database needs a quorum, and an attached one has no copy on this node"


def read_locally(session: SqlSession, client: Client, database: str | None) -> None:
    """Make the session read the node's copy, and warn of its age.

    Raises:
        UsageError: The database is not one of the built-in engine.
    """
    if not is_freecloud(session.rows):
        hint = "back it up without --local"
        raise UsageError(f"--local cannot save {database}, which is on PostgreSQL", why=OTHER_ENGINES, hint=hint)
    list(session.rows("SET freecloud.read_level = local"))
    status: Status = client.get("/v1/status")
    output.warn(f"this is {status['node']['name']}'s own copy; {describe_age(status)}")
    if database is None and "postgres" in status:
        output.warn("this backup lacks the data of the apps and databases on the managed PostgreSQL server")


def describe_age(status: Status) -> str:
    """Say which changes the node's copy may lack."""
    age_s = status["quorum"]["age_s"]
    if age_s is None:
        started = output.age(status["node"]["uptime_s"])
        return f"it has seen no leader since it started {started} ago, so it may lack all changes since it last ran"
    if status["quorum"]["has_quorum"]:
        return "it may lack the changes that the node is still receiving from the leader"
    return f"there is no quorum, and it may lack the changes of the last {output.age(age_s)} or more"


def hint_for(error: FreecloudError, client: Client, *, is_local: bool) -> str:
    """Return advice for a backup that failed because something is unreachable, or "" if there is none."""
    if error.what.startswith(NO_HOLDER):
        return (
            "the backup needs all rows of the sharded tables, so none was written; start a holder (see `freecloud db "
            "shards`), or run `freecloud recover` if the holders are lost"
        )
    try:
        status: Status = client.get("/v1/status")
    except UnavailableError:  # the first error already says that the node is unreachable
        return ""
    if status["quorum"]["has_quorum"]:
        return ""
    if is_local:
        return f"--local saves only databases of the built-in engine: {OTHER_ENGINES}"
    return "start the other nodes, or add --local to save this node's copy of a built-in database, which may be old"
