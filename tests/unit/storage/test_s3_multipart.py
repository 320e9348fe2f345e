"""The S3 operations on multipart uploads, in process."""

from __future__ import annotations

import base64
import hashlib
import random
from math import inf
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from storage.objects import multipart
from storage.s3.checksums import ALGORITHMS
from storage.s3.request import AccessKey
from tests.unit.storage.s3_server import Answer, Server, s3_server

PARTS = (b"first part", b"the second part", b"end")


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(multipart, "PART_BYTES_MIN", 5)


def digest(algorithm: str, content: bytes) -> bytes:
    found = ALGORITHMS[algorithm]()
    found.update(content)
    return found.digest()


def checksum(algorithm: str, content: bytes) -> str:
    return base64.b64encode(digest(algorithm, content)).decode()


def listed(*parts: tuple[int, bytes], extra: str = "") -> bytes:
    elements = "".join(
        f'<Part><PartNumber>{number}</PartNumber><ETag>"{digest("md5", part).hex()}"</ETag>{extra}</Part>'
        for number, part in parts
    )
    return f"<CompleteMultipartUpload>{elements}</CompleteMultipartUpload>".encode()


ALL = listed(*enumerate(PARTS, 1))


def texts(answer: Answer, path: str) -> list[str | None]:
    steps = "/".join("{*}" + step for step in path.split("/"))
    return [element.text for element in ElementTree.fromstring(answer.body).iterfind(steps)]  # noqa: S314  # our own


async def started(server: Server, *parts: bytes, key: str = "film", **headers: Any) -> str:
    """Start an upload with these parts, and return its path and query."""
    answer = await server.ask("POST", f"/photos/{key}?uploads=", **headers)
    target = f"/photos/{key}?uploadId={answer.text('UploadId')}"
    for number, part in enumerate(parts, 1):
        assert (await server.ask("PUT", f"{target}&partNumber={number}", part)).status == 200
    return target


async def test_an_upload_becomes_an_object_with_its_metadata_and_the_etag_of_s3(tmp_path: Path) -> None:
    server = await s3_server(tmp_path)
    await server.versions.set_versioning("photos", on=True, deadline=inf)
    target = await started(server, *PARTS, content_type="video/mp4", x_amz_meta_author="me")
    assert server.stored() == []
    etag = hashlib.md5(b"".join(digest("md5", part) for part in PARTS), usedforsecurity=False).hexdigest()
    done, again = await server.ask("POST", target, ALL), await server.ask("POST", target, ALL)
    got = await server.ask("GET", "/photos/film")
    assert done.text("ETag") == again.text("ETag") == got.headers["etag"] == f'"{etag}-3"'
    assert done.headers["x-amz-version-id"] == again.headers["x-amz-version-id"] == got.headers["x-amz-version-id"]
    assert (got.body, got.headers["content-type"], got.headers["x-amz-meta-author"]) == (
        b"".join(PARTS),
        "video/mp4",
        "me",
    )
    assert (await server.ask("PUT", "/photos/film", b"new", if_match=f'"{etag}-3"')).status == 200
    assert (await server.ask("GET", target)).error == (404, "NoSuchUpload")


async def test_a_wrong_completion_is_refused_and_leaves_the_upload(tmp_path: Path) -> None:
    server = await s3_server(tmp_path)
    target = await started(server, *PARTS, b"fourth")
    first, second, third = enumerate(PARTS, 1)
    for body, headers, error in [
        (b"", {}, (400, "MalformedXML")),
        (listed(), {}, (400, "MalformedXML")),
        (ALL.replace(b">2<", b">two<"), {}, (400, "MalformedXML")),
        (listed(second, first), {}, (400, "InvalidPartOrder")),
        (listed(first, first), {}, (400, "InvalidPartOrder")),
        (listed(first, (2, b"other")), {}, (400, "InvalidPart")),
        (listed(first, (5, b"end")), {}, (400, "InvalidPart")),
        (ALL.replace(b'<ETag>"', b'<ETag>"zz'), {}, (400, "InvalidPart")),
        (listed(first, extra="<ChecksumCRC32>AAAAAA==</ChecksumCRC32>"), {}, (400, "InvalidPart")),
        (listed(third, (4, b"fourth")), {}, (400, "EntityTooSmall")),
        (ALL, {"x_amz_mp_object_size": "3"}, (400, "InvalidRequest")),
        (ALL, {"x_amz_checksum_crc32": "AAAAAA=="}, (400, "InvalidRequest")),
        (ALL, {"if_match": '"other"'}, (404, "NoSuchKey")),
    ]:
        assert (await server.ask("POST", target, body, **headers)).error == error, body
    assert server.stored() == []
    await server.ask("PUT", "/photos/film", b"theirs")
    assert (await server.ask("POST", target, ALL, if_none_match="*")).error == (412, "PreconditionFailed")
    assert (await server.ask("POST", target, listed(first, third))).status == 200
    assert (await server.ask("GET", "/photos/film")).body == b"first partend"


