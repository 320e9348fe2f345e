"""Multipart uploads on real nodes: through any node, while one is killed, and while the collector runs."""

from __future__ import annotations

import io
import os
import random
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from storage.chunks.lazy_store import RESERVE_BYTES
from storage.maintenance.reclaim import SHORT_BYTES
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.mounts import can_mount, small_disk
from tests.e2e.s3 import create_key, s3_client

MIB = 1024 * 1024
BUCKET = "films"


class ManualUpload:
    """An upload whose every request may go to another node. Requests are repeated while the mesh elects a leader."""

    def __init__(self, client: Any, key: str) -> None:
        self.place = {"Bucket": BUCKET, "Key": key}
        self.upload_id = retried(client.create_multipart_upload, **self.place)["UploadId"]
        self.parts: list[dict[str, Any]] = []
        self.content = b""

    def add(self, client: Any, size_bytes: int) -> None:
        number = len(self.parts) + 1
        part = random.Random(f"{self.upload_id} {number}").randbytes(size_bytes)
        done = retried(client.upload_part, **self.place, UploadId=self.upload_id, PartNumber=number, Body=part)
        self.parts.append({"PartNumber": number, "ETag": done["ETag"], "ChecksumCRC32": done["ChecksumCRC32"]})
        self.content += part

    def complete(self, client: Any) -> str:
        listed = {"UploadId": self.upload_id, "MultipartUpload": {"Parts": self.parts}}
        return str(retried(client.complete_multipart_upload, **self.place, **listed, IfNoneMatch="*")["ETag"])

    def is_whole(self, client: Any) -> bool:
        return bool(retried(client.get_object, **self.place)["Body"].read() == self.content)


def retried(call: Callable[..., Any], **arguments: Any) -> Any:
    def attempt() -> Any:
        try:
            return call(**arguments)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 503:
                raise
            raise AssertionError(str(error)) from error

    return wait_until(call.__name__, attempt)


def start_three(mesh: Cluster) -> list[Any]:
    """Start three nodes that hold and vote on the bucket, and return an S3 client for each."""
    nodes = mesh.start(3)
    key = create_key(nodes[0], BUCKET)

    def is_replicated(node: Daemon) -> bool:
        status = node.client.get("/v1/files")
        groups = [(len(group["voters"]), group["moving"]) for group in status["groups"]]
        return groups == [(3, False)] and len(status["holders"]) == 3 and not status["moving"]

    wait_until("all hold the bucket", lambda: all(map(is_replicated, nodes)))
    return [s3_client(node, key) for node in nodes]


def test_an_upload_goes_on_through_other_nodes_when_its_node_is_killed(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        first, second, third = start_three(mesh)
        node, content = mesh.nodes[1], random.Random(1).randbytes(9 * MIB)
        first.upload_fileobj(io.BytesIO(content), BUCKET, "managed")
        assert third.head_object(Bucket=BUCKET, Key="managed")["ETag"].endswith('-2"')
        assert b"".join(node.client.content("GET", f"/v1/buckets/{BUCKET}/managed")) == content

        upload = ManualUpload(first, "manual")
        upload.add(first, 5 * MIB + 1)
        mesh.nodes[0].kill_daemon()
        upload.add(second, 1000)
        assert upload.complete(third) == upload.complete(second)
        assert upload.is_whole(second)

        for key in ("abandoned", "forgotten"):
            (upload := ManualUpload(second, key)).add(third, 1000)
        done = node.run("storage", "uploads", "--bucket", BUCKET, "--abort", upload.upload_id, "--json")
        assert [(each["key"], each["size_bytes"]) for each in done.json["uploads"]] == [("forgotten", 1000)]
        for key in ("managed", "manual"):
            retried(second.delete_object, Bucket=BUCKET, Key=key)
        (bucket,) = node.client.get("/v1/buckets")["buckets"]
        assert (bucket["objects"], bucket["size_bytes"], bucket["incomplete_upload_bytes"]) == (0, 1000, 1000)
        assert (done := node.run("storage", "rb", BUCKET)).status == 0, done.err


def collect(nodes: list[Daemon], client: Any) -> None:
    """Leave an unused chunk, and wait until the collectors of these nodes have deleted it."""

    def chunks() -> list[set[Path]]:
        return [set((node.home / "chunks").glob("??/*")) for node in nodes]

    # A file's suffix is the chunk's generation, which is higher on a node that was sent the chunk twice.
    wait_until("no copy is missing", lambda: len({frozenset(path.stem for path in each) for each in chunks()}) == 1)
    before = chunks()
    retried(client.put_object, Bucket=BUCKET, Key="garbage", Body=random.Random().randbytes(MIB))
    garbage = set().union(*chunks()) - set().union(*before)
    assert garbage
    retried(client.delete_object, Bucket=BUCKET, Key="garbage")
    wait_until("the collectors have run", lambda: not any(path.exists() for path in garbage), limit_s=180)


@pytest.mark.nightly
@pytest.mark.root
def test_the_collector_and_the_loss_of_a_node_during_an_upload_lose_nothing(tmp_path: Path) -> None:
    if not can_mount(tmp_path / "disk"):
        pytest.skip("the collector runs at once only on a short disk, and mounting one needs root")
    with small_disk(tmp_path / "disk", 2048 * MIB) as disk, cluster(disk) as mesh:
        first, second, third = start_three(mesh)
        joined, interrupted = ManualUpload(third, "joined"), ManualUpload(third, "interrupted")
        joined.add(third, 5 * MIB)
        interrupted.add(third, 5 * MIB)
        with (disk / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk).free - RESERVE_BYTES - SHORT_BYTES + MIB)
        collect(mesh.nodes, first)
        joined.add(second, MIB)
        joined.complete(first)

        mesh.nodes[2].kill_daemon()
        # A write whose outcome is unknown would hold the collector back for half an hour, so wait for a leader.
        retried(first.list_parts, **interrupted.place, UploadId=interrupted.upload_id)
        interrupted.add(first, 5 * MIB)
        wait_until("the node is removed", lambda: mesh.nodes[0].run("nodes", "remove", "n3").status == 0, limit_s=120)
        collect(mesh.nodes[:2], first)
        interrupted.add(second, MIB)  # under the key that replaced the one that the removed node knew
        interrupted.complete(second)
        collect(mesh.nodes[:2], first)

        assert joined.is_whole(second) and interrupted.is_whole(first)
        checked = mesh.nodes[0].run("storage", "check", "--read", "--json").json
        assert (checked["objects"], checked["lost"], checked["short"]) == (2, 0, 0)
