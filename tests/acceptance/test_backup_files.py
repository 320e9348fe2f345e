"""The files section of a backup, between two real nodes. Its progress callback lets a test act at a chosen moment."""

from __future__ import annotations

import hashlib
import io
import json
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from daemon.backup.archiving import files, files_api
from daemon.backup.archiving.archive import Reader, SectionWriter, Writer
from daemon.backup.archiving.encryption import ArchiveKey
from daemon.backup.archiving.sections import Context, Counts
from daemon.client import Client
from daemon.config.home import Home
from daemon.files.object_paths import path_of
from mesh.errors import ConflictError, FreecloudError, UnreachableError, UsageError
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.s3 import create_key, s3_client

pytestmark = pytest.mark.nightly

PASSPHRASE = "correct horse battery"
MIB = 1024 * 1024
LARGE = os.urandom(3 * MIB + 5)


@pytest.fixture(scope="module")
def meshes() -> Iterator[tuple[Daemon, Daemon]]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder / "a") as first, cluster(folder / "b") as second:
            yield first.add(), second.add()
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
def nodes(meshes: tuple[Daemon, Daemon]) -> tuple[Daemon, Daemon]:
    """Return the source and the target, both without buckets."""
    for node in meshes:
        for bucket in node.client.get("/v1/buckets")["buckets"]:
            for each in listing(node, bucket["name"]):
                node.client.delete(path_of(bucket["name"], each["key"]), version=each["version"])
            node.client.delete(f"/v1/buckets/{bucket['name']}")
    return meshes


@cache
def archive_key() -> ArchiveKey:
    return ArchiveKey.new(PASSPHRASE)


def context_of(node: Daemon, **changes: Any) -> Context:
    return replace(Context(node.client, node.home, lambda text: None, pytest.fail), **changes)


def save(node: Daemon, **changes: Any) -> tuple[bytes, Counts]:
    stream = io.BytesIO()
    writer = Writer(stream.write, archive_key(), {})
    counts = files.save(SectionWriter(writer, "files"), context_of(node, **changes))
    writer.finish({})
    return stream.getvalue(), counts


def restore(node: Daemon, archive: bytes, **changes: Any) -> None:
    files.restore(Reader(io.BytesIO(archive), lambda: PASSPHRASE).entries(), context_of(node, **changes))


def make(node: Daemon, bucket: str, **settings: object) -> None:
    node.client.call("PUT", f"/v1/buckets/{bucket}")
    if settings:
        change(node, bucket, **settings)


def change(node: Daemon, bucket: str, **settings: object) -> None:
    node.client.call("PATCH", f"/v1/buckets/{bucket}", body=settings)


def put(node: Daemon, bucket: str, key: str, content: bytes) -> None:
    node.client.send_file("PUT", path_of(bucket, key), io.BytesIO(content))


def listing(node: Daemon, bucket: str) -> list[dict[str, Any]]:
    page = node.client.get(f"/v1/versions/{bucket}")
    assert not page["after"]
    return list(page["versions"])


def everything(node: Daemon) -> dict[str, Any]:
    """Describe all buckets and versions through the routes that clients use."""
    found = {}
    for bucket in node.client.get("/v1/buckets")["buckets"]:
        versions = [each for each in listing(node, bucket["name"]) if "old_copy" not in each]  # they are not saved
        bucket["old_copies"] = bucket["old_copies"]["enabled"]
        for each in versions:
            if each["etag"]:
                pieces = node.client.content("GET", path_of(bucket["name"], each["key"]), version=each["version"])
                each["sha256"] = hashlib.sha256(b"".join(pieces)).hexdigest()
        found[bucket["name"]] = bucket | {"id": "", "created_at": "", "versions": versions}
    return found


def once(act: Callable[[], object]) -> Callable[[str], None]:
    pending = [act]

    def progress(text: str) -> None:
        while pending:
            pending.pop()()

    return progress


class BreakingClient(Client):
    """A client whose first download breaks after one piece, as when the daemon drops a stalled connection."""

    def __init__(self, node: Daemon, meanwhile: Callable[[], object]) -> None:
        super().__init__(Home(node.home).socket)
        self._meanwhile = meanwhile
        self.offsets: list[int] = []

    def rest(self, path: str, etag: str, first: int, *, timeout: float = 60.0) -> Any:
        self.offsets.append(first)
        with closing(super().rest(path, etag, first, timeout=timeout)) as pieces:
            for piece in pieces:
                yield piece
                if len(self.offsets) == 1:
                    self._meanwhile()
                    raise UnreachableError("the response ended early")


