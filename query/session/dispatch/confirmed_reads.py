"""The fast path for short queries on a node without a read lease: they run in the callback of a read barrier."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

import trio

from mesh.errors import FreecloudError
from query.access import NEWEST_S
from query.errors import SqlError
from query.execution.planning.plans import PreparedStatement
from query.execution.transaction import READ_COMMITTED
from query.prepared import Row
from query.session.config.read_levels import STRONG
from query.session.dispatch.fast_path import rows_now
from query.session.state import SessionState
from query.types import Value

logger = logging.getLogger(__name__)


def rows_soon(
    state: SessionState,
    prepared: PreparedStatement,
    parameters: Sequence[Value],
    tell: Callable[[Sequence[Row] | None, bool], None],
) -> bool:
    """Try `rows_now` again after a read barrier; see `Session.rows_soon`."""
    access, short = state.shared.access, prepared.short
    if short is None or short.stored is not state.shared.catalogs.newest or state.bearings.read_level != STRONG:
        return False
    if (state.transaction is not None and state.transaction.isolation != READ_COMMITTED) or access.is_newest():
        return False
    shard = short.keyed.shard(parameters) if short.keyed else None
    if shard is not None and state.shared.short_reads.lookups().is_elsewhere(shard):
        return False  # `rows_after` requests the key during the barrier
    found: Sequence[Row] | None = None

    def read() -> None:
        nonlocal found
        try:
            if state.process_number in state.shared.known:  # otherwise the session was closed meanwhile
                found = rows_now(state, prepared, parameters)
        except SqlError:
            return  # the general path reports it
        except Exception:  # raising here would end all sessions
            logger.exception("SQL query failed with an internal error after a read barrier")

    def finish(error: FreecloudError | None) -> None:
        try:
            state.tools.runner.refuse_cancelled()
        except SqlError as cancelled:
            error = cancelled
        state.is_active, state.untold = False, error
        if state.process_number in state.shared.known:
            tell(None if error else found, error is None)

    state.tools.runner.begin_statement()
    state.statement, state.is_active = prepared.text, True
    access.read_soon(read, deadline=trio.current_time() + NEWEST_S, tell=finish)
    return True
