"""Builds or fetches an app's new release on the nodes that run its old one, before they are assigned a replica.

A rolling update replaces one replica at a time, so the nodes would otherwise build one after another.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

import trio

from consensus.ledger.records import Assignment, ReleaseState
from mesh.errors import FreecloudError
from mesh.faults import Isolation
from scheduler.agent.context import ReplicaContext, fetch_source
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState


def upcoming_release(state: LedgerState, name: str) -> int:
    """Return the release of an app that is being rolled out, or whose release command is running; 0 if none is."""
    app = state.apps.get(name)
    return app.current if app is not None and app.state is ReleaseState.ROLLING else 0


class EarlyBuilds:
    """Starts and cancels a trusted node's early builds as the cluster state changes. It has no task of its own."""

    def __init__(self, around: ReplicaContext, plan_for: Callable[[Assignment], ReplicaPlan]) -> None:
        self._around = around
        self._plan_for = plan_for
        self._begun: dict[tuple[str, int], trio.CancelScope] = {}  # by app and release; each is tried once

    def compare(self, nursery: trio.Nursery, state: LedgerState, assigned: Iterable[Assignment]) -> None:
        here = {(each.app, each.release): each for each in assigned}
        for app, release in list(self._begun):
            if (app, release) not in here and release != upcoming_release(state, app):
                self._begun.pop((app, release)).cancel()
        for old in here.values():
            release = upcoming_release(state, old.app)
            if not release or (old.app, release) in here or (old.app, release) in self._begun:
                continue
            if (run := state.runs.of(old.app).active("")) is not None and run.node == old.node:
                continue  # the release command builds it here
            scope = self._begun[old.app, release] = trio.CancelScope()
            # A replica of the release reports the same error.
            with Isolation(f"a build of {old.app}"), suppress(FreecloudError):
                plan = self._plan_for(Assignment(old.replica_id, old.app, release, old.node, old.index, 0, ""))
                if plan.has_build:
                    fetch = partial(fetch_source, plan, self._around)
                    self._around.builder.start_early(nursery, scope, plan, fetch)
                elif plan.container is not None:
                    nursery.start_soon(self._fetch_image, plan, scope)

    async def _fetch_image(self, plan: ReplicaPlan, scope: trio.CancelScope) -> None:
        from scheduler.agent.container_launch import find_image

        # A replica of the release reports the same error.
        with Isolation(f"fetching the image of {plan.app}"), scope, suppress(FreecloudError, OSError):
            await find_image(plan, self._around)

    def cancel_all(self) -> None:
        for scope in self._begun.values():
            scope.cancel()
