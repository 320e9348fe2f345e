"""A real node refuses forged, expired and damaged S3 requests, and stores nothing of them.

Each test also sends the honest form of its request, to show that only the fault caused the refusal.
"""

from __future__ import annotations

import base64
import hashlib
import http.client
import os
from collections.abc import Mapping
from contextlib import closing
from typing import Any
from urllib.parse import urlsplit
from xml.etree.ElementTree import fromstring

import pytest
from botocore.exceptions import ClientError
from botocore.httpchecksum import Crc32Checksum

from storage.s3.operation import XML_BYTES_MAX
from storage.s3.request import AccessKey
from storage.s3.signature import UNSIGNED_PAYLOAD
from tests.e2e.cluster import Daemon
from tests.e2e.s3 import create_key, endpoint_of, s3_client
from tests.unit.storage.s3_signing import SIGNED_CHUNKS, SIGNED_TRAILER, UNSIGNED_TRAILER, Signer

OK = (200, "")
OLD = b"the content before the request"
CRC32 = "x-amz-checksum-crc32"
SIZES = pytest.mark.parametrize("size", [100, 100_000, 2_200_000], ids=["in-the-index", "one-chunk", "three-chunks"])


class Port:
    """A node's S3 port, with a key for the bucket `mine` and a client that may use all buckets."""

    def __init__(self, node: Daemon) -> None:
        self.node = node
        self.key = create_key(node, "mine")
        self.client = s3_client(node, self.key)
        self.admin = s3_client(node, create_key(node))
        self.admin.create_bucket(Bucket="other")
        self.url = f"{endpoint_of(node)}/mine/object"

    def signer(self, payload_hash: str = UNSIGNED_PAYLOAD, secret: str = "") -> Signer:
        key = AccessKey(self.key["access_key_id"], secret or self.key["secret_access_key"], None, False)
        return Signer(key, payload_hash)

    def stored(self) -> list[tuple[str, str, bytes]]:
        return [
            (bucket, each["Key"], self.admin.get_object(Bucket=bucket, Key=each["Key"])["Body"].read())
            for bucket in ("mine", "other")
            for each in self.admin.list_objects_v2(Bucket=bucket).get("Contents", [])
        ]

    def assert_holds(self, content: bytes) -> None:
        assert self.stored() == [("mine", "object", content)]


@pytest.fixture(scope="module")
def shared_port(node: Daemon) -> Port:
    return Port(node)


@pytest.fixture
def port(shared_port: Port) -> Port:
    shared_port.client.put_object(Bucket="mine", Key="object", Body=OLD)
    return shared_port


def send(method: str, url: str, headers: Mapping[str, str], body: bytes | None = None) -> tuple[int, str]:
    """Return the status and the error code."""
    parts = urlsplit(url)
    with closing(http.client.HTTPConnection(parts.netloc, timeout=120)) as connection:
        connection.request(method, url.partition(parts.netloc)[2], body, dict(headers))
        response = connection.getresponse()
        document = response.read()
    return response.status, fromstring(document).findtext("Code", "") if response.status >= 400 else ""  # noqa: S314


def code_of(call: Any, **parameters: object) -> str:
    with pytest.raises(ClientError) as raised:
        call(**parameters)
    return str(raised.value.response["Error"]["Code"])


def flipped(body: bytes, at: int) -> bytes:
    return body[:at] + bytes([body[at] ^ 1]) + body[at + 1 :]


def test_a_wrong_signature(port: Port) -> None:
    forged = port.signer(secret="a guess").headers("PUT", port.url)
    honest = port.signer().headers("PUT", port.url)
    assert send("PUT", port.url, forged, b"new") == (403, "SignatureDoesNotMatch")
    assert send("PUT", f"{port.url}2", honest, b"new") == (403, "SignatureDoesNotMatch")
    assert send("DELETE", port.url, honest) == (403, "SignatureDoesNotMatch")
    assert send("PUT", port.url, honest | {"x-amz-meta-added": "1"}, b"new") == (403, "AccessDenied")
    assert send("PUT", port.url, {}, b"new") == (403, "AccessDenied")
    port.assert_holds(OLD)
    assert send("PUT", port.url, honest, b"new") == OK
    port.assert_holds(b"new")


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_an_expired_or_altered_link(port: Port, version: str) -> None:
    client = s3_client(port.node, port.key, signature_version=version)
    place = {"Bucket": "mine", "Key": "object"}
    expired, valid = (client.generate_presigned_url("put_object", place, seconds) for seconds in (-60, 3600))
    assert send("PUT", expired, {}, b"new") == (403, "AccessDenied")
    assert send("GET", client.generate_presigned_url("get_object", place, -60), {}) == (403, "AccessDenied")
    assert send("PUT", valid.replace("Expires=", "Expires=1"), {}, b"new") == (403, "SignatureDoesNotMatch")
    assert send("PUT", valid.replace("/object", "/object2"), {}, b"new") == (403, "SignatureDoesNotMatch")
    port.assert_holds(OLD)
    assert send("PUT", valid, {}, b"new") == OK
    port.assert_holds(b"new")


