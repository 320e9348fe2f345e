"""Keeps a node from serving a mesh whose feature level is below `MINIMUM_LEVEL`.

Until the leader has raised the level, a node runs only what that needs: links, gossip, Raft, its registration, and the
routes that show, remove and recover nodes. The chunk store and the SQL process run too, because a removal checks and
copies chunks and shards; they need only that their peers support the level. All other code can assume that the mesh is
at `MINIMUM_LEVEL` or above.
"""

from __future__ import annotations

import re
from pathlib import Path

import trio

from consensus.ledger.ledger import Ledger
from daemon.cluster.level_check import is_below_minimum
from daemon.cluster.level_hold import advertised_level
from daemon.web import health
from mesh.errors import FreecloudError, UnavailableError, UpgradeNeeded
from mesh.http.asgi import Application, Receive, Scope, Send
from mesh.levels import MINIMUM_LEVEL

EARLY_FEATURES = ("shards", "sleeping nodes")
"""The features whose background tasks do not wait for the level. A gateway that sleeps may be a node's only link."""

EARLY_REQUESTS = re.compile(
    r"(GET|HEAD) (/healthz|/v1/status|/v1/services|/v1/nodes|/v1/nodes/[^/]+(/why|/removal)?)"
    r"|(GET|POST) /v1/recover"
    r"|DELETE /v1/nodes/[^/]+"
    r"|POST /v1/daemon/stop"
)

WAIT_S = 5.0
"""The time that a new node gets to fetch the cluster state, or a leader to raise the level, before a refusal."""

TRY_AGAIN_LATER = 1013
"""A WebSocket close code."""


def check_hold(home: Path) -> None:
    """Refuse to start under the hold of an older `freecloud upgrade`, which would keep the level low for ever."""
    if (level := advertised_level(home)) < MINIMUM_LEVEL:
        raise UpgradeNeeded(
            f"this version cannot run beside nodes at feature level {level}",
            hint="run the new version's own command in its clone: "
            "`pipx run --python python3.14 --no-cache --spec . freecloud upgrade .`",
        )


class MinimumLevelGate:
    """Holds back a node's features and their routes until the mesh is known to be at `MINIMUM_LEVEL`."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.opened = trio.Event()
        """Set once the node has started its features."""

    @property
    def is_level_reached(self) -> bool:
        state = self._ledger.state
        return state.mesh is not None and not is_below_minimum(state)

    async def wait_for_level(self) -> None:
        async with self._ledger.watch() as changes:
            while not self.is_level_reached:
                await changes.receive()

    async def wait_briefly(self) -> None:
        with trio.move_on_after(WAIT_S):
            await self.opened.wait()

    def guard(self, api: Application) -> Application:
        """Wrap the API, so that it answers only `EARLY_REQUESTS` until the gate has opened."""

        async def serve(scope: Scope, receive: Receive, send: Send) -> None:
            if self.opened.is_set() or EARLY_REQUESTS.fullmatch(f"{scope.get('method')} {scope['path']}"):
                return await api(scope, receive, send)
            if not health.is_probe(scope):
                await self.wait_briefly()
            if self.opened.is_set():
                return await api(scope, receive, send)
            if scope["type"] == "websocket":
                return await send({"type": "websocket.close", "code": TRY_AGAIN_LATER})
            return await health.refusal(self.refusal())(scope, receive, send)

        return serve

    def refusal(self) -> FreecloudError:
        """Return the error for a request that came too early. It names no node, because any client can get it."""
        if is_below_minimum(self._ledger.state):
            why = "the mesh still uses the data formats of an older version"
            hint = "see `freecloud status` for the nodes that hold the upgrade back"
            return UnavailableError("this node is not ready", why=why, hint=hint, code="not-ready")
        why = "it has not fetched the cluster state yet" if self._ledger.state.mesh is None else "it is starting"
        return UnavailableError("this node is not ready", why=why, code="not-ready")
