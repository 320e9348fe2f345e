"""POST forms on the S3 port. botocore signs the policies, and httpx encodes the bodies."""

from __future__ import annotations

import base64
import hashlib
import hmac
import os
from contextlib import asynccontextmanager
from dataclasses import replace
from math import inf

import httpx
import pytest
from botocore.auth import HmacV1PostAuth, S3SigV4PostAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from mesh.http.asgi import asgi_handler
from storage.s3.app import S3App
from storage.s3.errors import S3Error
from storage.s3.form_data import FIELDS_BYTES_MAX, FormParser
from storage.s3.request import AccessKey
from tests.unit.http.served import wire_to
from tests.unit.storage.s3_server import KEY, answer_on, s3_server

TYPE = "multipart/form-data; boundary=edge"
LATER = "2999-01-01T00:00:00Z"
DENIED = (403, "AccessDenied")
INVALID = (400, "InvalidArgument")


def signed(fields=None, *conditions, key=KEY, expiration=LATER, is_v2=False):
    """Return the fields of a form whose policy fixes the bucket and `fields`, and allows any key."""
    fields = fields or {}
    every = [{"bucket": "photos"}, ["starts-with", "$key", ""], *({n: v} for n, v in fields.items()), *conditions]
    request, credentials = AWSRequest("POST", "http://localhost/photos"), Credentials(key.access_key_id, key.secret)
    request.context["s3-presign-post-fields"] = {"key": "a", **fields}
    request.context["s3-presign-post-policy"] = {"expiration": expiration, "conditions": every}
    (HmacV1PostAuth(credentials) if is_v2 else S3SigV4PostAuth(credentials, "s3", "us-east-1")).add_auth(request)
    return request.context["s3-presign-post-fields"]


def with_policy(text):
    policy = base64.encodebytes(text.encode()).decode()
    signature = base64.b64encode(hmac.digest(KEY.secret.encode(), policy.encode(), "sha1")).decode()
    return {"key": "$a", "AWSAccessKeyId": KEY.access_key_id, "policy": policy, "signature": signature}


def encoded(fields, content=b"new", filename="cat.png", after=()):
    parts = [*((name, (None, value)) for name, value in fields.items()), ("file", (filename, content)), *after]
    return httpx.Request("POST", "http://localhost", files=parts, headers={"content-type": TYPE}).read()


@asynccontextmanager
async def begin(server, size, path="/photos", content_type=TYPE, more=""):
    async with wire_to(asgi_handler(server.app)) as wire:
        head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {content_type}\r\nContent-Length: {size}\r\n"
        await wire.send(f"{head}{more}Connection: close\r\n\r\n".encode())
        yield wire


async def post(server, body, **head):
    body = body if isinstance(body, bytes) else encoded(body)
    async with begin(server, len(body), **head) as wire:
        await wire.send(body)
        return await answer_on(wire, "POST")


@pytest.mark.parametrize(("size", "is_v2"), [(0, False), (100, True), (2_200_000, False)])
async def test_a_form_stores_its_file_and_metadata(tmp_path, size, is_v2):
    server, content = await s3_server(tmp_path), os.urandom(size)
    fields = signed(
        {"Cache-Control": "max-age=5", "acl": "private", "x-amz-server-side-encryption": "AES256"},
        ["starts-with", "$Content-Type", "image/"],
        ["eq", "$x-amz-meta-name", "é 1.png"],
        ["content-length-range", size, size],
        is_v2=is_v2,
    )
    fields |= {
        "key": "up/${filename}",
        "content-TYPE": "image/png",
        "x-amz-meta-name": "${filename}",
        "x-ignore-a": "1",
    }
    body = encoded(fields, content, "C:\\folder\\é 1.png", after=[("x-amz-meta-late", (None, "1"))])
    answer = await post(server, body, more="x-amz-meta-unsigned: 1\r\nContent-Disposition: inline\r\n")
    assert (answer.status, answer.headers["location"]) == (204, "http://localhost/photos/up/%C3%A9%201.png")
    got = await server.ask("GET", "/photos/up/%C3%A9%201.png")
    assert (got.body, got.headers["etag"]) == (content, answer.headers["etag"])
    assert (got.headers["content-type"], got.headers["cache-control"]) == ("image/png", "max-age=5")
    assert {n: v for n, v in got.headers.items() if "meta" in n or "disposition" in n} == {"x-amz-meta-name": "é 1.png"}


