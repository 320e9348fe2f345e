"""A bucket of Firebase or Google Cloud Storage, through the Cloud Storage JSON API and a service account."""

from __future__ import annotations

import base64
import hashlib
import json
import re
import secrets
import threading
import time
from collections.abc import Iterator, Mapping
from urllib.parse import quote, urlencode

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from mesh.errors import UsageError
from storage.backends.base import (
    DELETING,
    LISTING,
    PAGE_ENTRIES,
    READING,
    WRITING,
    Backend,
    BackendError,
    BucketMissing,
    CredentialRefused,
    Entry,
    Page,
    RemoteFull,
    RemotePaused,
    Throttled,
    check_content,
    check_key,
    check_prefix,
)
from storage.backends.settings import GOOGLE_TOKEN_URL, check_url
from storage.backends.transport import Reply, Transport, encode_query

SCOPE = "https://www.googleapis.com/auth/devstorage.read_write"
TOKEN_S = 3600
RENEW_EARLY_S = 300

_REASONS: dict[str, type[BackendError]] = {
    "accountDisabled": RemotePaused,
    "UserProjectAccountProblem": RemotePaused,
    "quotaExceeded": RemoteFull,
    "rateLimitExceeded": Throttled,
    "userRateLimitExceeded": Throttled,
}


class FirebaseBackend(Backend):
    def __init__(self, settings: Mapping[str, str], credential: Mapping[str, str], timeout_s: float) -> None:
        self._objects = f"/storage/v1/b/{quote(settings['bucket'])}/o"
        self._account = _ServiceAccount(settings, json.loads(credential["service_account"]), timeout_s)
        self._http = Transport(settings["endpoint"], timeout_s)

    def put(self, key: str, content: bytes) -> None:
        check_key(key)
        check_content(content)
        digest = base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()
        boundary = secrets.token_hex(16)
        head = f"--{boundary}\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n"
        head += json.dumps({"name": key, "md5Hash": digest})  # the service refuses content with another digest
        head += f"\r\n--{boundary}\r\nContent-Type: application/octet-stream\r\n\r\n"
        body = b"".join((head.encode(), content, f"\r\n--{boundary}--\r\n".encode()))
        headers = {"content-type": f"multipart/related; boundary={boundary}"}
        reply = self._send(WRITING, "POST", f"/upload{self._objects}?uploadType=multipart", headers, body)
        if reply.status != 200:
            raise self._error(WRITING, reply)
        with self._http.parsing(WRITING):
            stored = reply.json()
            if int(stored["size"]) != len(content) or stored.get("md5Hash", digest) != digest:
                raise BackendError(WRITING, why=f"{self._http.host} did not store the bytes that were sent")

    def get(self, key: str) -> bytes | None:
        check_key(key)
        reply = self._send(READING, "GET", f"{self._objects}/{quote(key, safe='')}?alt=media", {})
        if reply.status == 200:
            return reply.body
        self._require_missing(READING, reply)
        return None

    def delete(self, key: str) -> None:
        check_key(key)
        reply = self._send(DELETING, "DELETE", f"{self._objects}/{quote(key, safe='')}", {})
        if reply.status not in (200, 204):
            self._require_missing(DELETING, reply)

    def list(self, prefix: str) -> Iterator[Entry]:
        check_prefix(prefix)
        return self._http.pages(LISTING, prefix, lambda cursor: self._page(prefix, cursor))

    def close(self) -> None:
        self._http.close()
        self._account.close()

    def _page(self, prefix: str, cursor: str) -> Page:
        query = {"prefix": prefix, "pageToken": cursor, "maxResults": str(PAGE_ENTRIES)}
        query["fields"] = "kind,items(name,size),nextPageToken"
        reply = self._send(LISTING, "GET", f"{self._objects}?{encode_query(query)}", {})
        if reply.status != 200:
            raise self._error(LISTING, reply)
        with self._http.parsing(LISTING):
            page = reply.json()
            if page["kind"] != "storage#objects":
                raise ValueError("not a listing")
            entries = [Entry(each["name"], int(each["size"])) for each in page.get("items", ())]
            return entries, page.get("nextPageToken", "")

    def _send(self, what: str, method: str, target: str, headers: dict[str, str], body: bytes | None = None) -> Reply:
        """Send a request, and once more with a new token if the service rejects the current one."""
        token = ""
        for _ in range(2):
            token = self._account.token(what, rejected=token)
            self._http.hide_token(token)
            reply = self._http.send(what, method, target, headers | {"authorization": f"Bearer {token}"}, body)
            if reply.status != 401:
                break
        return reply

    def _require_missing(self, what: str, reply: Reply) -> None:
        """Raise the response's error unless it says that the object does not exist."""
        if reply.status != 404 or "No such object" not in reply.text():
            raise self._error(what, reply)

    def _error(self, what: str, reply: Reply) -> BackendError:
        try:
            error = reply.json()["error"]
            explanation, reason = str(error["message"]), str((error.get("errors") or [{}])[0].get("reason"))
        except LookupError, TypeError, AttributeError:
            explanation, reason = reply.text(), ""  # a download reports errors as plain text
        if reply.status == 404 and "bucket does not exist" in explanation:
            hint = (
                "Firebase Storage needs the pay-as-you-go (Blaze) plan, and a bucket that you create in its console; "
                "that bucket is named PROJECT.firebasestorage.app or PROJECT.appspot.com"
            )
            return self._http.error(what, reply, explanation, BucketMissing, hint=hint)
        if reply.status == 402 or (reply.status == 403 and "billing account" in explanation):
            hint = "check the project's billing account; Firebase Storage needs the pay-as-you-go (Blaze) plan"
            return self._http.error(what, reply, explanation, RemotePaused, hint=hint)
        return self._http.error(what, reply, explanation, _REASONS.get(reason))


