"""The role, search path, timeouts and other values that every statement needs, parsed once from session parameters."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from math import inf

from mesh.dataclass import dataclass
from query.context.function_context import ObjectNames
from query.context.parameters import Parameters
from query.context.settings import Settings
from query.session.config.roles import acting_role


@dataclass(frozen=True, slots=True)
class EffectiveSettings:
    parameters: Parameters  # the source of the other fields
    settings: Settings
    role: str  # CURRENT_USER
    search_path: tuple[str, ...]
    limit_s: float  # `statement_timeout`
    lock_limit_s: float  # `lock_timeout`
    quiet_s: float  # `idle_session_timeout`
    open_quiet_s: float  # `idle_in_transaction_session_timeout`
    is_watched: bool  # the node's limit replaces `open_quiet_s`, and needs no timer (`query.pgwire.idleness`)
    read_level: str  # see `query.session.config.read_levels`
    isolation: str  # `default_transaction_isolation`
    is_read_only: bool
    is_replica: bool  # `session_replication_role`
    reported: Mapping[str, str]


def bearings(parameters: Parameters, objects: ObjectNames, watched_s: float) -> EffectiveSettings:
    """Derive a session's effective settings. `watched_s` is the node's own limit for idle transactions."""
    isolation = parameters.value("default_transaction_isolation") or ""
    role = acting_role(parameters)
    open_quiet_s = _limit_s(parameters, "idle_in_transaction_session_timeout")
    return EffectiveSettings(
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
        parameters.value("session_replication_role") == "replica",
        parameters.reported(),
    )


def _limit_s(parameters: Parameters, name: str) -> float:
    limit_ms = parameters.duration_ms(name)
    return limit_ms / 1000 if limit_ms else inf
