"""The handlers of the routes in `daemon.api.files.remotes`."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.files.remotes import ADD, CAP
from daemon.api.operations import Call
from daemon.documents.remotes import RemoteRemoved, RemoteSettings
from daemon.files.remotes import management


async def add_remote(call: Call) -> RemoteSettings:
    return await management.add_remote(call.services, await json_of(call, ADD))


async def set_cap(call: Call) -> RemoteSettings:
    return await management.set_cap(call.services, call.path("name"), (await json_of(call, CAP))["cap_bytes"])


async def remove_remote(call: Call) -> RemoteRemoved:
    return await management.remove_remote(
        call.services, call.services.remotes, call.path("name"), call.is_set("keep_credential")
    )
