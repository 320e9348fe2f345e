"""The API routes for telemetry destinations. The code behind them is imported at the first request."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.telemetry import DestinationChanged, Destinations, ExportTests
from daemon.web.validation import schema

ADD = schema(
    ("kind", "url"),
    kind="string",
    url="string",
    name="string",
    token="string",
    headers="object",
    signals="string[]",
    sample_rate="number",
    interval_s="integer",
    skip_test="boolean",
    replace="boolean",
)


async def list_destinations(call: Call) -> Destinations:
    from daemon.monitoring.export import management

    return await management.list_destinations(call.services)


async def add_destination(call: Call) -> DestinationChanged:
    from daemon.monitoring.export import management

    return await management.add_destination(call.services, call.services.exports, await json_of(call, ADD))


async def remove_destination(call: Call) -> DestinationChanged:
    from daemon.monitoring.export import management

    return await management.remove_destination(call.services, call.services.exports, call.path("name"))


async def send_tests(call: Call) -> ExportTests:
    from daemon.monitoring.export import management

    return await management.send_tests(call.services, call.path("name"))


PATH = "/v1/telemetry"

OPERATIONS = (
    Operation("GET", PATH, "read", "List telemetry destinations", list_destinations, Destinations),
    Operation("POST", PATH, "admin", "Add a destination", add_destination, DestinationChanged, ADD, adds=True),
    Operation("DELETE", PATH + "/{name}", "admin", "Remove a destination", remove_destination, DestinationChanged),
    Operation("POST", PATH + "/{name}/test", "admin", "Test a destination from each node", send_tests, ExportTests),
)
