"""An interrupted upload of a large file continues, through any node, and never mixes two versions of the file."""

from __future__ import annotations

import hashlib
import io
import os
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from cli.storage import part_uploads
from cli.storage.attributes import Attributes
from cli.storage.object_store import ObjectStore
from daemon.client import Client, segment
from mesh.errors import ExhaustedError, FreecloudError, UsageError
from storage.objects.resumable import PART_BYTES, part_bytes_for
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.s3 import create_key, s3_client

KEY = "a b/ä&?.png"
SIZE = PART_BYTES + 1000
UPLOADS = "/v1/uploads/large"


class Transfer:
    """A file of two parts, and the sizes of the bodies that its last upload sent."""

    def __init__(self, node: Daemon, path: Path) -> None:
        self.node, self.path, self.sent = node, path, list[int]()
        self.before_body: Callable[[], object] = lambda: None
        path.write_bytes((random.Random(1).randbytes(1009) * (SIZE // 1000))[:SIZE])

    def run(self) -> Any:
        self.sent.clear()
        return ObjectStore(self.node.client, "large").put_file(self.path, KEY, Attributes(), lambda sent: None)

    def after_first_part(self, action: Callable[[], object]) -> None:
        self.before_body = lambda: len(self.sent) == 1 and action()

    def interrupt(self) -> None:
        def press_ctrl_c() -> None:
            raise KeyboardInterrupt

        self.after_first_part(press_ctrl_c)
        with pytest.raises(KeyboardInterrupt):
            self.run()
        self.before_body = lambda: None

    def edit(self, *, keeps_time: bool) -> None:
        time_ns = self.path.stat().st_mtime_ns + (0 if keeps_time else 10**9)
        with self.path.open("r+b") as file:
            file.write(b"edited")
        os.utime(self.path, ns=(time_ns, time_ns))

    def incomplete(self) -> list[Any]:
        return list(self.node.client.get(UPLOADS)["uploads"])

    def finish(self) -> list[int]:
        """Upload the file, and check that the object is the same as after a single request."""
        stored, store = self.run(), ObjectStore(self.node.client, "large")
        listed: Any = store.find(KEY)
        assert Attributes.of_object(listed) == Attributes.of_file(self.path.stat())
        assert stored | {"metadata": listed["metadata"]} == listed and stored["content_type"] == "image/png"
        with store.read(stored, 0) as pieces:
            contents = b"".join(pieces), self.path.read_bytes()
        assert {hashlib.md5(each, usedforsecurity=False).hexdigest() for each in contents} == {stored["etag"]}
        return self.sent


@pytest.fixture
def transfer(node: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Transfer]:
    if not node.client.get("/v1/buckets")["buckets"]:
        node.client.call("PUT", "/v1/buckets/large")
    made, send_file = Transfer(node, tmp_path / "a.png"), Client.send_file

    def counted(client: Client, method: str, path: str, content: Any, **options: Any) -> Any:
        made.before_body()
        result = send_file(client, method, path, content, **options)
        made.sent.append(content.tell())
        return result

    monkeypatch.setattr(Client, "send_file", counted)
    monkeypatch.setattr(part_uploads, "LARGE_BYTES", PART_BYTES)
    yield made
    assert made.incomplete() == []


def test_only_the_missing_part_is_sent_also_through_another_node(transfer: Transfer, mesh: Cluster) -> None:
    transfer.interrupt()
    assert [(each["key"], each["size_bytes"]) for each in transfer.incomplete()] == [(KEY, PART_BYTES)]
    transfer.node = mesh.nodes[1]
    assert transfer.finish() == [1000]


def test_the_parts_are_kept_when_the_node_is_busy(transfer: Transfer) -> None:
    def refuse() -> None:
        raise ExhaustedError("too many changes are waiting to be committed", code="limit.proposals")

    transfer.after_first_part(refuse)
    with pytest.raises(ExhaustedError):
        transfer.run()
    transfer.before_body = lambda: None
    assert transfer.finish() == [1000]


@pytest.mark.parametrize("keeps_time", [False, True])
def test_a_part_that_changed_between_two_runs_is_sent_again(transfer: Transfer, keeps_time: bool) -> None:
    transfer.interrupt()
    transfer.edit(keeps_time=keeps_time)
    assert transfer.finish() == [PART_BYTES, 1000]


def test_a_file_that_changes_during_the_upload_leaves_nothing(transfer: Transfer) -> None:
    os.truncate(transfer.path, SIZE + (1 << 20))
    store = ObjectStore(transfer.node.client, "large")
    before, transfer.before_body = store.find(KEY), lambda: transfer.edit(keeps_time=True)
    with pytest.raises(FreecloudError, match="changed while it was being uploaded"):
        transfer.run()
    assert store.find(KEY) == before


@pytest.mark.nightly
def test_a_part_that_another_client_replaced_is_not_joined(transfer: Transfer) -> None:
    def replace() -> None:
        transfer.before_body = lambda: None
        path = f"{UPLOADS}?key={segment(KEY)}&id={transfer.incomplete()[0]['id']}&part=1"
        transfer.node.client.send_file("PUT", path, io.BytesIO(bytes(PART_BYTES)))

    transfer.after_first_part(replace)
    assert transfer.finish()[-1] == SIZE


@pytest.mark.nightly
def test_an_object_is_replaced_in_a_bucket_without_room_for_parts(transfer: Transfer, node: Daemon) -> None:
    transfer.finish()
    assert node.run("storage", "quota", "large", "20Mi").status == 0
    transfer.edit(keeps_time=False)
    assert transfer.finish() == [SIZE]
    assert node.run("storage", "quota", "large", "none").status == 0


@pytest.mark.nightly
def test_the_upload_of_an_s3_client_is_left_alone(transfer: Transfer, node: Daemon) -> None:
    s3 = s3_client(node, create_key(node, "large"))
    other = s3.create_multipart_upload(Bucket="large", Key=KEY)["UploadId"]
    transfer.finish()
    assert [each["id"] for each in transfer.incomplete()] == [other]
    s3.abort_multipart_upload(Bucket="large", Key=KEY, UploadId=other)


def test_invalid_requests_are_refused(transfer: Transfer, node: Daemon) -> None:
    for wrong, named in (({"size_bytes": 0}, "size_bytes"), ({"content_type": "a\nb"}, "ASCII"), ({"key": ""}, "key")):
        with pytest.raises(UsageError, match=named):
            node.client.post(UPLOADS, {"key": "a", "size_bytes": 1, **wrong})
    with pytest.raises(FreecloudError, match="too large"):
        node.client.post(UPLOADS, {"key": "a", "size_bytes": 6 << 40})
    with pytest.raises(UsageError, match="'part'"):
        node.client.send_file("PUT", f"{UPLOADS}?key=a&id=b&part=x", io.BytesIO())


def test_the_largest_object_fits_into_the_allowed_number_of_parts() -> None:
    assert part_bytes_for(5 << 40) * 10_000 >= 5 << 40
