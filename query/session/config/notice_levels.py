"""Filter notices by `client_min_messages`."""

from __future__ import annotations

from query.backend import Notice
from query.context.parameters import Parameters

LEVELS = ("debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error")
"""The values of `client_min_messages`, from least to most severe."""


def is_heard(parameters: Parameters, notice: Notice) -> bool:
    """Return whether `client_min_messages` lets a notice through. INFO always passes."""
    level = {"debug": "debug1", "info": "error"}.get(severity := notice.severity.lower(), severity)
    return LEVELS.index(level) >= LEVELS.index(parameters.value("client_min_messages") or "notice")
