"""Access keys and S3 clients for the nodes of a test cluster. The clients read no configuration of the machine."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

import boto3
import botocore.session
from botocore.config import Config

from tests.e2e.cluster import Daemon

ISOLATED = {
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "BOTO_CONFIG": os.devnull,
}

Key = Mapping[str, Any]
"""The output of `freecloud storage keys create --json`."""


def create_key(node: Daemon, *buckets: str, read_only: bool = False) -> Key:
    """Create a key for these buckets, which are created too, or for all buckets if none is named."""
    flags = [f"--bucket={bucket}" for bucket in buckets] or ["--all-buckets"]
    done = node.run("storage", "keys", "create", "--json", *flags, *(["--read-only"] if read_only else []))
    assert done.status == 0, done.err
    key: Key = done.json
    return key


def endpoint_of(node: Daemon) -> str:
    """Return the node's S3 URL. For a node with `--s3 0.0.0.0:PORT` it is HTTPS, through loopback."""
    host, _, port = node.addresses["s3"].rpartition(":")
    return f"https://127.0.0.1:{port}" if host == "0.0.0.0" else f"http://{host}:{port}"


def ca_bundle_of(node: Daemon) -> str | None:
    return str(node.home / "api-cert.pem") if endpoint_of(node).startswith("https:") else None


def s3_client(node: Daemon, key: Key, *, endpoint: str = "", **config: Any) -> Any:
    """Return a boto3 client with default settings, apart from those in `config`."""
    os.environ.update(ISOLATED)
    session = boto3.Session(
        key["access_key_id"],
        key["secret_access_key"],
        region_name="us-east-1",
        botocore_session=botocore.session.Session(),
    )
    settings = Config(proxies={}, **config)
    return session.client("s3", endpoint_url=endpoint or endpoint_of(node), verify=ca_bundle_of(node), config=settings)


def s3_environment(node: Daemon, key: Key) -> dict[str, str]:
    """Return the variables for a client that runs as a process of its own."""
    bundle = ca_bundle_of(node)
    return {
        **ISOLATED,
        "AWS_ACCESS_KEY_ID": key["access_key_id"],
        "AWS_SECRET_ACCESS_KEY": key["secret_access_key"],
        "AWS_ENDPOINT_URL": endpoint_of(node),
        "AWS_REGION": "us-east-1",
        "AWS_DEFAULT_REGION": "us-east-1",
        **({"AWS_CA_BUNDLE": bundle} if bundle else {}),
    }