async def test_the_form_chooses_the_response(tmp_path):
    server = await s3_server(tmp_path)
    for asked, status in (("200", 200), ("204", 204), ("404", 204)):
        assert (
            await post(server, signed({"success_action_status": asked, "redirect": "javascript:1"}))
        ).status == status
    server.app = S3App(replace(server.app._context, proxy_url="https://localhost"))
    created = await post(server, signed({"success_action_status": "201"}))
    assert (created.status, created.text("Location"), created.text("Key")) == (201, "https://localhost/photos/a", "a")
    moved = await post(server, signed({"key": "a &b", "success_action_redirect": "https://app.test/é\r\nx?n=1#top"}))
    added = f"bucket=photos&key=a%20%26b&etag=%22{moved.headers['etag'][1:-1]}%22"
    assert (moved.status, moved.headers["location"]) == (303, f"https://app.test/%C3%A9%0D%0Ax?n=1&{added}#top")


async def test_a_refused_form_changes_nothing(tmp_path):
    server = await s3_server(tmp_path)
    await server.ask("PUT", "/photos/a", b"old")
    await server.ask("PUT", "/other")
    reader, stranger = AccessKey("READ", "s", None, True), AccessKey("OTHER", "s", frozenset({"other"}), False)
    server.keys_elsewhere.update(READ=reader, OTHER=stranger)
    images, good = signed({}, ["starts-with", "$Content-Type", "image/"]), signed()
    wrong_sum = base64.b64encode(hashlib.sha256(b"other").digest()).decode()
    for form, error in [
        ({"key": "a"}, DENIED),
        (signed(key=reader), DENIED),
        (signed(key=stranger), DENIED),
        (signed(key=replace(KEY, access_key_id="NONE")), (403, "InvalidAccessKeyId")),
        (signed(key=replace(KEY, secret="guess")), (403, "SignatureDoesNotMatch")),
        (signed(key=replace(KEY, secret="guess"), is_v2=True), (403, "SignatureDoesNotMatch")),
        (good | {"policy": images["policy"]}, (403, "SignatureDoesNotMatch")),
        (good | {"x-amz-algorithm": "none"}, INVALID),
        (good | {"x-amz-date": "20200101T000000Z"}, INVALID),
        ({name: value for name, value in good.items() if name != "x-amz-signature"}, INVALID),
        (signed(expiration="2020-01-01T00:00:00.000Z"), DENIED),
        (signed({"key": "b"}) | {"key": "a"}, DENIED),
        (signed({}, ["starts-with", "$key", "up/"]), DENIED),
        (good | {"key": ""}, INVALID),
        (good | {"key": "a\n"}, INVALID),
        (good | {"key": "a" * 1025}, (400, "KeyTooLongError")),
        (good | {"KEY": "b"}, INVALID),
        (good | {"Content-Type": "text/html"}, DENIED),
        (images, DENIED),
        (images | {"Content-Type": "image/png, text/html"}, DENIED),
        (signed({}, ["content-length-range", 0, 2], ["content-length-range", 0, 9]), (400, "EntityTooLarge")),
        (signed({}, ["content-length-range", 4, 9]), (400, "EntityTooSmall")),
        (signed({"x-amz-meta-a": "1\r\nSet-Cookie: a"}), INVALID),
        (signed({"x-amz-meta-a b": "1"}), INVALID),
        (signed({"x-amz-meta-a": "1" * 2048}), (400, "MetadataTooLarge")),
        (signed({"x-amz-checksum-sha256": wrong_sum}), (400, "BadDigest")),
        (signed({"If-None-Match": "*"}), (412, "PreconditionFailed")),
        (signed({"acl": "public-read"}), (501, "NotImplemented")),
        (signed({"tagging": "<Tagging/>"}), (501, "NotImplemented")),
        (encoded(good)[:-5], (400, "MalformedPOSTRequest")),
        (encoded(good).replace(b'name="file"', b'name="upload"'), (400, "IncorrectNumberOfFilesInPostRequest")),
        (encoded(good, after=[("file", ("b", b"2"))]), (400, "IncorrectNumberOfFilesInPostRequest")),
        (good | {"x-ignore-a": "1" * FIELDS_BYTES_MAX}, (400, "MaxPostPreDataLengthExceededError")),
        (encoded(good) + bytes(FIELDS_BYTES_MAX + 1), (400, "MaxPostPreDataLengthExceededError")),
    ]:
        assert (await post(server, form)).error == error, form
    assert (await post(server, good, path="/other")).error == DENIED
    assert (await post(server, good | {"bucket": "photos"}, path="/other")).error == DENIED
    assert (await post(server, good, path="/photos/a")).error == (405, "MethodNotAllowed")
    plain = await post(server, b"key=a", content_type="application/x-www-form-urlencoded")
    assert plain.error == (400, "RequestIsNotMultiPartContent")
    assert (server.stored(), server.stored("other"), (await server.ask("GET", "/photos/a")).body) == (["a"], [], b"old")
    assert (await post(server, good)).status == 204
    assert (await server.ask("GET", "/photos/a")).body == b"new"


