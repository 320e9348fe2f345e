"""The API routes for the S3 endpoint and its access keys. The code behind them is imported at the first request.

Creating a key needs the scope `admin`, because the key would outlive the expiry or revocation of a `data` token.
"""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.s3 import NewS3Key, S3Endpoint, S3KeyRemoved, S3Keys
from daemon.web.validation import schema

CREATE = schema((), name="string", buckets="string[]", all_buckets="boolean", read_only="boolean")


async def show_endpoint(call: Call) -> S3Endpoint:
    from daemon.files.s3 import management

    return await management.describe_endpoint(call.services, call.headers.get("host", ""))


async def list_keys(call: Call) -> S3Keys:
    from daemon.files.s3 import management

    return await management.list_keys(call.services, call.headers.get("host", ""))


async def create_key(call: Call) -> NewS3Key:
    from daemon.files.s3 import management

    return await management.create_key(
        call.services, call.services.files, await json_of(call, CREATE), call.headers.get("host", "")
    )


async def remove_key(call: Call) -> S3KeyRemoved:
    from daemon.files.s3 import management

    return await management.remove_key(call.services, call.path("id"))


KEYS = "/v1/s3/keys"

OPERATIONS = (
    Operation("GET", "/v1/s3", "read", "Show the S3 endpoint and its certificate", show_endpoint, S3Endpoint),
    Operation("GET", KEYS, "data", "List S3 access keys", list_keys, S3Keys),
    Operation("POST", KEYS, "admin", "Create an S3 access key", create_key, NewS3Key, CREATE, adds=True),
    Operation("DELETE", KEYS + "/{id}", "admin", "Revoke an S3 access key", remove_key, S3KeyRemoved),
)
