"""The S3 backend's contract, against a node's own S3 port."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from tests.e2e.s3 import create_key, endpoint_of
from tests.e2e.storage_double import BUCKET
from tests.unit.backends.contract import BackendContract


@pytest.fixture(scope="module")
def service(node):
    node.client.call("PUT", f"/v1/buckets/{BUCKET}")
    key = create_key(node)
    credential = {name: key[name] for name in ("access_key_id", "secret_access_key")}
    return SimpleNamespace(kind="s3", settings={"endpoint": endpoint_of(node), "bucket": BUCKET}, credential=credential)


@pytest.mark.nightly
class TestS3Port(BackendContract):
    pass
