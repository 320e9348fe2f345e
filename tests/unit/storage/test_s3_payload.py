"""A body is decoded however it is split, and any difference from what its client declared is refused."""

from __future__ import annotations

import base64
import hashlib
import io
import time
from collections.abc import AsyncIterator

import pytest
import trio
from botocore.httpchecksum import AwsChunkedWrapper, Crc32Checksum
from hypothesis import given
from hypothesis import strategies as st

from storage.s3.chunked import LINE_MAX_BYTES, SMALL_CHUNKS_MAX, ChunkedDecoder
from storage.s3.errors import S3Error
from storage.s3.payload import THREAD_BYTES, Payload, PayloadVerifier, stored_encoding
from storage.s3.request import AccessKey
from storage.s3.signature import UNSIGNED_PAYLOAD, authenticate
from tests.unit.storage.s3_signing import SIGNED_CHUNKS, SIGNED_TRAILER, UNSIGNED_TRAILER, Signer, head_of

KEY = AccessKey("FCEXAMPLE", "secret", None, False)
URL = "http://127.0.0.1:6790/files/a"
CONTENT = b"123456789"
CHECKSUMS = {  # the CRCs are the published check values of these algorithms
    "x-amz-checksum-crc32": bytes.fromhex("cbf43926"),
    "x-amz-checksum-crc32c": bytes.fromhex("e3069283"),
    "x-amz-checksum-crc64nvme": bytes.fromhex("ae8b14860a799888"),
    **{f"x-amz-checksum-{name}": hashlib.new(name, CONTENT).digest() for name in ("md5", "sha1", "sha256", "sha512")},
}
CRC32 = "x-amz-checksum-crc32"
TRAILER = f"{CRC32}:y/Q5Jg=="


def verifier_of(headers: dict[str, str]) -> PayloadVerifier:
    return PayloadVerifier(head_of("PUT", URL, headers), None)


def streamed(mode: str, trailer: str = TRAILER, size: int = len(CONTENT)) -> tuple[PayloadVerifier, bytes]:
    trailer = "" if mode == SIGNED_CHUNKS else trailer
    signer = Signer(KEY, mode)
    headers = {"x-amz-decoded-content-length": str(size)} | ({"x-amz-trailer": CRC32} if mode != SIGNED_CHUNKS else {})
    found = authenticate(head_of("PUT", URL, signer.headers("PUT", URL, headers)), lambda _: KEY, time.time())
    assert found is not None
    return PayloadVerifier(found.head, found.seed), signer.chunked([CONTENT[:4], CONTENT[4:]], trailer)


def refusal(verifier: PayloadVerifier, body: bytes) -> str:
    with pytest.raises(S3Error) as raised:
        verifier.feed(body)
        verifier.finish()
    return raised.value.code


async def blocks_of(*blocks: bytes) -> AsyncIterator[bytes]:
    for block in blocks:
        yield block


@pytest.mark.parametrize("name", CHECKSUMS)
def test_each_checksum_is_verified_and_returned(name: str) -> None:
    value = base64.b64encode(CHECKSUMS[name]).decode()
    verifier = verifier_of({name: value})
    assert b"".join(map(verifier.feed, [b"", CONTENT[:4], b"", CONTENT[4:]])) == CONTENT
    assert verifier.finish() == (name, value)
    assert refusal(verifier_of({name: value}), b"123456780") == "BadDigest"


@pytest.mark.parametrize(
    ("name", "value", "code"),
    [
        ("x-amz-content-sha256", hashlib.sha256(CONTENT).hexdigest(), "XAmzContentSHA256Mismatch"),
        ("content-md5", base64.b64encode(CHECKSUMS["x-amz-checksum-md5"]).decode(), "BadDigest"),
        ("content-length", "9", "IncompleteBody"),
    ],
)
def test_the_hash_the_md5_and_the_length_are_verified(name: str, value: str, code: str) -> None:
    verifier = verifier_of({name: value})
    assert verifier.feed(CONTENT) == CONTENT and verifier.finish() is None
    assert refusal(verifier_of({name: value}), CONTENT[:-1]) == code
    assert refusal(verifier_of({name: value}), CONTENT + b"0") == code


@pytest.mark.parametrize(
    ("headers", "code"),
    [
        ({"content-md5": "YWJj"}, "InvalidDigest"),
        ({"content-md5": ""}, "InvalidDigest"),
        ({CRC32: "é"}, "BadDigest"),
        ({CRC32: "AAAAAA==", "x-amz-checksum-crc32c": "AAAAAA=="}, "InvalidRequest"),
        ({"x-amz-checksum-xxhash3": "AAAAAAAAAAA="}, "NotImplemented"),
        ({"x-amz-content-sha256": "abc"}, "InvalidArgument"),
        ({"x-amz-content-sha256": SIGNED_CHUNKS}, "InvalidRequest"),
        ({"x-amz-content-sha256": UNSIGNED_PAYLOAD, "x-amz-trailer": CRC32}, "InvalidRequest"),
        ({"x-amz-content-sha256": UNSIGNED_TRAILER, "x-amz-decoded-content-length": "-1"}, "InvalidArgument"),
    ],
)
def test_headers_that_cannot_be_verified_are_refused_before_the_body(headers: dict[str, str], code: str) -> None:
    with pytest.raises(S3Error) as raised:
        verifier_of(headers)
    assert raised.value.code == code


