"""The S3 port and its access keys, on real nodes."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.s3 import create_key, s3_client


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    """Two nodes. The first has the default S3 port, and the second serves TLS."""
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        made.add()
        made.add("--s3", "0.0.0.0:0")
        wait_until("both see both", lambda: all(made.alive(node) == 2 for node in made.nodes))
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def refusal(call: Callable[..., Any], **arguments: Any) -> str:
    """Return the S3 error code of a call, or "" if it succeeds."""
    try:
        call(**arguments)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return ""


def test_a_key_works_on_every_node_at_once_until_it_is_removed(mesh: Cluster) -> None:
    first, second = mesh.nodes
    key = create_key(first, "photos")
    assert key["endpoint"] == f"http://{first.addresses['s3']}" == f"http://{first.status()['node']['addresses']['s3']}"
    plain, secure = s3_client(first, key), s3_client(second, key)
    secure.put_object(Bucket="photos", Key="a.txt", Body=b"over TLS")
    assert plain.get_object(Bucket="photos", Key="a.txt")["Body"].read() == b"over TLS"
    assert first.run("storage", "cat", "a.txt", "--bucket", "photos").out == "over TLS"
    assert refusal(plain.put_object, Bucket="other", Key="a.txt", Body=b"") == "AccessDenied"

    listed = second.run("storage", "keys", "list").out
    assert key["access_key_id"] in listed
    assert key["secret_access_key"] not in listed
    assert second.run("storage", "keys", "rm", key["access_key_id"]).status == 0
    assert refusal(secure.get_object, Bucket="photos", Key="a.txt") == "InvalidAccessKeyId"
    wait_until(
        "both refuse it", lambda: refusal(plain.get_object, Bucket="photos", Key="a.txt") == "InvalidAccessKeyId"
    )
    assert first.status()["refused"]["token"] >= 1
    for node in mesh.nodes:
        told = (node.home / "daemon.log").read_text() + node.run("secrets", "list", "--json").out
        assert key["secret_access_key"] not in told
        assert "photos" not in told
