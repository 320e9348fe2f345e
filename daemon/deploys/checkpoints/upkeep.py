"""The leader's loop that takes the daily checkpoints, expires old ones, and finishes interrupted restores."""

from __future__ import annotations

from math import inf

import trio

from consensus.ledger.leadership import Term, while_leading
from daemon.apps.projects import CHECKPOINTS_PREFIX, RESTORE_PREFIX
from daemon.base.clock import wall_ms
from daemon.deploys.components import AppComponents

INTERVAL_S = 30.0
"""The time between two looks. It is longer than that between two renewals of a group's lock."""


async def keep_checkpoints(services: AppComponents) -> None:
    """Look after the checkpoints while this node leads, until cancelled. The code loads when the mesh has an app."""
    wait = services.change_signal.reader()

    async def lead(term: Term) -> None:
        began_ms = wall_ms()
        while term.is_current() and not _has_work(services):
            await wait(inf)
        await trio.sleep(INTERVAL_S)
        if term.is_current():
            from daemon.deploys.checkpoints.duties import Duties

            duties = Duties(services, began_ms)
            while term.is_current():
                await duties.look()
                await trio.sleep(INTERVAL_S)

    await while_leading(services.ledger, wait, lead)


def _has_work(services: AppComponents) -> bool:
    state = services.ledger.state
    return bool(state.apps) or any(name.startswith((CHECKPOINTS_PREFIX, RESTORE_PREFIX)) for name in state.secrets)


def status_warnings(services: AppComponents) -> list[str]:
    if not any(name.startswith((CHECKPOINTS_PREFIX, RESTORE_PREFIX)) for name in services.ledger.state.secrets):
        return []
    from daemon.deploys.checkpoints.views import checkpoint_warnings

    return checkpoint_warnings(services)
