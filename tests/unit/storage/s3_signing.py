"""Builds signed S3 requests and aws-chunked bodies with botocore's signers, which the tests treat as the oracle."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from urllib.parse import parse_qsl, unquote, urlsplit

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from storage.s3.request import AccessKey, RequestHead

SIGNED_CHUNKS = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
SIGNED_TRAILER = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
UNSIGNED_TRAILER = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"


class Signer(S3SigV4Auth):
    """Signs one request with a given x-amz-content-sha256, and then its chunks."""

    def __init__(self, key: AccessKey, payload_hash: str, region: str = "us-east-1") -> None:
        super().__init__(Credentials(key.access_key_id, key.secret), "s3", region)
        self._payload_hash = payload_hash

    def payload(self, request: AWSRequest) -> str:
        return self._payload_hash

    def headers(self, method: str, url: str, headers: Mapping[str, str] | None = None) -> dict[str, str]:
        self._request = AWSRequest(method, url, dict(headers or {}))
        self.add_auth(self._request)
        return dict(self._request.headers)

    def chunked(self, chunks: Sequence[bytes], trailer: str = "") -> bytes:
        """Encode the body of the request that was signed last. `trailer` is `name:value`."""
        is_signed = self._payload_hash != UNSIGNED_TRAILER
        previous, body = self._request.headers["Authorization"].rpartition("=")[2], b""
        for chunk in [*chunks, b""]:
            previous = self._chain("PAYLOAD", previous, b"", chunk)
            body += f"{len(chunk):x}{f';chunk-signature={previous}' if is_signed else ''}\r\n".encode()
            body += chunk + b"\r\n" if chunk else b""
        if trailer:
            body += f"{trailer}\r\n".encode()
        if trailer and is_signed:
            signature = self._chain("TRAILER", previous, trailer.encode() + b"\n")
            body += f"x-amz-trailer-signature:{signature}\r\n".encode()
        return body + b"\r\n"

    def _chain(self, kind: str, previous: str, *hashed: bytes) -> str:
        start = [f"AWS4-HMAC-SHA256-{kind}", self._request.context["timestamp"], self.credential_scope(self._request)]
        lines = [*start, previous, *(hashlib.sha256(each).hexdigest() for each in hashed)]
        return self.signature("\n".join(lines), self._request)


def head_of(method: str, url: str, headers: Mapping[str, str] | None = None) -> RequestHead:
    """Return a request as the server sees it."""
    parts = urlsplit(url)
    bucket, _, key = parts.path[1:].partition("/")
    received = {name.lower(): value.encode().decode("latin-1") for name, value in (headers or {}).items()}
    query = dict(parse_qsl(parts.query, keep_blank_values=True))
    raw = parts.path.encode(), parts.query.encode()
    return RequestHead(method, *raw, {"host": parts.netloc} | received, query, unquote(bucket), unquote(key))
