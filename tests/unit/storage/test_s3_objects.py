"""The S3 application's checks, and its operations on one object."""

from __future__ import annotations

import base64
import hashlib
import random
import zlib
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from urllib.parse import quote

import pytest
import trio

from storage.s3 import responses
from storage.s3.errors import S3Error
from storage.s3.request import AccessKey
from storage.s3.xml_text import DEPTH_MAX, ELEMENTS_MAX, read_xml, write_xml
from tests.unit.storage.s3_server import KEY, ROOM_BYTES, Server, answer_on, s3_server

LARGE = random.Random(1).randbytes(3 * 1024 * 1024 + 5)
TAG = f'"{hashlib.md5(b"0123456789", usedforsecurity=False).hexdigest()}"'
PAST, FUTURE = "Thu, 01 Jan 1970 00:00:01 GMT", "Fri, 01 Jan 2100 00:00:00 GMT"


def crc32(content: bytes) -> str:
    return base64.b64encode(zlib.crc32(content).to_bytes(4)).decode()


async def with_one_object(tmp_path: Path) -> Server:
    made = await s3_server(tmp_path)
    stored = await made.ask(
        "PUT",
        "/photos/a",
        b"0123456789",
        Content_Type="text/html",
        Expires=FUTURE,
        x_amz_meta_owner="ann",
        x_amz_checksum_crc32=crc32(b"0123456789"),
    )
    assert (stored.status, stored.headers["etag"]) == (200, TAG)
    return made


