"""The entry point for sending telemetry to external services.

Every trusted node loads it. It imports the implementation only when a destination is configured.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from daemon.cluster.core import NodeCore
from daemon.monitoring.export.messages import EMPTY_RECORD_BYTES, RECORD, REPORT, NodeReport, ReportRequest
from daemon.monitoring.metrics.families import ReadSample
from mesh.rpc.server import Caller, RpcServer

if TYPE_CHECKING:
    from daemon.monitoring.export.exporter import Exporter
    from daemon.monitoring.export.items import Labels, Notice, Span
    from daemon.monitoring.export.sinks.base import Delivery


class Exports:
    """The interface through which a node's components send telemetry to external destinations.

    A signal is a kind of telemetry: "metrics", "logs", "traces" or "alerts".
    """

    def __init__(self, core: NodeCore, read_sample: ReadSample, server: RpcServer) -> None:
        self._core = core
        self._read_sample = read_sample
        self.sample_rate = 0.0
        """The share of requests to trace: the highest that a destination asks for."""
        self.names: Mapping[str, Sequence[str]] = {}
        """The destinations of each signal that has any. The change signal announces a change."""
        self.loaded: Exporter | None = None
        server.register(REPORT, self._report)

    async def run(self) -> None:
        core = self._core
        while not _has_destinations(core):
            await core.change_signal.wait_after(core.change_signal.count)
        self.exporter()

    def exporter(self) -> Exporter:
        if self.loaded is None:
            from daemon.monitoring.export.exporter import Exporter

            self.loaded = Exporter(self._core, self, self._read_sample)
            self.loaded.refresh()
        return self.loaded

    def wants(self, signal: str) -> bool:
        return signal in self.names

    def destinations(self, signal: str) -> list[str]:
        return list(self.names.get(signal, ()))

    def kind(self, destination: str) -> str:
        """Return the kind of a destination, or "" if it was removed."""
        found = self.loaded.destinations.get(destination) if self.loaded else None
        return found.kind if found else ""

    def add_spans(self, spans: Sequence[Span]) -> None:
        """Queue spans for every destination of traces, or count them as dropped. Never blocks."""
        if self.loaded:
            self.loaded.add_spans(spans)

    def add_log_line(self, line_id: str, at_ms: int, text: str, labels: Labels) -> None:
        """Queue a line for every destination of logs, or count it as dropped. Never blocks."""
        if self.loaded:
            self.loaded.add_log_line(line_id, at_ms, text, labels)

    async def notify(self, destination: str, notices: Sequence[Notice]) -> Delivery:
        """Make one attempt to deliver notices, within 25 s. It needs no quorum, and a failure is a result."""
        return await self.exporter().notify(destination, notices)

    def warnings(self) -> list[str]:
        """Describe the destinations that keep failing on this node."""
        return self.loaded.warnings() if self.loaded else []

    async def _report(self, caller: Caller, request: ReportRequest) -> NodeReport:
        from daemon.monitoring.export.reports import report_here

        return await report_here(self._core, self, request, caller.deadline)


def _has_destinations(core: NodeCore) -> bool:
    record = core.ledger.state.secrets.get(RECORD)
    return record is not None and len(record.ciphertext) > EMPTY_RECORD_BYTES
