"""The signature of an S3 request, and its body."""

from __future__ import annotations

from contextlib import suppress

from storage.s3.app import head_of
from storage.s3.errors import S3Error
from storage.s3.payload import PayloadVerifier
from storage.s3.request import AccessKey, RequestHead
from storage.s3.signature import Seed, authenticate

KEY = AccessKey("K", "secret", None, False)
NOW_S = 1_700_000_000
SEED = Seed(bytes(32), "20231114T221320Z", "20231114/r/s3/aws4_request", "0" * 64)

_SCOPE = b"K/20231114/r/s3/aws4_request"
_V4 = b"authorization:AWS4-HMAC-SHA256 Credential=" + _SCOPE + b", SignedHeaders=host;x-amz-date, Signature=%b\n"
_HEADERS = b"host:h\nx-amz-content-sha256:UNSIGNED-PAYLOAD\nx-amz-date:20231114T221320Z\n"
_V4_QUERY = (
    b"X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=" + _SCOPE + b"&X-Amz-Date=20231114T221320Z&X-Amz-Expires=60"
    b"&X-Amz-SignedHeaders=host&X-Amz-Signature="
)
HEADS = (
    b"/b/a(b)?uploads\n" + _HEADERS + _V4 % b"df0a32056ec41f13202c2517b2d4d13015d92ed42850fbfa0e8eeea336afff31",
    b"/b\ndate:Tue, 14 Nov 2023 22:13:20 GMT\nx-amz-content-sha256:\n" + _V4 % b"0",
    b"/b/k?x-amz-meta-a=1&x-amz-checksum-crc32=AAAAAA==&X-Amz-Content-Sha256=0&"
    + _V4_QUERY
    + b"2961e8f2e6c2638889dc03d1a75ec5471115211a65102325f1772aec4d4d5149\nhost:h",
    b"/b/k?"
    + _V4_QUERY
    + b"5655feb80da87efd8bbd4710ceb88eb4a885e45299b01e65ac2c8af779396410\nhost:h\nx-amz-content-sha256:0",
    b"/b?versions&AWSAccessKeyId=K&Expires=1700000060&Signature=2wf0Z7bIM9yAaoxYvcI4mesGMnM%3D",
)
HEAD_WORDS = (b"\n", b"&", b"=", b"%", b"%0A", b"%ff", b"/", b";", b",", b":", b"9", b"-", b"x-amz-", b"host;", b"\xff")

_CHUNK = SEED.sign_chunk(SEED.signature, "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb")
_LAST = SEED.sign_chunk(_CHUNK, "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855")
_SIGNED = f"1;chunk-signature={_CHUNK}\r\na\r\n0;chunk-signature={_LAST}\r\n".encode()
_STREAMING = b"/b/k\nx-amz-decoded-content-length:1\nx-amz-content-sha256:STREAMING-"
_ANNOUNCED = b"-TRAILER\nx-amz-trailer:x-amz-checksum-crc32\n\n"
_TRAILER = b"x-amz-checksum-crc32:6Le+Qw==\r\n"
BODIES = (
    _STREAMING + b"AWS4-HMAC-SHA256-PAYLOAD\n\n" + _SIGNED + b"\r\n",
    _STREAMING + b"AWS4-HMAC-SHA256-PAYLOAD" + _ANNOUNCED + _SIGNED + _TRAILER + b"x-amz-trailer-signature:0\r\n\r\n",
    _STREAMING + b"UNSIGNED-PAYLOAD" + _ANNOUNCED + b"1\r\na\r\n0\r\n" + _TRAILER + b"\r\n",
    b"/b/k\ncontent-length:1\ncontent-md5:DMF1ucDxtqgxw5niaXcmYQ==\nx-amz-checksum-crc32:6Le+Qw==\n\na",
    b"/b/k\nx-amz-content-sha256:" + b"0" * 64 + b"\n\na",
    b"/b/k?uploadId=1\nx-amz-checksum-crc32c:AAAAAA==\n\n",
    b"/b/k\nx-amz-checksum-crc32c:AAAAAA==\nx-amz-checksum-sha1:\n\n",
)
BODY_WORDS = (b"\r\n", b"\r\n" * 9, b"\n", b"0", b"f" * 16, b"1" * 300, b";chunk-signature=", b":", b"=", _TRAILER)


def _head(raw: bytes) -> RequestHead:
    """Read a URL and one header a line."""
    url, *lines = raw.split(b"\n")
    path, _, query = url.partition(b"?")
    headers = [line.partition(b":")[::2] for line in lines]
    return head_of({"method": "POST", "raw_path": path, "query_string": query, "headers": headers})


def signature(raw: bytes) -> str | None:
    """Return the id of the key that signed a request, if one did."""
    with suppress(S3Error):
        if signed := authenticate(_head(raw), {"K": KEY}.get, NOW_S):
            return signed.key.access_key_id
    return None


def body(raw: bytes) -> None:
    """Check that a body has the same content, or is refused alike, however it is split."""
    head, _, sent = raw.partition(b"\n\n")
    step = max(3, len(sent) // 20)
    assert _decoded(head, [sent]) == _decoded(head, [sent[at : at + step] for at in range(0, len(sent), step)])


def _decoded(head: bytes, blocks: list[bytes]) -> object:
    with suppress(S3Error):
        verifier = PayloadVerifier(_head(head), SEED)
        return b"".join(map(verifier.feed, blocks)), verifier.finish()
    return None
