"""The double of an S3 service, with multipart uploads and ranges."""

from __future__ import annotations

import base64
import hashlib
import re
import secrets
from collections.abc import Callable
from urllib.parse import quote, unquote

from tests.e2e.s3_double import S3Double, s3_error
from tests.e2e.storage_double import BUCKET, Request, Response


class S3MultipartDouble(S3Double):
    def __init__(self, host: str = "127.0.0.1", port: int = 0) -> None:
        super().__init__(host, port)
        self.uploads: dict[str, tuple[str, dict[int, bytes]]] = {}  # the key and the parts, by upload id
        self.intercept: Callable[[Request], Response | None] = lambda request: None
        """May answer a request instead of the service, or after calling `serve` itself."""

    def respond(self, request: Request) -> Response:
        return self._refusal(request) or self.intercept(request) or self.serve(request)

    def serve(self, request: Request) -> Response:
        bucket, _, key = unquote(request.path[1:]).partition("/")
        if bucket == BUCKET and "uploads" in request.query:
            return self._begin(key) if key else self._list_uploads(request.query.get("prefix", ""))
        if "uploadId" in request.query:
            return self._continue(request, key)
        if bucket == BUCKET and "range" in request.headers and key in self.objects:
            return self._range(request, self.objects[key])
        return super().respond(request)

    def _begin(self, key: str) -> Response:
        upload_id = "a+/=" + secrets.token_hex(4)
        self.uploads[upload_id] = key, {}
        return _document("InitiateMultipartUploadResult", f"<UploadId>{upload_id}</UploadId>")

    def _list_uploads(self, prefix: str) -> Response:
        uploads = "".join(
            f"<Upload><Key>{quote(key)}</Key><UploadId>{upload_id}</UploadId></Upload>"
            for upload_id, (key, _) in self.uploads.items()
            if key.startswith(prefix)
        )
        return _document("ListMultipartUploadsResult", f"<EncodingType>url</EncodingType>{uploads}")

    def _continue(self, request: Request, key: str) -> Response:
        known, parts = self.uploads.get(request.query["uploadId"], ("", {}))
        if known != key:
            return s3_error(404, "NoSuchUpload", "No such upload")
        if request.method == "PUT":
            content = self.in_transit(request.body)
            if base64.b64decode(request.headers["content-md5"]) != hashlib.md5(content, usedforsecurity=False).digest():
                return s3_error(400, "BadDigest", "The Content-MD5 did not match what was received")
            parts[int(request.query["partNumber"])] = content
            return Response(200, b"", {"ETag": _etag(content)})
        del self.uploads[request.query["uploadId"]]
        if request.method == "DELETE":
            return Response(204)
        listed = re.findall(r"<PartNumber>(\d+)</PartNumber><ETag>(.+?)</ETag>", request.body.decode())
        assert listed == [(str(number), _etag(parts[number])) for number in sorted(parts)]
        self.objects[key] = b"".join(parts[number] for number in sorted(parts))
        return _document("CompleteMultipartUploadResult", "")

    def _range(self, request: Request, content: bytes) -> Response:
        first, last = map(int, request.headers["range"].removeprefix("bytes=").split("-"))
        if request.headers.get("if-match", _etag(content)) != _etag(content):
            return s3_error(412, "PreconditionFailed", "")
        if first >= len(content):
            return s3_error(416, "InvalidRange", "")
        headers = {"ETag": _etag(content), "Content-Range": f"bytes {first}-{last}/{len(content)}"}
        return Response(206, content[first : last + 1], headers)


def _etag(content: bytes) -> str:
    return f'"{hashlib.md5(content, usedforsecurity=False).hexdigest()}"'


def _document(root: str, text: str) -> Response:
    return Response(200, f"<{root}>{text}</{root}>".encode())