async def test_a_wrong_part_is_refused_and_not_stored(tmp_path: Path) -> None:
    server = await s3_server(tmp_path)
    target = await started(server)
    for number in ("", "0", "10001", "x", "9" * 30):
        assert (await server.ask("PUT", f"{target}&partNumber={number}", b"a")).error == (400, "InvalidArgument")
    part = f"{target}&partNumber=1"
    assert (await server.ask("PUT", part, b"a", x_amz_checksum_crc32="AAAAAA==")).error == (400, "BadDigest")
    for other in (part.replace("film", "other"), "/photos/film?uploadId=%C3%BC&partNumber=1"):
        assert (await server.ask("PUT", other, b"a")).error == (404, "NoSuchUpload")
    await server.files.set_quota("photos", 3, deadline=inf)
    assert (await server.ask("PUT", part, b"four")).error == (403, "QuotaExceeded")
    reader = server.keys["READ"] = AccessKey("READ", "secret", None, True)
    for method, path in (("PUT", part), ("POST", target), ("DELETE", target), ("POST", "/photos/a?uploads=")):
        assert (await server.ask(method, path, key=reader)).error == (403, "AccessDenied")
    assert texts(await server.ask("GET", target, key=reader), "Part") == []
    assert (await server.ask("DELETE", target)).status == 204
    assert (await server.ask("DELETE", target)).error == (404, "NoSuchUpload")
    assert (await server.ask("POST", target, listed((2, b"b"), (1, b"a")))).error == (404, "NoSuchUpload")


@pytest.mark.parametrize(
    ("algorithm", "kind"),
    [
        ("crc32", "COMPOSITE"),
        ("sha256", "COMPOSITE"),
        *((crc, "FULL_OBJECT") for crc in ("crc32", "crc32c", "crc64nvme")),
    ],
)
async def test_the_checksum_of_the_object_is_verified(tmp_path: Path, algorithm: str, kind: str) -> None:
    server, header, element = await s3_server(tmp_path), f"x-amz-checksum-{algorithm}", f"Checksum{algorithm.upper()}"
    target = await started(server, *PARTS[:2], x_amz_checksum_algorithm=algorithm.upper(), x_amz_checksum_type=kind)
    last = await server.ask("PUT", f"{target}&partNumber=3", PARTS[2], **{header: checksum(algorithm, PARTS[2])})
    assert last.headers[header] == checksum(algorithm, PARTS[2])
    assert texts(await server.ask("GET", target), f"Part/{element}") == [checksum(algorithm, part) for part in PARTS]
    composite = checksum(algorithm, b"".join(digest(algorithm, part) for part in PARTS)) + "-3"
    right = composite if kind == "COMPOSITE" else checksum(algorithm, b"".join(PARTS))
    assert (await server.ask("POST", target, ALL, **{header: checksum(algorithm, b"other")})).error == (
        400,
        "BadDigest",
    )
    assert server.stored() == []
    done = await server.ask("POST", target, ALL, **{header: right})
    assert (done.text(element), done.text("ChecksumType")) == (right, kind)


