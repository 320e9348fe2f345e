"""The handlers of the routes in `daemon.api.files.s3_keys`."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.files.s3_keys import CREATE
from daemon.api.operations import Call
from daemon.documents.s3 import NewS3Key, S3Endpoint, S3KeyRemoved, S3Keys
from daemon.files.s3 import management


async def show_endpoint(call: Call) -> S3Endpoint:
    return await management.describe_endpoint(call.services, call.headers.get("host", ""))


async def list_keys(call: Call) -> S3Keys:
    return await management.list_keys(call.services, call.headers.get("host", ""))


async def create_key(call: Call) -> NewS3Key:
    return await management.create_key(
        call.services, call.services.files, await json_of(call, CREATE), call.headers.get("host", "")
    )


async def remove_key(call: Call) -> S3KeyRemoved:
    return await management.remove_key(call.services, call.path("id"))
