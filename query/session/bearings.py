"""What follows from a session's parameters, worked out once: every statement wants to know it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from math import inf

from mesh.dataclass import dataclass
from query.context.function_context import ObjectNames
from query.context.parameters import Parameters
from query.context.settings import Settings
from query.session.roles import acting_role


@dataclass(frozen=True, slots=True)
class Bearings:
    parameters: Parameters  # that all else follows from
    settings: Settings
    role: str  # CURRENT_USER
    search_path: tuple[str, ...]
    limit_s: float  # for a statement
    lock_limit_s: float  # to wait for others' rows
    quiet_s: float  # for a client that says nothing
    open_quiet_s: float  # within a transaction
    is_watched: bool  # there the node's own limit applies instead, which takes no timer (`pgwire.idleness`)
    read_level: str  # see `read_levels`
    isolation: str  # of a transaction that begins without a word about it
    is_read_only: bool
    reported: Mapping[str, str]


def bearings(parameters: Parameters, objects: ObjectNames, watched_s: float) -> Bearings:
    """Those of a session that has these parameters, at a node that ends transactions idle for `watched_s`."""
    isolation = parameters.value("default_transaction_isolation") or ""
    role = acting_role(parameters)
    open_quiet_s = _limit_s(parameters, "idle_in_transaction_session_timeout")
    return Bearings(
        parameters,
        replace(parameters.settings, objects=objects),
        role,
        parameters.search_path(role),
        _limit_s(parameters, "statement_timeout"),
        _limit_s(parameters, "lock_timeout"),
        _limit_s(parameters, "idle_session_timeout"),
        inf if open_quiet_s == watched_s else open_quiet_s,
        open_quiet_s == watched_s,
        parameters.value("freecloud.read_level") or "",
        "read committed" if isolation == "read uncommitted" else isolation,
        parameters.value("default_transaction_read_only") == "on",
        parameters.reported(),
    )


def _limit_s(parameters: Parameters, name: str) -> float:
    limit_ms = parameters.duration_ms(name)
    return limit_ms / 1000 if limit_ms else inf
