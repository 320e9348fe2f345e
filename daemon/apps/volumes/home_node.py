"""Makes this node the one that can hold an app's volumes, because the app's data is here."""

from __future__ import annotations

import trio

from consensus.ledger.features.volume_records import for_volumes
from daemon.apps.volumes import requests
from daemon.apps.volumes.context import LEDGER_S
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from mesh.errors import FailedError, FreecloudError
from scheduler.planning.sharing import users_of

MOVE_S = 3600.0


async def claim_volumes(core: NodeCore, app: str, what: str) -> None:
    """Move an app's volumes here if they are on another node and no app uses them.

    Args:
        what: Begins the message of an error.

    Raises:
        FailedError: They are in use elsewhere, or cannot be moved.
    """
    ledger, me = core.ledger, core.identity.node_id
    await ledger.read_barrier(deadline=deadline_in(LEDGER_S))
    record = ledger.state.volumes.apps.get(app)
    if record is None or (record.node == me and record.operation is None):
        return
    if record.operation is not None:
        raise FailedError(what, why=f"the {record.operation.kind.noun} of its volumes is in progress")
    view = current_view(core)
    place = f"its replica is on {view.name_of(me)}, and its other volumes are on {view.name_of(record.node)}"
    if users_of(view, app):
        raise FailedError(what, why=place)
    try:
        begin = requests.plan_move(view, app, me)
        await ledger.propose(for_volumes(begin), deadline=deadline_in(LEDGER_S))
    except FreecloudError as error:
        hint = f"move those with `freecloud volumes move {app} {view.name_of(me)}`, or delete them"
        raise FailedError(what, why=f"{place}; {error.why or error.what}", hint=hint) from error
    if problem := await _wait_for_outcome(core, begin.operation.id):
        raise FailedError(what, why=f"{place}; their move failed: {problem}")


async def _wait_for_outcome(core: NodeCore, operation: str) -> str:
    """Return the error of an operation when it has ended, or ""."""
    wait, deadline = core.change_signal.reader(), deadline_in(MOVE_S)
    while (outcome := core.ledger.state.volumes.outcome(operation)) is None:
        if trio.current_time() >= deadline:
            return f"it took more than {MOVE_S:g} s"
        await wait(deadline)
    return outcome.error
