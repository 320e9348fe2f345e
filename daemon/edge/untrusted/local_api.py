"""An untrusted node's minimal API (status, health checks and stop), served to the local owner on the unix socket."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from daemon.cluster.level_hold import add_hold
from daemon.cluster.membership import MeshFile
from daemon.edge.untrusted.local_apps import LocalApps
from daemon.local.headroom import MIB, Headroom
from daemon.local.refusals import Refusals
from daemon.version import FEATURE_LEVEL, VERSION
from daemon.web import health
from daemon.web.auth import principal_of_socket
from mesh.errors import FreecloudError, RefusedError
from mesh.http.asgi import Application, Receive, Scope, Send
from mesh.names import NodeId
from storage.chunks.lazy_store import LazyChunkStore

if TYPE_CHECKING:
    from daemon.documents.status import Addresses, Status
    from daemon.documents.system import StopCheck, StopFinding, StopLine
    from daemon.web.answers import Emit


class UntrustedApi:
    """The ASGI application for an untrusted node's status, health checks and stop request.

    Responses have the same schemas as on a trusted node, with most fields empty.

    Args:
        known: The saved id and members of the node's mesh.
        address: Where the node listens for other nodes.
        linked: Returns the number of trusted members that it is connected to.
        stop: Stops the daemon.
    """

    def __init__(
        self,
        node_id: NodeId,
        known: MeshFile,
        address: str,
        chunk_store: LazyChunkStore,
        headroom: Headroom,
        refusals: Refusals,
        apps: LocalApps,
        *,
        linked: Callable[[], int],
        stop: Callable[[], None],
        is_hosted: bool = False,
        task_warnings: Callable[[], list[str]] = list,
        home: Path | None = None,
    ) -> None:
        self._node_id = node_id
        self._known = known
        self._chunk_store = chunk_store
        self._headroom = headroom
        self._refusals = refusals
        self._apps = apps
        self._linked = linked
        self._stop = stop
        self._is_hosted = is_hosted
        self._task_warnings = task_warnings
        self._home = home
        self._started_at = trio.current_time()
        self.addresses: Addresses = {"mesh": address, "http": "", "ingress": "", "sql": ""}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:

        try:
            response = await self._answer(scope)
        except FreecloudError as error:
            response = health.refusal(error)
        await response(scope, receive, send)

    async def _answer(self, scope: Scope) -> Application:

        principal_of_socket(scope.get("extensions", {}).get("freecloud.peer", {}).get("uid"))
        if health.is_probe(scope):  # a hosted node is dialled on demand, and must get requests before that
            return health.respond(scope, "" if self._is_hosted or self._linked() else health.UNLINKED)
        match scope["type"], scope.get("method"), scope["path"]:
            case "http", "GET", "/v1/status":
                status = await self._status()
                if self._home is not None:
                    add_hold(status, self._home)
                return health.json_response(status)
            case "http", "GET", "/v1/daemon/can-stop":
                return health.json_response(self._check_stop())
            case "http", "POST", "/v1/daemon/stop":
                from daemon.web.answers import Lines  # it loads Starlette

                return Lines(self._say_and_stop)
        raise RefusedError(
            "this operation is not available on an untrusted node",
            why="it has no cluster state and supports only `freecloud status` and `freecloud down`",
            hint="use a trusted node",
            code="member.untrusted",
        )

    def _check_stop(self) -> StopCheck:
        """Allow the stop, because the mesh never depends on this node. It cannot see the other replicas of its apps."""
        costs: list[StopFinding] = [
            {"kind": "replica", "message": f"{app} is interrupted, unless it has a replica on another node"}
            for app in sorted({each.app for each in self._apps.reports()})
        ]
        return {"can_stop": True, "waiting_for": [], "dangers": [], "costs": costs}

    async def _say_and_stop(self, emit: Emit[StopLine]) -> None:
        await emit({"text": "stopping", "stopped": True})
        self._stop()

    async def _status(self) -> Status:
        held, linked = await trio.to_thread.run_sync(self._chunk_store.count), self._linked()
        holds = (
            f"it stores only encrypted chunks of files (chunks: {held.chunks}, size: {held.stored_bytes // MIB} MiB)"
        )
        if self._is_hosted:
            holds = "it runs apps and stores no files" if linked else "no trusted node is connected to it"
        warnings = [f"this node is untrusted: {holds}", *self._headroom.warnings(), *self._apps.warnings()]
        warnings += self._task_warnings()
        problems = self._apps.confinement.report.problems if self._apps.confinement else ()
        return {
            "node": {
                "id": self._node_id,
                "name": self._known.name,
                "zone": "",
                "version": VERSION,
                "feature_level": FEATURE_LEVEL,
                "uptime_s": round(trio.current_time() - self._started_at, 1),
                "addresses": self.addresses,
                "sandbox": self._apps.sandbox,
                "sandbox_problems": [{"part": one.part, "reason": one.reason, "cure": one.cure} for one in problems],
                "trusted": False,
                "memory_used_bytes": self._headroom.memory_bytes(),
                "disk_used_percent": round(self._headroom.disk_use().used_percent, 1),
                "ledger_bytes": 0,
            },
            "mesh": {"id": self._known.mesh_id, "epoch": None, "feature_level": None},
            "quorum": {
                "has_quorum": False,
                "leader": None,
                "voters": [],
                "reached": [],
                "needed": 0,
                "by_hearsay": False,
                "leader_known_indirectly": False,
                "term": 0,
                "index": 0,
                "proposals": 0,
                "retries": 0,
                "age_s": None,
            },
            "nodes": {
                "total": linked,
                "alive": linked,
                "draining": 0,
                "suspect": 0,
                "down": 0,
                "left": 0,
                "away": 0,
                "unknown": 0,
            },
            "sees": [],
            "apps": self._apps.counts(),
            "database": {"running": False, "connections": 0, "failures": 0},
            "links": linked,
            "refused": self._refusals.counts(),
            "limits_hit": self._refusals.limits_hit(),
            "limits_reached": self._refusals.limits_reached(),
            "warnings": warnings,
        }