@SIZES
@pytest.mark.parametrize("mode", [SIGNED_CHUNKS, SIGNED_TRAILER, UNSIGNED_TRAILER])
def test_an_altered_chunk_or_trailer(port: Port, mode: str, size: int) -> None:
    content, signer = os.urandom(size), port.signer(mode)
    crc = Crc32Checksum().handle(content)
    trailer = "" if mode == SIGNED_CHUNKS else f"{CRC32}:{crc}"
    declared = {"content-encoding": "aws-chunked", "x-amz-decoded-content-length": str(size)}
    headers = signer.headers("PUT", port.url, declared | ({"x-amz-trailer": CRC32} if trailer else {}))
    body = signer.chunked([content[at : at + 65536] for at in range(0, size, 65536)], trailer)
    refusal = (400, "BadDigest") if mode == UNSIGNED_TRAILER else (403, "SignatureDoesNotMatch")
    assert send("PUT", port.url, headers, flipped(body, body.rindex(content[-20:]))) == refusal
    assert send("PUT", port.url, headers, body[: body.rindex(b"\r\n0") + 2]) == (400, "IncompleteBody")
    if trailer:
        other = f"{CRC32}:{Crc32Checksum().handle(flipped(content, 0))}"
        assert send("PUT", port.url, headers, body.replace(trailer.encode(), other.encode())) == refusal
    port.assert_holds(OLD)
    assert send("PUT", port.url, headers, body) == OK
    port.assert_holds(content)
    assert "ContentEncoding" not in port.client.head_object(Bucket="mine", Key="object")


@SIZES
def test_a_wrong_checksum(port: Port, size: int) -> None:
    content = os.urandom(size)
    sha256 = hashlib.sha256(content)
    for name, value in {
        CRC32: Crc32Checksum().handle(content),
        "x-amz-checksum-sha256": base64.b64encode(sha256.digest()).decode(),
        "content-md5": base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode(),
    }.items():
        headers = port.signer().headers("PUT", port.url, {name: value})
        assert send("PUT", port.url, headers, flipped(content, 0)) == (400, "BadDigest")
    headers = port.signer(sha256.hexdigest()).headers("PUT", port.url)
    assert send("PUT", port.url, headers, flipped(content, 0)) == (400, "XAmzContentSHA256Mismatch")
    assert send("PUT", port.url, headers, b"") == (400, "XAmzContentSHA256Mismatch")
    port.assert_holds(OLD)
    assert send("PUT", port.url, headers, content) == OK
    port.assert_holds(content)


def test_a_key_for_another_bucket(port: Port) -> None:
    client = port.client
    port.admin.put_object(Bucket="other", Key="secret", Body=b"secret")
    codes = {
        code_of(client.put_object, Bucket="other", Key="object", Body=b"new"),
        code_of(client.get_object, Bucket="other", Key="secret"),
        code_of(client.list_objects_v2, Bucket="other"),
        code_of(client.delete_objects, Bucket="other", Delete={"Objects": [{"Key": "secret"}]}),
        code_of(client.copy_object, Bucket="mine", Key="object", CopySource="other/secret"),
        code_of(client.copy_object, Bucket="other", Key="object", CopySource="mine/object"),
        code_of(client.create_multipart_upload, Bucket="other", Key="object"),
        code_of(client.delete_bucket, Bucket="other"),
        code_of(client.create_bucket, Bucket="third"),
    }
    assert codes == {"AccessDenied"}
    assert [bucket["Name"] for bucket in client.list_buckets()["Buckets"]] == ["mine"]
    assert "third" not in [bucket["Name"] for bucket in port.admin.list_buckets()["Buckets"]]
    assert port.stored() == [("mine", "object", OLD), ("other", "secret", b"secret")]
    port.admin.delete_object(Bucket="other", Key="secret")


def test_oversized_xml(port: Port) -> None:
    url, signer = f"{endpoint_of(port.node)}/mine?delete", port.signer(UNSIGNED_TRAILER)
    document = b"<Delete><Object><Key>object</Key></Object></Delete>"
    declared = port.signer().headers("POST", url, {"content-length": str(XML_BYTES_MAX + 1)})
    assert send("POST", url, declared) == (400, "MaxMessageLengthExceeded")
    undeclared = signer.headers("POST", url)
    too_long = signer.chunked([document.ljust(XML_BYTES_MAX + 1)])
    assert send("POST", url, undeclared, too_long) == (400, "MaxMessageLengthExceeded")
    expanding = b'<!DOCTYPE Delete [<!ENTITY a "object">]>' + document.replace(b"object", b"&a;")
    assert send("POST", url, undeclared, signer.chunked([expanding])) == (400, "MalformedXML")
    port.assert_holds(OLD)
    assert send("POST", url, undeclared, signer.chunked([document.ljust(XML_BYTES_MAX)])) == OK
    assert port.stored() == []


def test_a_bucket_is_deleted_only_when_it_is_empty(port: Port) -> None:
    admin = port.admin
    assert code_of(admin.create_bucket, Bucket="Not_A_Name") == "InvalidBucketName"
    admin.create_bucket(Bucket="brief", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    admin.put_bucket_versioning(Bucket="brief", VersioningConfiguration={"Status": "Enabled"})
    version_id = admin.put_object(Bucket="brief", Key="a +ü", Body=b"kept")["VersionId"]
    admin.create_bucket(Bucket="brief")
    assert admin.get_bucket_versioning(Bucket="brief")["Status"] == "Enabled"
    assert admin.get_bucket_location(Bucket="brief")["LocationConstraint"] is None
    assert [each["Key"] for each in admin.list_object_versions(Bucket="brief")["Versions"]] == ["a +ü"]
    assert code_of(admin.delete_bucket, Bucket="brief") == "BucketNotEmpty"
    admin.delete_objects(Bucket="brief", Delete={"Objects": [{"Key": "a +ü", "VersionId": version_id}]})
    admin.delete_bucket(Bucket="brief")
    assert code_of(admin.head_bucket, Bucket="brief") == "404"
