"""The entry point for published ports on a trusted node. It imports the listeners when an app first publishes one.

A node that cannot open a port tells the others after each attempt, so that `status` on any node can report it. Nodes
without such a failure send nothing.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Container, Mapping

import trio

from daemon.apps.ports.app_access import own_port_name
from daemon.cluster.core import NodeCore
from mesh.dataclass import dataclass
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec, Limits
from scheduler.runtimes.socket_rules import UDP_PORTS_FILE
from scheduler.services.connector import ServiceConnector

logger = logging.getLogger(__name__)

RETRY_S = 5.0
"""The interval between attempts to open a port."""

REPORT_LIFE_S = 4 * RETRY_S

REPORTS = Codec(Limits(text_bytes_max=1024))


@REPORTS.message("ports.failures")
@dataclass(frozen=True, slots=True)
class BindFailures:
    """All published ports that the sender cannot open, each with the reason."""

    ports: tuple[tuple[int, str], ...]


REPORT_FAILURES: Method[BindFailures, None] = Method(
    "ports.report-failures", BindFailures, None, REPORTS, Role.TRUSTED, Priority.CONTROL, CallType.ONE_WAY
)


class PublishedPorts:
    """Opens the ports that apps publish, and knows which of them any node has failed to open.

    Args:
        private_ports: Returns the ports that this node has given to replicas or opened for them.
    """

    def __init__(
        self,
        core: NodeCore,
        server: RpcServer,
        connector: ServiceConnector,
        private_ports: Callable[[], Container[int]],
    ) -> None:
        self._core = core
        self._connector = connector
        self._private_ports = private_ports
        self._reports: dict[NodeId, tuple[float, Mapping[int, str]]] = {}  # with the time of arrival
        self._shared: list[int] | None = None
        server.register(REPORT_FAILURES, self._take_report)

    async def run(self) -> None:
        core = self._core
        self._share_udp([])
        while not core.ledger.state.ports.releases:
            await core.change_signal.wait_after(core.change_signal.count)
        from daemon.apps.ports.listeners import Listeners

        await Listeners(core, self._connector, self._private_ports, self._send_report, self._share_udp).run()

    def failure(self, node_id: NodeId, port: int) -> str:
        """Return why a node cannot open a port; "" if it has reported no failure."""
        arrived_at, reasons = self._reports.get(node_id, (0.0, {}))
        return reasons.get(port, "") if trio.current_time() - arrived_at < REPORT_LIFE_S else ""

    def _share_udp(self, ports: list[int]) -> None:
        """Tell the shims of apps which UDP ports they may use. After a failure, the next call tries again."""
        core = self._core
        listed = [port for port in core.config.network.local_ports if not own_port_name(core.addresses, port)]
        ports = sorted({*ports, *listed})
        if ports == self._shared:
            return
        path = core.home.services_socket.with_name(UDP_PORTS_FILE)
        try:
            if ports:
                (draft := path.with_suffix(".new")).write_text(" ".join(map(str, ports)))
                draft.replace(path)
            else:
                path.unlink(missing_ok=True)
            self._shared = ports
        except OSError as error:
            logger.warning("cannot update %s, the list of UDP ports for apps: %s", path, error.strerror)

    def _send_report(self, reasons: Mapping[int, str]) -> None:
        report = BindFailures(tuple(sorted(reasons.items())))
        for node_id, member in self._core.ledger.state.active_members().items():
            if member.trusted:
                self._core.peers.notify(node_id, REPORT_FAILURES, report)

    def _take_report(self, caller: Caller, report: BindFailures) -> None:
        self._reports[caller.node_id] = trio.current_time(), dict(report.ports)