def test_buckets_come_back_as_they_were_also_after_an_interruption(nodes: tuple[Daemon, Daemon]) -> None:
    source, target = nodes
    s3 = s3_client(source, create_key(source))
    make(source, "empty", versioning="on")
    make(source, "plain")
    for key, content in {"folder/": b"", "../a b?c#%2F//ü": b"odd", "medium": LARGE[:20_000], "large": LARGE}.items():
        put(source, "plain", key, content)
    headers = {"CacheControl": "max-age=5", "ContentDisposition": "inline", "ContentLanguage": "de"}
    s3.put_object(Bucket="plain", Key="page", Body=b"<p>", ContentType="text/html", Metadata={"a": "b"}, **headers)
    upload = {"Bucket": "plain", "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=LARGE[:MIB])["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    make(source, "history")
    put(source, "history", "a", b"before versioning")
    change(source, "history", versioning="on")
    for key, content in (("a", LARGE[:100_000]), ("a", b"third"), ("gone", b"x"), ("b", b"named")):
        put(source, "history", key, content)
    source.client.delete(path_of("history", "gone"))
    change(source, "history", versioning="off", expiry=[{"prefix": "logs/", "after_s": 3600, "old_kept": 2}])
    put(source, "history", "b", b"null")
    change(source, "history", quota_bytes=10)
    archive, counts = save(source)
    assert counts == {"buckets": 3, "objects": 8, "old_versions": 5}

    def interrupt(text: str) -> None:
        if text.startswith("restoring files: 9 objects"):
            raise KeyboardInterrupt

    make(target, "plain", quota_bytes=1)
    files.check_target(context_of(target), resuming=False)
    with pytest.raises(KeyboardInterrupt):
        restore(target, archive, progress=interrupt)
    wait_until("a first object arrives", lambda: listing(target, "history"))
    with pytest.raises(ConflictError, match="not empty: history"):
        files.check_target(context_of(target), resuming=False)
    files.check_target(context_of(target), resuming=True)
    warnings: list[str] = []
    restore(target, archive, resuming=True, warn=warnings.append)
    assert len(warnings) == 1 and "history are paused, and 0 of its objects are due" in warnings[0]
    assert target.run("storage", "expire", "history", "--resume").status == 0
    assert everything(target) == everything(source)

    copy = s3_client(target, create_key(target))
    for key in ("page", "parts"):
        heads = [each.head_object(Bucket="plain", Key=key, ChecksumMode="ENABLED") for each in (s3, copy)]
        assert heads[0] | {"ResponseMetadata": ""} == heads[1] | {"ResponseMetadata": ""}
    change(target, "history", quota_bytes=0, versioning="on")
    newer = copy.put_object(Bucket="history", Key="a", Body=b"after the restore")["VersionId"]
    assert listing(target, "history")[0]["version"] == newer


@pytest.mark.parametrize("versioning", ["never", "on", "off"])
@pytest.mark.parametrize("action", ["replace", "delete", "keep"])
def test_a_broken_download_resumes_or_starts_over_with_the_replacement(
    nodes: tuple[Daemon, Daemon], action: str, versioning: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, target = nodes
    monkeypatch.setattr(files_api, "PAUSES_S", (0.0,))
    make(source, "live", **({} if versioning == "never" else {"versioning": versioning}))
    put(source, "live", "large", LARGE)
    before = everything(source)
    actions: dict[str, Callable[[], object]] = {
        "replace": lambda: put(source, "live", "large", LARGE[::-1]),
        "delete": lambda: source.client.delete(path_of("live", "large")),
        "keep": lambda: None,
    }
    client = BreakingClient(source, actions[action])
    restore(target, save(source, client=client)[0])
    assert client.offsets[1] > 0
    assert everything(target) == (before if versioning == "on" else everything(source))


def test_changes_after_the_listing_do_not_fail_the_backup(nodes: tuple[Daemon, Daemon]) -> None:
    source, target = nodes
    make(source, "first")
    make(source, "removed")
    for key in "abc":
        put(source, "first", key, LARGE)

    def meanwhile() -> None:
        put(source, "first", "a", b"replaced during its download")
        source.client.delete(path_of("first", "b"))
        put(source, "first", "c", b"replaced before its download")
        change(source, "first", versioning="on")
        source.client.delete("/v1/buckets/removed")

    restore(target, save(source, progress=once(meanwhile))[0])
    restored = everything(target)["first"]
    assert restored["versioning"] == "on"
    assert [(each["key"], each["size_bytes"]) for each in restored["versions"]] == [("a", len(LARGE)), ("c", 28)]


def test_many_versions_span_pages(nodes: tuple[Daemon, Daemon]) -> None:
    source, target = nodes
    make(source, "many", versioning="on")
    for number in range(600):
        put(source, "many", f"key-{number % 7}", os.urandom(60_000 if number % 7 == 3 else 10))
    restore(target, save(source)[0])
    assert everything(target) == everything(source)


def test_an_unreadable_object_fails_the_backup_with_its_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files_api, "PAUSES_S", (0.0,))
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as made:
        node = made.add()
        make(node, "photos")
        put(node, "photos", "lost.jpg", LARGE)
        chunk = next(path for path in Home(node.home).chunks.rglob("*") if MIB <= path.stat().st_size < MIB + 9999)
        chunk.unlink()
        with pytest.raises(FreecloudError, match=r"cannot back up 'lost\.jpg' in photos"):
            save(node)


def request(content: bytes = b"hello", *, digest: bytes | None = None, **changes: object) -> bytes:
    md5 = hashlib.md5(content, usedforsecurity=False)
    line = {"key": "a", "number": 0, "modified_ms": 1000, "size_bytes": len(content), "etag": md5.hexdigest()}
    return json.dumps(line | changes).encode() + b"\n" + content + (md5.digest() if digest is None else digest)


def test_an_invalid_import_stores_nothing(nodes: tuple[Daemon, Daemon]) -> None:
    _, target = nodes
    make(target, "photos")
    for body, message in (
        (request(digest=bytes(16), etag="0" * 32 + "-2"), "checksum mismatch"),
        (request(LARGE, etag="0" * 32), "checksum mismatch"),
        (request(LARGE)[:-20], "ended early"),
        (request() + b"x", "1 bytes too many"),
        (request(etag="x"), "not an ETag"),
        (request(modified_ms=2**52), "out of range"),
        (request(headers={"set-cookie": "a"}), "cannot be stored"),
        (request(content_type="a\r\nb: c"), "invalid value"),
        (request(key="\n"), "control character"),
        (b"{" * 200_000, "first line"),
    ):
        with pytest.raises(UsageError, match=message):
            target.client.send_file("POST", "/v1/backup/files/photos", io.BytesIO(body))
    assert listing(target, "photos") == []


def test_overdue_objects_stay_after_a_restore_until_expiry_is_resumed(nodes: tuple[Daemon, Daemon]) -> None:
    source, target = nodes
    make(source, "logs")
    source.client.send_file("POST", "/v1/backup/files/logs", io.BytesIO(request()))
    put(source, "logs", "new", b"x")
    stream, rules = io.BytesIO(), [{"prefix": "", "after_s": 3600, "old_after_s": None, "old_kept": 0}]
    writer = Writer(stream.write, archive_key(), {})
    for entry in Reader(io.BytesIO(save(source)[0]), lambda: PASSPHRASE).entries():
        extra = {"expiry": rules} if entry.kind == "bucket" else {}
        writer.add("files", entry.kind, entry.header | extra, [entry.body.read()])
    writer.finish({})
    warnings: list[str] = []
    restore(target, stream.getvalue(), warn=warnings.append, no_expiry=True)
    assert everything(target) == everything(source) and "logs were not restored" in warnings.pop()
    target.client.call("PUT", "/v1/backup/restore", body={"archive_id": "a1"})  # as the command does
    restore(target, stream.getvalue(), warn=warnings.append)
    target.client.delete("/v1/backup/restore")
    assert len(warnings) == 1 and "logs are paused, and 1 of its objects are due" in warnings[0]
    wait_until(
        "the alert opens", lambda: "paused-after-restore" in [each["code"] for each in target.status()["alerts"]]
    )
    assert "(paused until --resume)" in target.run("storage", "expire", "logs").out
    assert len(listing(target, "logs")) == 2
    assert "resumed the expiry rules of logs" in target.run("storage", "expire", "--resume").err
    wait_until("the old object expires", lambda: [each["key"] for each in listing(target, "logs")] == ["new"])
