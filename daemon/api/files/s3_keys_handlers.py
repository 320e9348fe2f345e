"""The handlers of the routes in `daemon.api.files.s3_keys`."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.files.s3_keys import CREATE
from daemon.api.operations import Call
from daemon.documents.s3 import NewS3Key, S3Endpoint, S3KeyRemoved, S3Keys
from daemon.files.s3 import management
from daemon.web.auth import recorded_maker
from mesh.errors import RefusedError


async def show_endpoint(call: Call) -> S3Endpoint:
    return await management.describe_endpoint(call.services, call.headers.get("host", ""))


async def list_keys(call: Call) -> S3Keys:
    return await management.list_keys(call.services, call.headers.get("host", ""))


async def create_key(call: Call) -> NewS3Key:
    services, request, maker = call.services, await json_of(call, CREATE), recorded_maker(call.principal)
    key = await management.create_key(services, services.files, request, call.headers.get("host", ""), maker)
    try:
        await call.auth.check_still(call.principal)
    except RefusedError:  # the caller's removal came too early to end this key
        await management.remove_key(services, key["access_key_id"])
        raise
    return key


async def remove_key(call: Call) -> S3KeyRemoved:
    return await management.remove_key(call.services, call.path("id"))
