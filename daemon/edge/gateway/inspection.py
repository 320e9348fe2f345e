"""The calls by which trusted nodes read each other's request logs, and find the holder of a floating address."""

from __future__ import annotations

from functools import partial

from daemon.cluster.discovery.interfaces import list_interfaces
from mesh.dataclass import dataclass
from mesh.errors import FailedError
from mesh.http.proxies import plain_address
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import Caller, CallType, Method, RpcServer
from mesh.versioned import Codec, Limits
from scheduler.ingress.request_log import RECENT_MAX, RequestLog, RequestRecord

INSPECTION = Codec(Limits(text_bytes_max=1024, bytes_max=1024, items_max=RECENT_MAX))


@INSPECTION.message("ingress.read-log")
@dataclass(frozen=True, slots=True)
class ReadLog:
    app: str
    replica_id: str  # "" for all
    lines: int
    log_id: int  # with `after`, from the previous page; 0 at first
    after: int


@dataclass(frozen=True, slots=True)
class Entry:
    """One `RequestRecord`, as other nodes get it."""

    at_ms: int
    client: str
    method: str
    path: bytes
    status: int
    bytes_sent: int
    duration_us: int
    end: str
    replica_id: str
    request_id: str


@INSPECTION.message("ingress.log-page")
@dataclass(frozen=True, slots=True)
class LogPage:
    entries: tuple[Entry, ...]
    log_id: int  # changes when the node restarts, and its numbers begin again
    last: int
    has_gap: bool  # requests after the previous page may have been evicted


@INSPECTION.message("ingress.has-address")
@dataclass(frozen=True, slots=True)
class HasAddress:
    address: str
    is_held: bool = False  # in the response


READ_LOG = Method("ingress.read-log", ReadLog, LogPage, INSPECTION, Role.TRUSTED, Priority.BULK, CallType.UNARY)
HAS_ADDRESS = Method(
    "ingress.has-address", HasAddress, HasAddress, INSPECTION, Role.TRUSTED, Priority.CONTROL, CallType.UNARY
)


def register_inspection(server: RpcServer, log: RequestLog, log_id: int) -> None:
    server.register(READ_LOG, partial(_read_log, log, log_id))
    server.register(HAS_ADDRESS, _has_address)


async def _read_log(log: RequestLog, log_id: int, caller: Caller, wanted: ReadLog) -> LogPage:
    records, is_cut = log.of_app(wanted.app, wanted.after if wanted.log_id == log_id else 0)
    records = [each for each in records if wanted.replica_id in ("", each.replica_id)]
    entries = tuple(map(_entry, records[-max(1, wanted.lines) :]))
    return LogPage(entries, log_id, log.count, is_cut and wanted.log_id != 0)


def _entry(record: RequestRecord) -> Entry:
    client = record.endpoints.client if record.endpoints else None
    return Entry(
        record.at_ms,
        str(plain_address(client[0])) if client else "",
        record.method,
        record.path,
        record.status,
        record.bytes_sent,
        max(0, round(record.duration_s * 1_000_000)),
        record.end.value,
        record.replica_id,
        record.request_id,
    )


async def _has_address(caller: Caller, wanted: HasAddress) -> HasAddress:
    try:
        present = list_interfaces(with_floating=True)
    except OSError as error:
        raise FailedError("cannot list this machine's addresses", why=error.strerror or str(error)) from error
    return HasAddress(wanted.address, any(str(each.address.ip) == wanted.address for each in present))