async def test_an_object_comes_back_with_its_headers_in_a_sandbox(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    for method, body in (("GET", b"0123456789"), ("HEAD", b"")):
        got = await server.ask(method, "/photos/a")
        expected = {
            "content-length": "10",
            "content-type": "text/html",
            "content-security-policy": "sandbox",
            "expires": FUTURE,
            "x-amz-meta-owner": "ann",
        }
        assert (got.status, got.body) == (200, body) and expected.items() <= got.headers.items()
        assert not {"x-amz-checksum-crc32", "x-amz-version-id", "cache-control"} & got.headers.keys()


async def test_the_checksum_is_returned_on_request_and_not_for_a_range(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    whole = await server.ask("GET", "/photos/a", x_amz_checksum_mode="ENABLED")
    part = await server.ask("GET", "/photos/a", x_amz_checksum_mode="ENABLED", Range="bytes=2-4")
    assert whole.headers["x-amz-checksum-crc32"] == crc32(b"0123456789")
    assert (part.status, part.body, part.headers["content-range"]) == (206, b"234", "bytes 2-4/10")
    assert "x-amz-checksum-crc32" not in part.headers


@pytest.mark.parametrize("size", [0, 1, 100_000, 1024 * 1024, len(LARGE)])
async def test_a_wrong_checksum_stores_nothing_at_any_size(tmp_path: Path, size: int) -> None:
    server = await with_one_object(tmp_path)
    content = LARGE[:size]
    assert (await server.ask("PUT", "/photos/b", content, x_amz_checksum_crc32=crc32(b"x"))).error == (400, "BadDigest")
    assert server.stored() == ["a"]
    assert (await server.ask("PUT", "/photos/b", content, x_amz_checksum_crc32=crc32(content))).status == 200
    assert (await server.ask("GET", "/photos/b")).body == content


async def test_conditions_and_ranges_of_a_read(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    cases = [
        ({"If_Match": TAG}, 200),
        ({"If_Match": TAG.strip('"')}, 200),
        ({"If_Match": "other"}, 412),
        ({"If_Match": TAG, "If_Unmodified_Since": PAST}, 200),
        ({"If_Unmodified_Since": PAST}, 412),
        ({"If_None_Match": TAG}, 304),
        ({"If_None_Match": '"other"', "If_Modified_Since": FUTURE}, 200),
        ({"If_Modified_Since": FUTURE}, 304),
        ({"Range": "bytes=-3"}, 206),
        ({"Range": "bytes=0-3", "If_Range": '"other"'}, 200),
        ({"Range": "bytes=10-"}, 416),
    ]
    assert [(await server.ask("GET", "/photos/a", **fields)).status for fields, _ in cases] == [s for _, s in cases]
    assert (await server.ask("GET", "/photos/a?partNumber=1")).headers["content-range"] == "bytes 0-9/10"
    assert (await server.ask("GET", "/photos/a?partNumber=2")).error == (416, "InvalidPartNumber")


async def test_response_parameters_set_headers_but_cannot_add_lines(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    disposition = 'attachment; filename="é€.txt"'
    got = await server.ask("GET", f"/photos/a?response-content-disposition={quote(disposition, safe='')}")
    assert got.headers["content-disposition"] == disposition
    assert (await server.ask("GET", "/photos/a?response-expires=0%0D%0Ax%3Ay")).error == (400, "InvalidArgument")


async def test_conditional_writes(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    assert (await server.ask("PUT", "/photos/a", b"1", If_None_Match="*")).error == (412, "PreconditionFailed")
    assert (await server.ask("PUT", "/photos/a", b"1", If_Match='"other"')).error == (412, "PreconditionFailed")
    assert (await server.ask("PUT", "/photos/b", b"1", If_Match=TAG)).error == (404, "NoSuchKey")
    assert (await server.ask("DELETE", "/photos/a", If_Match='"other"')).error == (412, "PreconditionFailed")
    assert (await server.ask("PUT", "/photos/a", b"1", If_Match=TAG)).status == 200
    assert (await server.ask("PUT", "/photos/b", b"1", If_None_Match="*")).status == 200


async def test_a_large_upload_is_refused_before_its_body(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    await server.files.make_bucket("small", 1000, deadline=trio.current_time() + 10)
    cases = [
        ("/photos/a", len(LARGE), {"If_None_Match": "*"}, (412, "PreconditionFailed")),
        ("/nothing/a", len(LARGE), {}, (404, "NoSuchBucket")),
        ("/small/a", len(LARGE), {}, (403, "QuotaExceeded")),
        ("/photos/a", ROOM_BYTES + 1, {}, (507, "InsufficientStorage")),
        ("/photos/" + "k" * 1025, len(LARGE), {}, (400, "KeyTooLongError")),
        ("/photos/a", len(LARGE), {"x_amz_meta_note": "x" * 2045}, (400, "MetadataTooLarge")),
    ]
    for target, size, fields, error in cases:
        async with server.begin("PUT", target, size, Expect="100-continue", **fields) as wire:
            assert (await answer_on(wire)).error == error


async def test_a_full_node_refuses_additions_but_still_reads_and_deletes(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    server.room_bytes = 0
    for method, target in (("PUT", "/photos/b"), ("PUT", "/another"), ("POST", "/photos/b?uploads")):
        assert (await server.ask(method, target)).error == (507, "InsufficientStorage")
    assert [(await server.ask(method, "/photos/a")).status for method in ("GET", "DELETE")] == [200, 204]


async def test_a_bucket_in_the_host_name_is_refused_with_advice(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    server.host = "photos.localhost:6790"
    refused = await server.ask("PUT", "/photos/b", b"1")
    assert (refused.status, b"path-style" in refused.body, server.stored()) == (400, True, ["a"])
    server.host = "proxy.localhost:6790"
    assert (await server.ask("GET", "/photos/a")).status == 200


async def test_a_key_that_is_revoked_during_an_upload_stores_nothing(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    async with server.begin("PUT", "/photos/b", len(LARGE), Expect="100-continue") as wire:
        assert (await answer_on(wire)).status == 100
        await wire.send(LARGE[:-1])
        server.keys.clear()
        await wire.send(LARGE[-1:])
        assert (await answer_on(wire)).error == (403, "AccessDenied")
    assert server.stored() == ["a"]


@pytest.mark.parametrize("method", ["GET", "PUT"])
async def test_a_key_that_is_revoked_stops_a_large_download_or_a_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    server = await with_one_object(tmp_path)
    await server.ask("PUT", "/photos/b", LARGE)
    fetch = server.copies.fetch

    async def revoke_and_fetch(name: bytes, *, deadline: float) -> bytes:
        server.keys.clear()
        return bytes(await fetch(name, deadline=deadline))

    monkeypatch.setattr(server.copies, "fetch", revoke_and_fetch)
    target = "/photos/b" if method == "GET" else "/photos/c"
    assert (await server.ask(method, target, x_amz_copy_source="photos/b")).error == (403, "AccessDenied")
    assert server.stored() == ["a", "b"]


async def test_an_upload_that_breaks_off_stores_nothing(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    async with server.begin("PUT", "/photos/b", len(LARGE)) as wire:
        await wire.send(LARGE[:-1])
        await wire.stream.send_eof()
        await wire.ended.wait()
    assert server.stored() == ["a"]


async def test_a_key_is_limited_to_its_buckets_and_to_reading(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    await server.files.make_bucket("other", deadline=trio.current_time() + 10)
    reader, other = AccessKey("R", "r", frozenset({"photos"}), True), AccessKey("O", "o", frozenset({"other"}), False)
    server.keys_elsewhere = {"R": reader, "O": other}
    assert (await server.ask("GET", "/photos/a", key=reader)).status == 200
    refused = [
        await server.ask("PUT", "/photos/a", b"1", reader),
        await server.ask("DELETE", "/photos/a", key=reader),
        await server.ask("PUT", "/photos/b", key=reader, x_amz_copy_source="photos/a"),
        await server.ask("GET", "/photos/a", key=other),
        await server.ask("GET", "/nothing/a", key=other),
        await server.ask("PUT", "/other/a", key=other, x_amz_copy_source="photos/a"),
    ]
    assert {answer.error for answer in refused} == {(403, "AccessDenied")}
    assert (server.stored(), server.stored("other")) == (["a"], [])


async def test_unsupported_features_change_nothing(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    refused = [await server.ask("PUT", f"/photos/a?{name}", b"<x/>") for name in ("acl", "tagging", "newFeature")]
    refused.append(await server.ask("DELETE", "/photos/a?tagging"))
    refused.append(await server.ask("POST", "/photos"))
    for name, value in (
        ("x-amz-acl", "public-read"),
        ("x-amz-grant-read", "id=1"),
        ("x-amz-server-side-encryption", "aws:kms"),
        ("x-amz-server-side-encryption-customer-key", "a2V5"),
        ("x-amz-object-lock-mode", "GOVERNANCE"),
        ("x-amz-tagging", "a=b"),
        ("x-amz-storage-class", "GLACIER"),
        ("x-amz-write-offset-bytes", "10"),
    ):
        refused.append(await server.ask("PUT", "/photos/a", b"1", KEY, **{name: value}))
    assert {answer.error for answer in refused} == {(501, "NotImplemented")}
    assert (await server.ask("GET", "/photos/a")).body == b"0123456789"
    assert (await server.ask("PUT", "/photos/a?x-id=PutObject", b"1", x_amz_acl="private")).status == 200
    assert (await server.ask("GET", "/photos/a?tagging")).text("TagSet") == ""


async def test_keys_are_names_and_not_paths(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    keys = ["a b+c%20", "/lead", "x//y", "../up", "x/./y", "dir/", "é/日本/🙂", "q?#&<", "\uffff"]
    for key in keys:
        assert (await server.ask("PUT", f"/photos/{quote(key)}", key.encode())).status == 200
        assert (await server.ask("PUT", "/photos/a", x_amz_copy_source=f"/photos/{quote(key)}")).status == 200
        assert (await server.ask("GET", "/photos/a")).body == key.encode()
    assert server.stored() == sorted(["a", *keys])
    assert (await server.ask("GET", "/photos/%01%EF%BF%BE%3C")).text("Key") == "\ufffd\ufffd<"
    assert (await server.ask("PUT", "/photos/%01")).error == (400, "InvalidArgument")
    assert (await server.ask("PUT", "/photos/%FF")).error == (400, "InvalidURI")


async def test_deleting_a_missing_key_succeeds_but_not_in_a_missing_bucket(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    assert [(await server.ask("DELETE", "/photos/a")).status for _ in range(2)] == [204, 204]
    assert (await server.ask("GET", "/photos/a")).error == (404, "NoSuchKey")
    assert (await server.ask("DELETE", "/nothing/a")).error == (404, "NoSuchBucket")


async def test_versions_and_delete_markers(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    await server.versions.set_versioning("photos", on=True, deadline=trio.current_time() + 10)
    version = (await server.ask("PUT", "/photos/a", b"new")).headers["x-amz-version-id"]
    assert (await server.ask("HEAD", "/photos/a")).headers["x-amz-version-id"] == version
    assert (await server.ask("GET", "/photos/a?versionId=null")).body == b"0123456789"

    marker = (await server.ask("DELETE", "/photos/a")).headers["x-amz-version-id"]
    gone = await server.ask("GET", "/photos/a")
    assert (gone.error, gone.headers["x-amz-delete-marker"]) == ((404, "NoSuchKey"), "true")
    assert (await server.ask("GET", f"/photos/a?versionId={marker}")).error == (405, "MethodNotAllowed")
    from_marker = await server.ask("PUT", "/photos/b", x_amz_copy_source=f"photos/a?versionId={marker}")
    assert from_marker.error == (400, "InvalidRequest")
    assert (await server.ask("DELETE", f"/photos/a?versionId={marker}")).headers["x-amz-delete-marker"] == "true"
    assert (await server.ask("GET", "/photos/a")).body == b"new"

    restored = await server.ask("PUT", "/photos/a", x_amz_copy_source="photos/a?versionId=null")
    assert restored.headers["x-amz-copy-source-version-id"] == "null"
    current = await server.ask("GET", "/photos/a")
    assert (current.body, current.headers["x-amz-version-id"]) == (b"0123456789", restored.headers["x-amz-version-id"])

    assert [(await server.ask("DELETE", f"/photos/a?versionId={version}")).status for _ in range(2)] == [204, 204]
    assert (await server.ask("GET", f"/photos/a?versionId={version}")).error == (404, "NoSuchVersion")
    assert (await server.ask("DELETE", "/photos/a?versionId=")).error == (400, "InvalidArgument")


async def test_a_copy_keeps_or_replaces_metadata(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    kept = await server.ask("PUT", "/photos/b", x_amz_copy_source="photos/a", x_amz_meta_owner="ignored")
    assert (kept.text("ETag"), kept.text("ChecksumCRC32")) == (TAG, crc32(b"0123456789"))
    assert (await server.ask("HEAD", "/photos/b")).headers["x-amz-meta-owner"] == "ann"

    replace = {"x_amz_copy_source": "photos/a", "x_amz_metadata_directive": "REPLACE"}
    replaced = await server.ask("PUT", "/photos/b", x_amz_meta_size="s", x_amz_checksum_algorithm="SHA256", **replace)
    assert replaced.text("ChecksumSHA256") == base64.b64encode(hashlib.sha256(b"0123456789").digest()).decode()
    headers = (await server.ask("HEAD", "/photos/b")).headers
    assert [name for name in headers if name.startswith(("x-amz-meta", "expires"))] == ["x-amz-meta-size"]


async def test_the_conditions_of_a_copy(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    for name, value in (("match", "x"), ("none-match", TAG), ("unmodified-since", PAST), ("modified-since", FUTURE)):
        fields = {"x-amz-copy-source": "photos/a", f"x-amz-copy-source-if-{name}": value}
        assert (await server.ask("PUT", "/photos/b", b"", KEY, **fields)).error == (412, "PreconditionFailed")
    for source, error in (("photos/z", "NoSuchKey"), ("nothing/a", "NoSuchBucket"), ("photos", "InvalidArgument")):
        assert (await server.ask("PUT", "/photos/b", x_amz_copy_source=source)).text("Code") == error
    assert server.stored() == ["a"]
    met = {"x_amz_copy_source": "photos/a", "x_amz_copy_source_if_match": TAG, "If_None_Match": "*"}
    assert [(await server.ask("PUT", "/photos/b", **met)).status for _ in range(2)] == [200, 412]


async def test_a_copy_onto_itself_changes_metadata_without_reading(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    await server.ask("PUT", "/photos/b", LARGE)
    chunks, server.copies.chunks = server.copies.chunks, {}
    assert (await server.ask("PUT", "/photos/b", x_amz_copy_source="photos/b")).error == (400, "InvalidRequest")
    fields = {"x_amz_copy_source": "photos/b", "x_amz_metadata_directive": "REPLACE", "Content_Type": "image/png"}
    assert (await server.ask("PUT", "/photos/b", **fields)).status == 200
    server.copies.chunks = chunks
    got = await server.ask("GET", "/photos/b")
    assert (got.headers["content-type"], got.body) == ("image/png", LARGE)


async def test_an_object_with_a_lost_chunk_is_neither_copied_nor_passed_off_as_whole(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    await server.ask("PUT", "/photos/b", LARGE)
    del server.copies.chunks[min(server.copies.chunks, key=lambda name: len(server.copies.chunks[name]))]
    assert (await server.ask("PUT", "/photos/c", x_amz_copy_source="photos/b")).error == (503, "ServiceUnavailable")
    assert server.stored() == ["a", "b"]
    assert (await server.ask("GET", "/photos/b", Range="bytes=-1")).error == (503, "ServiceUnavailable")
    async with server.begin("GET", "/photos/b", 0) as wire:
        with suppress(HTTPException):  # the connection breaks off if the first chunk came before the last one failed
            assert (await answer_on(wire, "GET")).status == 503
    assert len(server.reported) == 3


@pytest.mark.autojump
async def test_a_slow_copy_sends_blanks_and_then_its_result_or_error(tmp_path: Path) -> None:
    server = await with_one_object(tmp_path)
    content = LARGE[:9000]
    await server.ask("PUT", "/photos/b", content)
    await server.ask("PUT", "/photos/lost", content[::-1])
    server.copies.chunks.popitem()
    server.copies.fetch_s = 2.5 * responses.BLANK_EVERY_S
    copied = await server.ask("PUT", "/photos/c", x_amz_copy_source="photos/b")
    assert b"?>\n <CopyObjectResult" in copied.body and copied.text("ETag")
    assert (await server.ask("PUT", "/photos/d", x_amz_copy_source="photos/lost")).error == (200, "ServiceUnavailable")
    assert server.stored() == ["a", "b", "c", "lost"]


def test_xml_round_trips_and_ignores_namespaces() -> None:
    written = write_xml("Delete", [("Object", [("Key", " a&<b>\r\n")]), ("Quiet", True), ("Gone", None), ("Size", 0)])
    read = read_xml(written, "Delete")
    assert [(each.tag, each.text) for each in read.iter() if each.text] == [
        ("Key", " a&<b>\r\n"),
        ("Quiet", "true"),
        ("Size", "0"),
    ]
    assert read_xml(b'\xef\xbb\xbf<s:A xmlns:s="urn:x"><s:B>1</s:B></s:A>', "A").findtext("B") == "1"


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(b"", id="empty"),
        pytest.param(b"<A>", id="unfinished"),
        pytest.param(b"<B/>", id="other root"),
        pytest.param(b'<!DOCTYPE A [<!ENTITY e "x">]><A>&e;</A>', id="DTD"),
        pytest.param('<!DOCTYPE A [<!ENTITY e "x">]><A>&e;</A>'.encode("utf-16"), id="DTD in UTF-16"),
        pytest.param(b'<?xml version="1.0" encoding="nothing"?><A/>', id="unknown encoding"),
        pytest.param(b"<A>" * (DEPTH_MAX + 1) + b"</A>" * (DEPTH_MAX + 1), id="deep"),
        pytest.param(b"<A>" + b"<B/>" * ELEMENTS_MAX + b"</A>", id="wide"),
    ],
)
def test_bad_xml_is_refused(body: bytes) -> None:
    with pytest.raises(S3Error) as refusal:
        read_xml(body, "A")
    assert refusal.value.code == "MalformedXML"
