"""The API routes for telemetry destinations. The code behind them is imported at the first request."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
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

PATH = "/v1/telemetry"

_handler = partial(LazyHandler, "daemon.api.monitoring.telemetry_handlers")

OPERATIONS = (
    Operation("GET", PATH, "read", "List telemetry destinations", _handler("list_destinations"), Destinations),
    Operation(
        "POST", PATH, "admin", "Add a destination", _handler("add_destination"), DestinationChanged, ADD, adds=True
    ),
    Operation(
        "DELETE", PATH + "/{name}", "admin", "Remove a destination", _handler("remove_destination"), DestinationChanged
    ),
    Operation(
        "POST", PATH + "/{name}/test", "admin", "Test a destination from each node", _handler("send_tests"), ExportTests
    ),
)
