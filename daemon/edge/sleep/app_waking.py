"""Gives an app that is scaled to zero its first replica."""

from __future__ import annotations

from contextlib import suppress

import trio

from consensus.ledger.features.autoscale import Autoscale, for_autoscale
from consensus.ledger.ledger import Ledger
from mesh.errors import ConflictError

ATTEMPT_S = 3.0
"""The entry applies only to an app at zero, so an attempt with an unknown outcome can be repeated."""

REASON = "a request arrived while the app was idle"


async def wake_app(ledger: Ledger, name: str) -> None:
    """Propose one replica for an app, unless it is stopped or has one by now.

    Raises:
        FreecloudError: As `Ledger.propose` does.
    """
    app = ledger.state.apps.get(name)
    if app is None or app.replicas or ledger.state.runs.is_stopped(name):
        return
    with suppress(ConflictError):  # another node or a deploy was faster
        entry = for_autoscale(Autoscale(name, app.current, 0, 1, REASON))
        await ledger.propose(entry, deadline=trio.current_time() + ATTEMPT_S)
