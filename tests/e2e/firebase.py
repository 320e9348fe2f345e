"""A double of the Cloud Storage JSON API, which serves Firebase's buckets, and of Google's token endpoint."""

from __future__ import annotations

import base64
import hashlib
import json
import re
import secrets
import time
from functools import cache
from urllib.parse import parse_qsl, unquote

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from tests.e2e.storage_double import BUCKET, Request, Response, StorageDouble, json_response

EMAIL = "firebase-adminsdk@example.invalid"
SCOPES = {f"https://www.googleapis.com/auth/{name}" for name in ("devstorage.read_write", "devstorage.full_control")}

_ROUTE = re.compile(r"(/upload)?/storage/v1/b/([^/]+)/o(?:/([^/]+))?")  # a `/` in an object's name must be escaped


@cache
def private_key(name: str) -> rsa.RSAPrivateKey:
    """Return a key that stays the same for each name."""
    return rsa.generate_private_key(65537, 2048)


def service_account(token_url: str, key_name: str = "") -> str:
    """Return the text of a key file. The double knows only the key without a name."""
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    account = {"type": "service_account", "project_id": "example", "private_key_id": "1" * 40, "client_id": "1"}
    account |= {"private_key": private_key(key_name).private_bytes(*form).decode(), "client_email": EMAIL}
    return json.dumps(account | {"token_uri": token_url}, indent=2)


class FirebaseDouble(StorageDouble):
    kind = "firebase"

    def __init__(self, host: str = "127.0.0.1") -> None:
        super().__init__(host)
        self.tokens: set[str] = set()
        """The valid access tokens. Clear it to let them expire."""
        self.token_s = 3599

    @property
    def settings(self) -> dict[str, str]:
        return {"endpoint": self.url, "token_url": f"{self.url}/token", "bucket": BUCKET}

    @property
    def credential(self) -> dict[str, str]:
        return {"service_account": service_account(f"{self.url}/token")}

    def respond(self, request: Request) -> Response:
        if (request.method, request.path) == ("POST", "/token"):
            return self._token(request)
        if (route := _ROUTE.fullmatch(request.path)) is None:
            return Response(404, b"Not Found")
        if refusal := self._refusal(request, unquote(route[2])):
            return refusal
        if route[1]:
            assert (request.method, route[3], request.query) == ("POST", None, {"uploadType": "multipart"})
            return self._insert(request)
        if not route[3]:
            assert request.method == "GET"
            return self._list(request.query)
        assert (request.method, request.query) in (("GET", {"alt": "media"}), ("DELETE", {}))
        if (key := unquote(route[3])) not in self.objects:
            return _error(request, 404, "notFound", f"No such object: {BUCKET}/{key}")
        if request.method == "DELETE":
            del self.objects[key]
            return Response(204)
        return Response(200, self.objects[key], {"Content-Type": "application/octet-stream"})

    def _refusal(self, request: Request, bucket: str) -> Response | None:
        scheme, _, token = request.headers.get("authorization", "").partition(" ")
        if self.revoked or scheme != "Bearer" or token not in self.tokens:
            return _error(request, 401, "authError", "Invalid Credentials")
        if self.paused:
            message = "The billing account for the owning project is disabled in state closed"
            return _error(request, 403, "accountDisabled", message)
        if self.throttle_s is not None:
            response = _error(request, 429, "rateLimitExceeded", "The request rate is too high.")
            return Response(429, response.body, response.headers | {"Retry-After": str(self.throttle_s)})
        return None if bucket == BUCKET else _error(request, 404, "notFound", "The specified bucket does not exist.")

    def _token(self, request: Request) -> Response:
        assert request.headers["content-type"] == "application/x-www-form-urlencoded"
        form = dict(parse_qsl(request.body.decode(), strict_parsing=True))
        assert form["grant_type"] == "urn:ietf:params:oauth:grant-type:jwt-bearer"
        assert re.fullmatch(r"[\w-]+\.[\w-]+\.[\w-]+", form["assertion"])
        header, claims, signature = (base64.urlsafe_b64decode(each + "==") for each in form["assertion"].split("."))
        assert json.loads(header) == {"alg": "RS256", "typ": "JWT", "kid": "1" * 40}
        claimed = json.loads(claims)
        assert (claimed["iss"], claimed["aud"]) == (EMAIL, "https://oauth2.googleapis.com/token")
        assert claimed["scope"] in SCOPES
        assert claimed["iat"] - 300 <= time.time() < claimed["exp"] <= claimed["iat"] + 3600
        try:
            signed = form["assertion"].rpartition(".")[0].encode()
            private_key("").public_key().verify(signature, signed, padding.PKCS1v15(), hashes.SHA256())
        except InvalidSignature:
            return json_response(400, {"error": "invalid_grant", "error_description": "Invalid JWT Signature."})
        if self.revoked:
            return json_response(400, {"error": "invalid_grant", "error_description": "Invalid grant: no such account"})
        self.tokens.add(token := "ya29." + secrets.token_urlsafe(32))
        return json_response(200, {"access_token": token, "expires_in": self.token_s, "token_type": "Bearer"})

    def _insert(self, request: Request) -> Response:
        media_type, _, boundary = request.headers["content-type"].partition("; boundary=")
        assert media_type == "multipart/related"
        before, first, second, after = (b"\r\n" + request.body).split(f"\r\n--{boundary}".encode())
        assert (before, after.rstrip()) == (b"", b"--")
        (first_head, metadata), (second_head, content) = first.split(b"\r\n\r\n", 1), second.split(b"\r\n\r\n", 1)
        assert first_head.lower().startswith(b"\r\ncontent-type: application/json")
        assert second_head.lower().startswith(b"\r\ncontent-type: ")
        described, content = json.loads(metadata), self.in_transit(content)
        assert described.keys() <= {"name", "md5Hash", "contentType"}
        resource = _resource(described["name"], content)
        if described.get("md5Hash", resource["md5Hash"]) != resource["md5Hash"]:
            return _error(request, 400, "invalid", "Provided MD5 hash doesn't match calculated MD5 hash.")
        if not self.has_room(described["name"], content):
            return _error(request, 403, "quotaExceeded", "The project has exceeded its quota.")
        self.objects[described["name"]] = content
        return json_response(200, resource)

    def _list(self, query: dict[str, str]) -> Response:
        assert query.keys() <= {"prefix", "pageToken", "maxResults", "fields"}
        after = base64.b64decode(query.get("pageToken", ""), validate=True).decode()
        page, has_next = self.page(query.get("prefix", ""), after, int(query.get("maxResults", 1000)))
        listing: dict[str, object] = {"kind": "storage#objects"}
        wanted = set(re.findall(r"\w+", query.get("fields", "")))

        def selected(document: dict) -> dict:
            return {name: value for name, value in document.items() if name in wanted or not wanted}

        if page:  # the API leaves out an empty list
            listing["items"] = [selected(_resource(*each)) for each in page.items()]
        if has_next:
            listing["nextPageToken"] = base64.b64encode(max(page).encode()).decode()
        return json_response(200, selected(listing))


def _resource(name: str, content: bytes) -> dict[str, str]:
    digest = base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()
    return {"kind": "storage#object", "bucket": BUCKET, "name": name, "size": str(len(content)), "md5Hash": digest}


def _error(request: Request, status: int, reason: str, message: str) -> Response:
    if request.query.get("alt") == "media":
        return Response(status, message.encode(), {"Content-Type": "text/html; charset=UTF-8"})
    errors = [{"domain": "global", "reason": reason, "message": message}]
    return json_response(status, {"error": {"code": status, "message": message, "errors": errors}})
