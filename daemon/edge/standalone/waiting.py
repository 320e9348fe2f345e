"""Makes a deploy wait until the buckets of standalone nodes have its orders and builds."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from daemon.cluster.core import NodeCore
from daemon.edge.standalone.state import bucket_state
from daemon.edge.untrusted.order_contents import permitted_replicas
from mesh.names import NodeId

ORDERS_S = 30.0
"""The wait for a node that does not run the app. Its orders only name the app's domains."""

BUILD_S = 600.0
"""Packing a build takes minutes on a tenth of a CPU."""

FAILING_S = 5.0
"""A keeper retries at once when the orders change, so an earlier failure gets this long to clear."""

POLL_S = 0.25


async def wait_for_buckets(core: NodeCore, app: str, progress: Callable[[str], Awaitable[None]]) -> list[str]:
    """Wait, for a limited time, until each bucket is current and has the app's build. Return warnings for the rest."""
    began, warnings = trio.current_time(), []
    for node_id in sorted(core.ledger.state.standalone.nodes):
        name, shown = core.ledger.state.members[node_id].name, ""
        while (lack := _lack(core, node_id, app)) is not None:
            step, why, limit_s = lack
            if trio.current_time() >= began + limit_s:
                warnings.append(f"the bucket of standalone node {name} is {why}; see `freecloud nodes show {name}`")
                break
            if step != shown:
                await progress(f"saving {step} in the bucket of {name}")
                shown = step
            await trio.sleep(POLL_S)
    return warnings


def _lack(core: NodeCore, node_id: NodeId, app: str) -> tuple[str, str, float] | None:
    """Return what is being saved, the state to report if it stays so, and how long to wait for it."""
    state = core.ledger.state
    if node_id not in state.standalone.nodes:
        return None
    found = bucket_state(core, node_id)
    runs_app = any(each.app == app for each, _ in permitted_replicas(state, node_id))
    if found.state == "current":
        lacks_build = app in found.unsaved_apps
        return ("the build", f"behind: it has no build of {app} yet", BUILD_S) if lacks_build else None
    limit_s = BUILD_S if runs_app else ORDERS_S
    if found.state == "failing" or not state.standalone.nodes[node_id].contents.is_configured:
        limit_s = FAILING_S
    return "the release", f"{found.state}: {found.reason}", limit_s
