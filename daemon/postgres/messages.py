"""The RPCs and tunnels of the managed PostgreSQL server."""

from __future__ import annotations

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import MissingError
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from scheduler.postgres.model import MESSAGES, Report

SESSION_TUNNEL, REPLICATION_TUNNEL = "postgres-session", "postgres-replication"
DUMP_TUNNEL, SIDE_LINK_TUNNEL = "postgres-dump", "postgres-side-link"


@MESSAGES.message("postgres.get-report")
@dataclass(frozen=True, slots=True)
class GetReport:
    """Asks a node for the state of its member."""


GET_REPORT = Method("postgres.get-report", GetReport, Report, MESSAGES, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


@MESSAGES.message("postgres.stall", level=31)
@dataclass(frozen=True, slots=True)
class Stall:
    """Says whether the primary has stopped accepting writes, because no replica acknowledges them."""

    reason: str = ""  # empty while it accepts them
    backends: tuple[int, ...] = ()  # the pids of the sessions whose commits wait


AWAIT_STALL = Method("postgres.await-stall", Stall, Stall, MESSAGES, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
"""Is answered when the primary's state differs from the one in the request, or else after some seconds."""


@MESSAGES.message("postgres.inspect")
@dataclass(frozen=True, slots=True)
class Inspect:
    lines: int = 0  # of the log


@MESSAGES.message("postgres.inspection")
@dataclass(frozen=True, slots=True)
class Inspection:
    """The copies and the log on one node's disk."""

    root: str
    copies: tuple[str, ...]  # the ids of its members and former members that have a data directory
    log: bytes = b""
    wal_ends: tuple[tuple[str, int, int], ...] = added(30, ())  # a copy's id, timeline and position


INSPECT = Method("postgres.inspect", Inspect, Inspection, MESSAGES, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


@MESSAGES.message("postgres.create-here")
@dataclass(frozen=True, slots=True)
class Create:
    """A request to create the server on the receiver, unless the mesh has one."""

    major: str


CREATE = Method("postgres.create", Create, Report, MESSAGES, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


def no_server() -> MissingError:
    hint = "deploy an app with `database: {engine: postgres}`, or run `freecloud db postgres create NAME`"
    return MissingError("this mesh has no PostgreSQL server", hint=hint, code="postgres.no-server")
