"""The S3 backend's contract, against a node's own S3 port."""

from __future__ import annotations

import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.e2e.cluster import cluster
from tests.e2e.s3 import create_key, endpoint_of
from tests.e2e.storage_double import BUCKET
from tests.unit.backends.contract import BackendContract


@pytest.fixture(scope="module")
def service():
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as mesh:
        node = mesh.start(1)[0]
        node.client.call("PUT", f"/v1/buckets/{BUCKET}")
        key = create_key(node)
        credential = {name: key[name] for name in ("access_key_id", "secret_access_key")}
        yield SimpleNamespace(
            kind="s3", settings={"endpoint": endpoint_of(node), "bucket": BUCKET}, credential=credential
        )


@pytest.mark.soak
class TestS3Port(BackendContract):
    pass