async def test_an_impossible_checksum_is_refused_at_the_start(tmp_path: Path) -> None:
    server = await s3_server(tmp_path)
    for algorithm, kind, status in (("SHA1", "FULL_OBJECT", 400), ("", "COMPOSITE", 400), ("ROT13", "COMPOSITE", 501)):
        headers = {"x-amz-checksum-type": kind} | ({"x-amz-checksum-algorithm": algorithm} if algorithm else {})
        assert (await server.ask("POST", "/photos/film?uploads=", **headers)).status == status


async def test_parts_are_copied_from_ranges_of_an_object(tmp_path: Path) -> None:
    server, source = await s3_server(tmp_path), random.Random(1).randbytes(20_000)
    await server.ask("PUT", "/photos/source", source)
    target = await started(server, x_amz_checksum_algorithm="CRC32")

    async def copy(number: int, **headers: Any) -> Answer:
        return await server.ask("PUT", f"{target}&partNumber={number}", x_amz_copy_source="photos/source", **headers)

    for wrong in ("0-1", "bytes=5-", "bytes=5-4", "bytes=0-1,3-4"):
        assert (await copy(1, x_amz_copy_source_range=wrong)).error == (400, "InvalidArgument")
    assert (await copy(1, x_amz_copy_source_range="bytes=0-20000")).error == (400, "InvalidRange")
    assert (await copy(1, x_amz_copy_source_range="bytes=10-99")).text("ChecksumCRC32") == checksum(
        "crc32", source[10:100]
    )
    await copy(2)
    assert (await server.ask("POST", target, listed((1, source[10:100]), (2, source)))).status == 200
    assert (await server.ask("GET", "/photos/film")).body == source[10:100] + source


@pytest.mark.autojump
async def test_a_slow_rewrite_sends_blanks_before_its_result(tmp_path: Path) -> None:
    server = await s3_server(tmp_path)
    target = await started(server, *PARTS)
    server.copies.fetch_s = 15.0
    done = await server.ask("POST", target, ALL)
    assert b"\n   " in done.body
    assert done.text("Key") == "film"


async def test_parts_are_listed_page_by_page(tmp_path: Path) -> None:
    server = await s3_server(tmp_path)
    target = await started(server, *PARTS)
    first = await server.ask("GET", f"{target}&max-parts=2")
    assert (texts(first, "Part/Size"), first.text("IsTruncated")) == (["10", "15"], "true")
    rest = await server.ask("GET", f"{target}&part-number-marker={first.text('NextPartNumberMarker')}")
    assert (texts(rest, "Part/PartNumber"), rest.text("IsTruncated")) == (["3"], "false")


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", ["a", "a", "b/1", "b/2", "b/c/3", "d"]),
        ("&delimiter=%2F", ["a", "a", "b/", "d"]),
        ("&prefix=b%2F&delimiter=%2F", ["b/1", "b/2", "b/c/"]),
        ("&prefix=a", ["a", "a"]),
        ("&prefix=e", []),
    ],
)
async def test_uploads_are_listed_page_by_page(tmp_path: Path, query: str, expected: list[str]) -> None:
    server = await s3_server(tmp_path)
    assert texts(await server.ask("GET", "/photos?uploads="), "Upload") == []
    for key in ("d", "a", "b/2", "b/1", "b/c/3", "a"):
        await started(server, key=key)
    found, markers = [], ""
    for _ in range(max(1, len(expected))):
        page = await server.ask("GET", f"/photos?uploads=&max-uploads=1{query}{markers}")
        found += texts(page, "Upload/Key") + texts(page, "CommonPrefixes/Prefix")
        key_marker = (page.text("NextKeyMarker") or "").replace("/", "%2F")
        markers = f"&key-marker={key_marker}&upload-id-marker={page.text('NextUploadIdMarker')}"
    assert (found, page.text("IsTruncated")) == (expected, "false")


async def test_the_location_of_a_completed_upload_is_a_url(tmp_path: Path) -> None:
    server = await s3_server(tmp_path)
    server.host = "node.test:6790"
    answer = await server.ask("POST", await started(server, *PARTS, key="a%20b/c"), ALL)
    assert answer.text("Location") == "http://node.test:6790/photos/a%20b/c"