async def test_policies_as_people_write_them(tmp_path):
    server = await s3_server(tmp_path)
    policy = '{"expiration": "%s", "conditions": [{"bucket": "photos"}, ["EQ", "$Key", "\\$a"], %s\n],}'
    for expiration, condition in [
        ("2999-01-01", ""),
        ("2999-13-01T00:00:00Z", ""),
        *((LATER, each) for each in ("{}", '["in", "$key", "a"]', '["eq", "key", "a"]', '{"key": null}', "[" * 5000)),
        *((LATER, f'["content-length-range", {each}]') for each in ("0", "-1, 9", "0, true", "0, 1e999", "0, 1.5")),
    ]:
        assert (await post(server, with_policy(policy % (expiration, condition)))).error == (
            400,
            "InvalidPolicyDocument",
        )
    no_bucket = f'{{"expiration": "{LATER}", "conditions": [{{"key": "$a"}}]}}'
    assert (await post(server, with_policy(no_bucket))).error == DENIED
    assert server.stored() == []
    assert (await post(server, with_policy(policy % (LATER, '["content-length-range", "1", 1e6],')))).status == 204
    assert server.stored() == ["$a"]


async def test_a_file_that_cannot_fit_is_refused_before_it_is_sent(tmp_path):
    server = await s3_server(tmp_path)
    server.room_bytes = 5_000_000
    for fields, error in (
        (signed({}, ["content-length-range", 0, 1000]), (400, "EntityTooLarge")),
        (signed(), (507, "InsufficientStorage")),
    ):
        async with begin(server, 10_000_000) as wire:
            await wire.send(encoded(fields)[:-12])
            assert (await answer_on(wire, "POST")).error == error


@pytest.mark.parametrize("size", [100, 100_000])
async def test_the_quota_applies(tmp_path, size):
    server = await s3_server(tmp_path)
    await server.files.set_quota("photos", size, deadline=inf)
    assert (await post(server, encoded(signed(), bytes(size + 1)))).error == (403, "QuotaExceeded")
    assert server.stored() == []
    assert (await post(server, encoded(signed(), bytes(size)))).status == 204


async def test_a_key_that_is_revoked_during_the_upload_stores_nothing(tmp_path):
    server, body = await s3_server(tmp_path), encoded(signed(), bytes(2_000_000))

    async def revoke(size_bytes, bucket):
        server.keys.clear()

    server.app = S3App(replace(server.app._context, check_room=revoke))
    assert (await post(server, body)).error == DENIED
    assert server.stored() == []


@pytest.mark.parametrize("step", [1, 7, 1000])
def test_the_parser_finds_the_file_however_the_body_is_split(step):
    content = b"\r\n--edgeX\r\n--edge--x\r\n--edg\r\n\r\n" * 3
    body = (
        b"preamble\r\n--edge \r\ncontent-disposition: form-data; name=Key\r\n\r\n\r\n--edge\r\n"
        b'Content-Disposition: form-data; filename="a \\"b\\"; name=c"; name="file"\r\n\r\n%b\r\n--edge--' % content
    )
    parser = FormParser('Multipart/Form-Data; charset=utf-8; boundary="edge"')
    found = b"".join(parser.feed(body[at : at + step]) for at in range(0, len(body), step)) + parser.finish()
    assert (found, parser.fields, parser.filename) == (content, {"key": ""}, 'a "b"; name=c')


def test_the_parser_does_not_wait_for_an_endless_field():
    with pytest.raises(S3Error, match="before its file"):
        FormParser(TYPE).feed(b"--edge\r\nContent-Disposition: form-data; name=a\r\n\r\n" + bytes(FIELDS_BYTES_MAX))