class _ServiceAccount:
    """Exchanges a signed assertion for an access token (RFC 7523), and keeps the token until shortly before it ends."""

    def __init__(self, settings: Mapping[str, str], account: Mapping[str, str], timeout_s: float) -> None:
        url = settings.get("token_url") or account.get("token_uri") or GOOGLE_TOKEN_URL
        self._http = Transport(check_url("token URL", url, "allow_http" in settings), timeout_s)
        try:
            key = serialization.load_pem_private_key(account["private_key"].encode(), None)
        except ValueError, TypeError, UnsupportedAlgorithm:
            key = None
        if not isinstance(key, rsa.RSAPrivateKey):
            raise UsageError("invalid service account file", why="its private_key is damaged or is not an RSA key")
        self._key, self._email, self._key_id = key, account["client_email"], account.get("private_key_id")
        self._lock = threading.Lock()
        self._token, self._renew_at = "", 0.0

    def token(self, what: str, rejected: str) -> str:
        """Return the current token, or a new one if the service has rejected it."""
        with self._lock:
            if self._token in ("", rejected) or time.monotonic() >= self._renew_at:
                self._renew(what)
            return self._token

    def close(self) -> None:
        self._http.close()

    def _renew(self, what: str) -> None:
        assertion = self._assertion()
        self._http.hide_token(assertion)
        body = urlencode({"grant_type": "urn:ietf:params:oauth:grant-type:jwt-bearer", "assertion": assertion})
        headers = {"content-type": "application/x-www-form-urlencoded"}
        reply = self._http.send(what, "POST", "", headers, body.encode())
        found = reply.json()
        if reply.status != 200:
            explanation = (
                str(found.get("error_description") or found.get("error") or "") if isinstance(found, dict) else ""
            )
            if reply.status in (400, 401, 403):
                hint = "check that the service account and its key still exist, and that this node's clock is right"
                raise self._http.error(what, reply, explanation, CredentialRefused, hint=hint)
            raise self._http.error(what, reply, explanation)
        with self._http.parsing(what):
            token, lifetime_s = found["access_token"], min(int(found.get("expires_in", TOKEN_S)), TOKEN_S)
            if not re.fullmatch(r"[!-~]{1,8192}", token):
                raise ValueError("not a token")
        self._token, self._renew_at = token, time.monotonic() + max(lifetime_s - RENEW_EARLY_S, lifetime_s / 2)

    def _assertion(self) -> str:
        now = int(time.time())
        header = {"alg": "RS256", "typ": "JWT"} | ({"kid": self._key_id} if self._key_id else {})
        claims = {"iss": self._email, "scope": SCOPE, "aud": GOOGLE_TOKEN_URL, "iat": now, "exp": now + TOKEN_S}
        signed = ".".join(_base64url(json.dumps(each).encode()) for each in (header, claims))
        return f"{signed}.{_base64url(self._key.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256()))}"


def _base64url(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).rstrip(b"=").decode()
