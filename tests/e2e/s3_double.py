"""A double of an S3 service, for the failures that a real server cannot be made to have. botocore checks signatures."""

from __future__ import annotations

import base64
import email.utils
import hashlib
import re
import secrets
import time
from datetime import datetime
from urllib.parse import quote, unquote

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.e2e.storage_double import BUCKET, Request, Response, StorageDouble

_AUTHORIZATION = re.compile(
    r"AWS4-HMAC-SHA256 Credential=(.+)/\d{8}/(.+)/s3/aws4_request, SignedHeaders=(.+), Signature=(.+)"
)


class S3Double(StorageDouble):
    kind = "s3"

    def __init__(self, host: str = "127.0.0.1", port: int = 0) -> None:
        super().__init__(host, port)
        self.credential = {"access_key_id": "TESTKEY", "secret_access_key": "a/b+" + secrets.token_hex(16)}
        self.read_only = {"access_key_id": "READKEY", "secret_access_key": secrets.token_hex(16)}
        self.region = "us-east-1"
        self.clock_offset_s = 0
        self.root = ""
        """The path at which the service is."""

    @property
    def settings(self) -> dict[str, str]:
        return {"endpoint": self.url, "bucket": BUCKET}

    @property
    def public_url(self) -> str:
        return f"{self.url}/{BUCKET}"

    def respond(self, request: Request) -> Response:
        if refusal := self._refusal(request):
            return refusal
        bucket, _, key = unquote(request.path.removeprefix(self.root)[1:]).partition("/")
        if bucket != BUCKET:
            return s3_error(404, "NoSuchBucket", "The specified bucket does not exist")
        if not key:
            assert (request.method, request.query["list-type"]) == ("GET", "2")
            return self._list(request.query)
        assert not request.raw_query or "list-type" in request.query  # a listing of a key is a read
        if request.method == "PUT":
            return self._put(request, key)
        if request.method == "DELETE":
            self.objects.pop(key, None)
            return Response(204)
        assert request.method == "GET"
        return Response(200, self.objects[key]) if key in self.objects else s3_error(404, "NoSuchKey", "No such key")

    def _refusal(self, request: Request) -> Response | None:
        if "authorization" not in request.headers:
            is_allowed = self.is_public and request.method == "GET" and not request.raw_query and not self.paused
            return None if is_allowed else s3_error(403, "AccessDenied", "Access Denied")
        claim = _AUTHORIZATION.fullmatch(request.headers["authorization"])
        assert claim
        names, timestamp, now_s = claim[3].split(";"), request.headers["x-amz-date"], time.time() + self.clock_offset_s
        assert {"host", *(name for name in request.headers if name.startswith("x-amz-"))} <= set(names)
        assert request.headers["x-amz-content-sha256"] == hashlib.sha256(request.body).hexdigest()
        if claim[2] != self.region:
            return s3_error(400, "AuthorizationHeaderMalformed", "Wrong region", f"<Region>{self.region}</Region>")
        if abs(datetime.fromisoformat(timestamp).timestamp() - now_s) > 900:
            body = s3_error(403, "RequestTimeTooSkewed", "The difference is too large").body
            return Response(403, body, {"Date": email.utils.formatdate(now_s, usegmt=True)})
        is_known = request.headers.get("x-amz-security-token") == self.credential.get("session_token")
        key = self.read_only if claim[1] == self.read_only["access_key_id"] else self.credential
        if self.revoked or claim[1] != key["access_key_id"] or not is_known:
            return s3_error(403, "InvalidAccessKeyId", "The access key does not exist")
        signer = S3SigV4Auth(Credentials(claim[1], key["secret_access_key"]), "s3", self.region)
        url = f"{self.url}{request.path}?{request.raw_query}"
        signed = AWSRequest(request.method, url, {name: request.headers[name] for name in names})
        signed.context["timestamp"] = timestamp
        if claim[4] != signer.signature(signer.string_to_sign(signed, signer.canonical_request(signed)), signed):
            return s3_error(403, "SignatureDoesNotMatch", "Check your key and signing method")
        if key is self.read_only and request.method != "GET":
            return s3_error(403, "AccessDenied", "Access Denied")
        if self.paused:
            return s3_error(403, "AllAccessDisabled", "All access to this object has been disabled")
        if self.throttle_s is not None:
            body = s3_error(503, "SlowDown", "Please reduce your request rate").body
            return Response(503, body, {"Retry-After": str(self.throttle_s)})
        return None

    def _put(self, request: Request, key: str) -> Response:
        content = self.in_transit(request.body)
        digest = hashlib.md5(content, usedforsecurity=False).digest()
        if base64.b64decode(request.headers["content-md5"]) != digest:
            return s3_error(400, "BadDigest", "The Content-MD5 did not match what was received")
        if not self.has_room(key, content):
            return s3_error(403, "QuotaExceeded", "")
        self.objects[key] = content
        return Response(200, b"", {"ETag": f'"{digest.hex()}"'})

    def _list(self, query: dict[str, str]) -> Response:
        assert query["encoding-type"] == "url"
        after = base64.b64decode(query.get("continuation-token", ""), validate=True).decode()
        page, has_next = self.page(query.get("prefix", ""), after, int(query["max-keys"]))
        text = f"<EncodingType>url</EncodingType><IsTruncated>{str(has_next).lower()}</IsTruncated>"
        for key, content in page.items():
            text += f"<Contents><Key>{quote(key, safe='')}</Key><Size>{len(content)}</Size></Contents>"
        if has_next:
            text += f"<NextContinuationToken>{base64.b64encode(max(page).encode()).decode()}</NextContinuationToken>"
        namespace = "http://s3.amazonaws.com/doc/2006-03-01/"
        return Response(200, f'<ListBucketResult xmlns="{namespace}">{text}</ListBucketResult>'.encode())


def s3_error(status: int, code: str, message: str, more: str = "") -> Response:
    return Response(status, f"<Error><Code>{code}</Code><Message>{message}</Message>{more}</Error>".encode())
