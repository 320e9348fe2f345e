"""The API routes for the S3 endpoint and its access keys. The code behind them is imported at the first request.

Creating a key needs the scope `admin`, because the key would outlive the expiry of a `data` token.
"""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.s3 import NewS3Key, S3Endpoint, S3KeyRemoved, S3Keys
from daemon.web.validation import schema

CREATE = schema((), name="string", buckets="string[]", all_buckets="boolean", read_only="boolean")

KEYS = "/v1/s3/keys"

_handler = partial(LazyHandler, "daemon.api.files.s3_keys_handlers")

OPERATIONS = (
    Operation(
        "GET", "/v1/s3", "read", "Show the S3 endpoint and its certificate", _handler("show_endpoint"), S3Endpoint
    ),
    Operation("GET", KEYS, "data", "List S3 access keys", _handler("list_keys"), S3Keys),
    Operation("POST", KEYS, "admin", "Create an S3 access key", _handler("create_key"), NewS3Key, CREATE, adds=True),
    Operation("DELETE", KEYS + "/{id}", "admin", "Revoke an S3 access key", _handler("remove_key"), S3KeyRemoved),
)
