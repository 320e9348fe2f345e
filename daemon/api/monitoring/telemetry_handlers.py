"""The handlers of the routes in `daemon.api.monitoring.telemetry`."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.monitoring.telemetry import ADD
from daemon.api.operations import Call
from daemon.documents.telemetry import DestinationChanged, Destinations, ExportTests
from daemon.monitoring.export import management


async def list_destinations(call: Call) -> Destinations:
    return await management.list_destinations(call.services)


async def add_destination(call: Call) -> DestinationChanged:
    return await management.add_destination(call.services, call.services.exports, await json_of(call, ADD))


async def remove_destination(call: Call) -> DestinationChanged:
    return await management.remove_destination(call.services, call.services.exports, call.path("name"))


async def send_tests(call: Call) -> ExportTests:
    return await management.send_tests(call.services, call.path("name"))
