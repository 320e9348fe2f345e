"""The name of the telemetry destinations' record, and the RPC for their reports."""

from __future__ import annotations

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits

RECORD = "telemetry:destinations"
"""The secret that holds all destinations. Its colon keeps it from apps and from the API for secrets."""

EMPTY_RECORD_BYTES = 28
"""A nonce and a tag: the ciphertext after the last destination was removed."""

EXPORT = Codec(Limits(total_bytes_max=128 * 1024, text_bytes_max=96 * 1024))


@EXPORT.message("export.request")
@dataclass(frozen=True, slots=True)
class ReportRequest:
    test: str  # the destination to test, or "" to read the counters of all
    index: int  # of the Raft log, at which the caller saw that destination


@EXPORT.message("export.report")
@dataclass(frozen=True, slots=True)
class NodeReport:
    rows: str  # a JSON array of documents


REPORT = Method("export.report", ReportRequest, NodeReport, EXPORT, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
