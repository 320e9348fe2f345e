"""Turns an app's S3 access key into the variables that S3 clients read, on trusted and hosted nodes."""

from __future__ import annotations

import json

REGION = "us-east-1"
"""The port accepts any region. This one is the default of most clients."""


def key_variables(record: str, endpoint: str) -> dict[str, str]:
    """Return the variables for an app's decrypted key, in the format of `daemon.files.s3.keys.StoredKey`."""
    key = json.loads(record)
    return {
        "AWS_ACCESS_KEY_ID": key["access_key_id"],
        "AWS_SECRET_ACCESS_KEY": key["secret"],
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ENDPOINT_URL_S3": endpoint,
        "AWS_REGION": REGION,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_STORAGE_BUCKET_NAME": key["buckets"][0],
        "BUCKET_NAME": key["buckets"][0],
    }
