"""Reports app load from an untrusted gateway (a node with a public URL) to a trusted node, for autoscaling.

A report covers the requests that no trusted node sees: those that wait at the gateway or that it serves itself. The
trusted node adds them to its own counts. It accepts them only for public apps, to which the gateway could send as many
real requests.
"""

from __future__ import annotations

from collections.abc import Mapping

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import Caller, CallType, Method
from mesh.versioned import Codec, Limits
from scheduler.ingress.demand import Demand
from scheduler.ingress.ingress import Ingress

APPS_MAX = 1_000
REQUESTS_MAX = 10_000
"""For one app in one report: as many as an ingress has connections."""

REPORT_EVERY_S = 1.0

DEMAND = Codec(Limits(total_bytes_max=128 * 1024, text_bytes_max=64, bytes_max=0, items_max=APPS_MAX))


@DEMAND.message("gateway.demand")
@dataclass(frozen=True, slots=True)
class DemandReport:
    apps: tuple[tuple[str, int, int], ...]  # each app with requests: its name, the milliseconds waited, those refused


@DEMAND.message("gateway.demand-counted")
@dataclass(frozen=True, slots=True)
class DemandCounted:
    pass


REPORT_DEMAND = Method(
    "gateway.demand", DemandReport, DemandCounted, DEMAND, Role.MEMBER, Priority.CONTROL, CallType.UNARY
)


def report_of(demands: Mapping[str, Demand]) -> DemandReport:
    active = [(app, round(each.waiting_s * 1000), each.refused) for app, each in demands.items() if any(each)]
    return DemandReport(tuple(active[:APPS_MAX]))


async def count_report(ingress: Ingress, caller: Caller, report: DemandReport) -> DemandCounted:
    for app, (waiting_ms, refused) in {each[0]: each[1:] for each in report.apps}.items():
        if (meter := ingress.demands.meters.get(app)) is not None and app in ingress.context.routes.public:
            meter.begun += 1  # the app is in use; the requests that the gateway passes on are counted already
            meter.waiting_s += max(0.0, min(waiting_ms / 1000, REQUESTS_MAX * REPORT_EVERY_S))
            meter.refused += max(0, min(refused, REQUESTS_MAX))
    return DemandCounted()
