"""The entry point for autoscaling on a trusted node. It imports the implementation when an app first autoscales."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from consensus.ledger.ledger_state import LedgerState
from daemon.cluster.core import NodeCore
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, MissingError
from mesh.names import Role
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec
from scheduler.agent.runner import Runner
from scheduler.ingress.ingress import Ingress
from scheduler.manifest.manifest import Autoscaling, decode_manifest

if TYPE_CHECKING:
    from daemon.apps.autoscaling.loops import Leader

ENVELOPE = Codec()


@ENVELOPE.message("autoscale.envelope")
@dataclass(frozen=True, slots=True)
class Envelope:
    """Wraps an autoscaling RPC message as opaque bytes.

    A node without autoscaled apps thus need not import the message types in `daemon.apps.autoscaling.messages`.
    """

    payload: bytes


CALL_LEADER = Method("autoscale.call", Envelope, Envelope, ENVELOPE, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


class AutoscalingService:
    def __init__(self, core: NodeCore, ingress: Ingress, runner: Runner, server: RpcServer) -> None:
        self._core = core
        self._ingress = ingress
        self._runner = runner
        self._leader: Leader | None = None
        server.register(CALL_LEADER, self._serve)

    async def run(self) -> None:
        await wait_for_apps(self._core)
        from daemon.apps.autoscaling.loops import Leader, run_loops

        self._leader = Leader(self._core)
        await run_loops(self._core, self._ingress, self._runner, self._leader)

    async def _serve(self, caller: Caller, request: Envelope) -> Envelope:
        if self._leader is None:
            raise MissingError("this node knows no app that autoscales")
        return Envelope(self._leader.serve(caller.node_id, request.payload))


async def wait_for_apps(core: NodeCore) -> dict[str, Autoscaling]:
    """Return the settings of the autoscaled apps, as soon as there is one."""
    while not (apps := autoscaled_apps(core.ledger.state)):
        await core.change_signal.wait_after(core.change_signal.count)
    return apps


def autoscaled_apps(state: LedgerState) -> dict[str, Autoscaling]:
    found, releases = {}, state.releases
    for name, app in state.apps.items():
        with suppress(FreecloudError):  # the reconciler reports a release that this version cannot read
            if (settings := decode_manifest(releases[name, app.current].manifest).autoscale) is not None:
                found[name] = settings
    return found
