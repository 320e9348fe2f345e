"""The state of a session that concerns triggers: their nesting level, and `session_replication_role`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from query.context.settings import StatementContext

DEPTH = ContextVar("trigger_depth", default=0)
"""Each session is a task of its own, and the threads that run its queries inherit the value."""


def is_replica(moment: StatementContext) -> bool:
    return moment.session is not None and moment.session.parameter("session_replication_role") == "replica"


@contextmanager
def one_level_deeper() -> Iterator[None]:
    token = DEPTH.set(DEPTH.get() + 1)
    try:
        yield
    finally:
        DEPTH.reset(token)
