"""The handlers of the routes in `daemon.api.cluster.standalone`."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.cluster.standalone import SET
from daemon.api.operations import Call
from daemon.documents.hosted import Standalone
from daemon.files.remotes import standalone


async def show(call: Call) -> Standalone:
    return standalone.describe(call.services, call.path("name"))


async def turn_on(call: Call) -> Standalone:
    return await standalone.turn_on(call.services, call.path("name"), await json_of(call, SET))


async def turn_off(call: Call) -> Standalone:
    return await standalone.turn_off(call.services, call.path("name"))