def test_the_checksum_of_a_completed_upload_is_not_that_of_its_xml() -> None:
    verifier = PayloadVerifier(head_of("POST", f"{URL}?uploadId=1", {CRC32: "AAAAAA==-2"}), None)
    assert verifier.feed(b"<a/>") == b"<a/>" and verifier.finish() is None


@given(st.binary(max_size=300), st.integers(1, 100), st.integers(1, 100))
def test_botocore_s_chunked_bodies_are_decoded(content: bytes, chunk_size: int, step: int) -> None:
    body = AwsChunkedWrapper(io.BytesIO(content), Crc32Checksum, CRC32, chunk_size).read()
    verifier = verifier_of({"x-amz-content-sha256": UNSIGNED_TRAILER, "x-amz-trailer": CRC32})
    assert b"".join(verifier.feed(body[at : at + step]) for at in range(0, len(body), step)) == content
    assert verifier.finish() == (CRC32, Crc32Checksum().handle(content))


@pytest.mark.parametrize("mode", [SIGNED_CHUNKS, SIGNED_TRAILER, UNSIGNED_TRAILER])
@pytest.mark.parametrize("step", [1, 7, 1000])
def test_a_chunked_body_is_decoded_however_it_is_split(mode: str, step: int) -> None:
    verifier, body = streamed(mode)
    assert b"".join(verifier.feed(body[at : at + step]) for at in range(0, len(body), step)) == CONTENT
    assert verifier.finish() == (None if mode == SIGNED_CHUNKS else tuple(TRAILER.split(":")))


@pytest.mark.parametrize("mode", [SIGNED_CHUNKS, SIGNED_TRAILER, UNSIGNED_TRAILER])
def test_a_chunked_body_with_any_byte_changed_or_cut_short_is_refused(mode: str) -> None:
    for at in range(len(streamed(mode)[1]) - 2):
        verifier, body = streamed(mode)
        assert refusal(verifier, body[:at] + (b"A" if body[at] not in b"Aa" else b"B") + body[at + 1 :])
        verifier, body = streamed(mode)
        assert refusal(verifier, body[:at])


def test_a_signed_chunk_cannot_be_left_out() -> None:
    verifier, body = streamed(SIGNED_CHUNKS, size=5)
    assert refusal(verifier, body.partition(b"1234\r\n")[2]) == "SignatureDoesNotMatch"


@pytest.mark.parametrize("mode", [SIGNED_TRAILER, UNSIGNED_TRAILER])
def test_a_wrong_trailer_or_decoded_length_is_refused(mode: str) -> None:
    assert refusal(*streamed(mode, f"{CRC32}:AAAAAA==")) == "BadDigest"
    assert refusal(*streamed(mode, "")) == "MalformedTrailerError"
    assert refusal(*streamed(mode, "x-amz-meta-a:1")) == "MalformedTrailerError"
    assert refusal(*streamed(mode, size=8)) == refusal(*streamed(mode, size=10)) == "IncompleteBody"


def test_a_trailer_in_the_form_of_minio_go_is_accepted() -> None:
    verifier, body = streamed(SIGNED_TRAILER)
    assert verifier.feed(body.replace(b"==\r\n", b"==\n\r\n")) == CONTENT
    assert verifier.finish() == tuple(TRAILER.split(":"))


def test_the_decoder_buffers_neither_a_huge_chunk_nor_endless_lines() -> None:
    decoder = ChunkedDecoder(None, None)
    assert decoder.feed(b"ffffffffffff\r\nabc") == [b"abc"]
    for endless in (b"1" * (LINE_MAX_BYTES + 1), b"0\r\n" + b"\r\n" * 100):
        with pytest.raises(S3Error):
            ChunkedDecoder(None, None).feed(endless)


def test_a_body_may_have_only_1000_tiny_chunks() -> None:
    verifier, tiny = verifier_of({"x-amz-content-sha256": UNSIGNED_TRAILER}), b"1\r\na\r\n"
    assert verifier.feed(tiny * SMALL_CHUNKS_MAX) == b"a" * SMALL_CHUNKS_MAX
    assert refusal(verifier, tiny) == "InvalidChunkSizeError"


def test_the_stream_gives_its_last_bytes_only_if_the_body_is_right() -> None:
    blocks = [b"a" * (THREAD_BYTES + 1), b"b", b"c"]
    content, received = b"".join(blocks), []
    crc = Crc32Checksum().handle(content)

    async def read(declared: str) -> tuple[str, str] | None:
        head = head_of("PUT", URL, {"content-length": str(len(content)), CRC32: declared})
        payload = Payload(head, None, blocks_of(*blocks, b""))
        received.clear()
        async for block in payload:
            received.append(block)
        return payload.checksum

    assert trio.run(read, crc) == (CRC32, crc) and received == blocks
    with pytest.raises(S3Error):
        trio.run(read, "AAAAAA==")
    assert received == blocks[:-1]


@pytest.mark.parametrize(
    ("sent", "stored"),
    [("aws-chunked", ""), ("gzip,aws-chunked", "gzip"), ("aws-chunked, gzip", "gzip"), ("br, gzip", "br, gzip")],
)
def test_aws_chunked_is_not_stored_as_an_encoding(sent: str, stored: str) -> None:
    assert stored_encoding(sent) == stored
