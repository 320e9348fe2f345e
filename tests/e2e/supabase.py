"""A double of Supabase Storage's REST API, behind the platform's gateway."""

from __future__ import annotations

import base64
import hashlib
import json
import re
import secrets
import uuid
from urllib.parse import unquote

from tests.e2e.storage_double import BUCKET, Request, Response, StorageDouble, json_response

_KEY = re.compile(r"[A-Za-z0-9_/!.*'() &$=@;:+,?-]+")
_ROUTE = re.compile(r"/storage/v1/object/(?:(authenticated|public|list-v2)/)?([^/]+)(?:/(.+))?")


class SupabaseDouble(StorageDouble):
    kind = "supabase"

    def __init__(self, host: str = "127.0.0.1") -> None:
        super().__init__(host)
        self.credential = {"key": "sb_secret_" + secrets.token_hex(16)}
        self.read_only = {"key": "sb_publishable_" + secrets.token_hex(16)}
        """The project's public key, with a policy that lets it select objects."""
        self.file_size_limit = 50 * 1024 * 1024
        self.has_md5_etags = True
        """False for a self-hosted server that stores files on its own disk."""

    @property
    def settings(self) -> dict[str, str]:
        return {"endpoint": self.url, "bucket": BUCKET}

    @property
    def public_url(self) -> str:
        return f"{self.url}/storage/v1/object/public/{BUCKET}"

    def respond(self, request: Request) -> Response:
        if refusal := self._gateway(request):
            return refusal
        route = _ROUTE.fullmatch(request.path)
        if route is None:
            message = f"Route {request.method}:{request.path} not found"
            return json_response(404, {"message": message, "error": "Not Found", "statusCode": 404})
        assert not request.raw_query
        verb, bucket, key = route[1], unquote(route[2]), unquote(route[3] or "")
        if (request.method, verb, key) == ("POST", "list-v2", ""):
            return self._list(request, bucket)
        assert (request.method, verb) in (("POST", None), ("DELETE", None), *_READS)
        if bucket != BUCKET:
            return _error(404, "NoSuchBucket", "Bucket not found", "Bucket not found")
        if not _KEY.fullmatch(key):
            return _error(400, "InvalidKey", "InvalidKey", f"Invalid key: {key}")
        if request.method == "POST":
            return self._upload(request, key)
        if (content := self.objects.get(key)) is None:
            return _error(404, "NoSuchKey", "not_found", "Object not found")
        if request.method == "DELETE":
            assert "content-type" not in request.headers, "the server refuses an empty JSON body"
            del self.objects[key]
            return json_response(200, {"message": "Successfully deleted"})
        return Response(200, content, {"Content-Type": "application/octet-stream", "ETag": self._etag(content)})

    def _gateway(self, request: Request) -> Response | None:
        if self.paused:
            return Response(540, b"Project paused. Please unpause the project before proceeding.")
        if self.throttle_s is not None:
            return json_response(429, {"message": "API rate limit exceeded"}, {"Retry-After": str(self.throttle_s)})
        if request.path.startswith("/storage/v1/object/public/"):
            return None if self.is_public else _error(404, "NoSuchBucket", "Bucket not found", "Bucket not found")
        assert request.headers["authorization"] == f"Bearer {request.headers['apikey']}"
        if not self.revoked and request.headers["apikey"] == self.read_only["key"]:
            denial = _error(403, "AccessDenied", "Unauthorized", "new row violates row-level security policy")
            return None if request.method in ("GET", "HEAD") else denial
        if self.revoked or request.headers["apikey"] != self.credential["key"]:
            return _error(403, "AccessDenied", "Unauthorized", "Invalid Compact JWS")
        return None

    def _upload(self, request: Request, key: str) -> Response:
        assert re.fullmatch(r"[a-z]+/[a-z-]+", request.headers["content-type"])
        content = self.in_transit(request.body)
        if len(content) > self.file_size_limit:
            return _error(413, "EntityTooLarge", "Payload too large", "The object exceeded the maximum allowed size")
        if key in self.objects and request.headers.get("x-upsert") != "true":
            return _error(409, "KeyAlreadyExists", "Duplicate", "The resource already exists")
        if not self.has_room(key, content):
            return json_response(402, {"message": "Service for this project is restricted: exceed_storage_size_quota"})
        self.objects[key] = content
        return json_response(200, {"Id": str(uuid.uuid4()), "Key": f"{BUCKET}/{key}"})

    def _list(self, request: Request, bucket: str) -> Response:
        assert request.headers["content-type"] == "application/json"
        asked = json.loads(request.body)
        assert asked.keys() <= {"prefix", "limit", "cursor"}
        limit = asked.get("limit", 1000)
        assert isinstance(limit, int) and limit >= 1
        after = base64.b64decode(asked.get("cursor", ""), validate=True).decode().removeprefix("l:")
        page, has_next = self.page(asked.get("prefix", ""), after, limit) if bucket == BUCKET else ({}, False)
        objects = [
            {"id": str(uuid.uuid4()), "name": key, "metadata": {"size": len(content), "eTag": self._etag(content)}}
            for key, content in page.items()
        ]
        cursor = {"nextCursor": base64.b64encode(f"l:{max(page)}".encode()).decode()} if has_next else {}
        return json_response(200, {"hasNext": has_next, "folders": [], "objects": objects, **cursor})

    def _etag(self, content: bytes) -> str:
        return f'"{hashlib.md5(content, usedforsecurity=False).hexdigest() if self.has_md5_etags else len(content)}"'


_READS = (("GET", "authenticated"), ("HEAD", "authenticated"), ("GET", "public"))


def _error(status: int, code: str, error: str, message: str) -> Response:
    """Build an error as the server does: with the HTTP status 400, and the real status as text in the body."""
    return json_response(400, {"statusCode": str(status), "code": code, "error": error, "message": message})
