"""Authenticates S3 requests without I/O: Signature V4 in the header, and V4 or V2 in the query or a form."""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import field, replace
from datetime import UTC, datetime
from functools import lru_cache
from urllib.parse import quote, unquote_to_bytes

from mesh.dataclass import dataclass
from storage.s3.errors import S3Error, access_denied
from storage.s3.request import AccessKey, RequestHead

ALGORITHM = "AWS4-HMAC-SHA256"
UNSIGNED_PAYLOAD = "UNSIGNED-PAYLOAD"
CLOCK_SKEW_S = 15 * 60
EXPIRES_MAX_S = 7 * 24 * 3600

FindKey = Callable[[str], AccessKey | None]

_V4_PARAMETERS = (
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-SignedHeaders",
    "X-Amz-Signature",
)
_V2_PARAMETERS = ("AWSAccessKeyId", "Expires", "Signature")
_V4_FIELDS = ("policy", "x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature")
_V2_FIELDS = ("policy", "awsaccesskeyid", "signature")
_NOT_HEADERS = frozenset({*(name.lower() for name in _V4_PARAMETERS), "x-amz-content-sha256"})
# The payload hash is signed as a line of its own, and CloudFront adds its request id on the way.
_MAY_BE_UNSIGNED = frozenset({"x-amz-content-sha256", "x-amz-cf-id"})
_V2_SUBRESOURCES = frozenset(
    b"accelerate acl analytics cors defaultObjectAcl delete inventory lifecycle location logging metrics notification "
    b"object-lock partNumber policy replication requestPayment response-cache-control response-content-disposition "
    b"response-content-encoding response-content-language response-content-type response-expires restore select "
    b"select-type storageClass tagging torrent uploadId uploads versionId versioning versions website".split()
)
_V2_BUCKET_SETTINGS = ("cors", "location", "versioning")  # any other GET without a key is a listing
_TIMESTAMP = re.compile(r"[0-9]{8}T[0-9]{6}Z")
_CREDENTIAL = re.compile(r"([!-.0-~]{1,128})/(([0-9]{8})/[ -.0-~]{0,64}/s3/aws4_request)")
_SECONDS = re.compile(r"-?[0-9]{1,18}")
_HEADER_NAME = re.compile(r"[a-z0-9!#$%&'*+.^_`|~-]+")
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_EMPTY_SHA256 = hashlib.sha256().hexdigest()


@dataclass(frozen=True, slots=True)
class Seed:
    """A request's verified AWS V4 signature, which seeds the chain of signatures on the chunks of its streamed body."""

    signing_key: bytes = field(repr=False)
    timestamp: str
    scope: str
    signature: str

    def sign_chunk(self, previous: str, sha256: str) -> str:
        return self._sign(f"{ALGORITHM}-PAYLOAD", f"{previous}\n{_EMPTY_SHA256}\n{sha256}")

    def sign_trailer(self, previous: str, sha256: str) -> str:
        return self._sign(f"{ALGORITHM}-TRAILER", f"{previous}\n{sha256}")

    def _sign(self, kind: str, subject: str) -> str:
        return _hex_hmac(self.signing_key, f"{kind}\n{self.timestamp}\n{self.scope}\n{subject}")


@dataclass(frozen=True, slots=True)
class Authenticated:
    key: AccessKey
    head: RequestHead  # with the x-amz-* parameters of a presigned URL among its headers
    seed: Seed | None  # None for Signature V2


@dataclass(frozen=True, slots=True)
class _Claim:
    """The fields of an AWS Signature V4 as parsed from a request, before they are verified."""

    access_key_id: str
    scope: str
    timestamp: str
    signed_at_s: float
    signed_headers: str
    signature: str


def authenticate(head: RequestHead, find_key: FindKey, now_s: float) -> Authenticated | None:
    """Verify the signature of a request, or return None if it has none.

    Args:
        now_s: Unix time.

    Raises:
        S3Error: The signature is malformed, wrong or expired, or its key is unknown.
    """
    in_header = bool(head.headers.get("authorization"))
    v4_query = "X-Amz-Algorithm" in head.query or "X-Amz-Signature" in head.query or "X-Amz-Credential" in head.query
    v2_query = "AWSAccessKeyId" in head.query
    if in_header + v4_query + v2_query > 1:
        raise S3Error(400, "InvalidArgument", "Sign the request once, in the Authorization header or in the query.")
    if in_header:
        return _v4_header(head, find_key, now_s)
    if v4_query:
        return _v4_query(head, find_key, now_s)
    if v2_query:
        return _v2_query(head, find_key, now_s)
    return None


def authenticate_form(fields: Mapping[str, str], find_key: FindKey) -> AccessKey:
    """Verify the signature of a POST form's policy, and return its key. `fields` has lower-case names.

    Raises:
        S3Error: The signature is missing, malformed or wrong, or its key is unknown.
    """
    if fields.keys().isdisjoint((*_V4_FIELDS, *_V2_FIELDS)):
        raise access_denied("the form has no signed policy before its file")
    is_v2 = "awsaccesskeyid" in fields and "x-amz-signature" not in fields
    if missing := [name for name in (_V2_FIELDS if is_v2 else _V4_FIELDS) if name not in fields]:
        raise S3Error(400, "InvalidArgument", f"The form needs these fields before its file: {', '.join(missing)}.")
    if is_v2:
        key, given = _key(find_key, fields["awsaccesskeyid"]), fields["signature"]
        expected = base64.b64encode(hmac.digest(key.secret.encode(), fields["policy"].encode(), "sha1")).decode()
    else:
        policy, algorithm, credential, timestamp, given = (fields[name] for name in _V4_FIELDS)
        if algorithm != ALGORITHM:
            raise S3Error(400, "InvalidArgument", f"The field x-amz-algorithm must be {ALGORITHM}.")
        access_key_id, scope, _ = _credential("InvalidArgument", credential, timestamp)
        key = _key(find_key, access_key_id)
        expected = _hex_hmac(_signing_key(key.secret, scope), policy)
    if not is_same_signature(expected, given):
        message = "The signature does not match. Check the secret key, and that the policy is sent unchanged."
        raise S3Error(403, "SignatureDoesNotMatch", message)
    return key


def is_valid_header(name: str, value: str) -> bool:
    """Check a lower-case name and a value that did not arrive as a header, but may be sent as one."""
    return bool(_HEADER_NAME.fullmatch(name)) and not _CONTROL.search(value)


def is_same_signature(expected: str, given: str) -> bool:
    """Compare in constant time, whatever characters the client sent."""
    return given.isascii() and hmac.compare_digest(expected, given)


def _v4_header(head: RequestHead, find_key: FindKey, now_s: float) -> Authenticated:
    scheme, _, rest = head.headers["authorization"].partition(" ")
    if scheme != ALGORITHM:
        raise S3Error(400, "InvalidRequest", f"This authorization mechanism is not supported. Use {ALGORITHM}.")
    parts = {name: value for name, _, value in (part.strip().partition("=") for part in rest.split(","))}
    if parts.keys() != {"Credential", "SignedHeaders", "Signature"}:
        message = "The Authorization header must have Credential, SignedHeaders and Signature."
        raise S3Error(400, "AuthorizationHeaderMalformed", message)
    timestamp = _timestamp_of(head.headers)
    claim = _claim(
        "AuthorizationHeaderMalformed", parts["Credential"], timestamp, parts["SignedHeaders"], parts["Signature"]
    )
    has_body = head.headers.get("content-length", "0") != "0" or "transfer-encoding" in head.headers
    payload_hash = head.headers.get("x-amz-content-sha256", None if has_body else _EMPTY_SHA256)  # curl 7 omits it
    if payload_hash is None:
        message = f"A request with a body needs the header x-amz-content-sha256: its SHA-256, or {UNSIGNED_PAYLOAD}."
        raise S3Error(400, "InvalidRequest", message)
    if abs(now_s - claim.signed_at_s) > CLOCK_SKEW_S:
        message = f"The request's time differs from the node's by more than {CLOCK_SKEW_S // 60} minutes."
        details = {"RequestTime": timestamp, "ServerTime": _iso(now_s)}
        raise S3Error(403, "RequestTimeTooSkewed", message, details)
    key = _key(find_key, claim.access_key_id)
    return Authenticated(key, head, _verify_v4(head, key, claim, payload_hash))


def _v4_query(head: RequestHead, find_key: FindKey, now_s: float) -> Authenticated:
    malformed = "AuthorizationQueryParametersError"
    if any(name not in head.query for name in _V4_PARAMETERS):
        raise S3Error(400, malformed, f"A presigned URL needs the parameters {', '.join(_V4_PARAMETERS)}.")
    algorithm, credential, timestamp, expires, signed_headers, signature = (head.query[n] for n in _V4_PARAMETERS)
    if algorithm != ALGORITHM:
        raise S3Error(400, malformed, f"X-Amz-Algorithm must be {ALGORITHM}.")
    if not _SECONDS.fullmatch(expires) or int(expires) > EXPIRES_MAX_S:
        raise S3Error(400, malformed, f"X-Amz-Expires must be a number of seconds, at most {EXPIRES_MAX_S} (7 days).")
    claim = _claim(malformed, credential, timestamp, signed_headers, signature)
    if claim.signed_at_s - now_s > CLOCK_SKEW_S:
        raise S3Error(403, "AccessDenied", "Request is not valid yet.", {"ServerTime": _iso(now_s)})
    _check_expiry(claim.signed_at_s + int(expires), now_s)
    key = _key(find_key, claim.access_key_id)
    payload_hash = head.query.get("X-Amz-Content-Sha256", UNSIGNED_PAYLOAD)
    hashes = [payload_hash]
    if "x-amz-content-sha256" in head.headers:  # some clients sign the header's value, and others do not
        hashes.append(head.headers["x-amz-content-sha256"])
    seed = _verify_v4(head, key, claim, *hashes)
    headers = _with_query_headers(head)
    if payload_hash != UNSIGNED_PAYLOAD:
        headers["x-amz-content-sha256"] = payload_hash
    return Authenticated(key, replace(head, headers=headers), seed)


def _v2_query(head: RequestHead, find_key: FindKey, now_s: float) -> Authenticated:
    if any(name not in head.query for name in _V2_PARAMETERS) or not _SECONDS.fullmatch(head.query["Expires"]):
        raise S3Error(403, "AccessDenied", "A presigned URL needs AWSAccessKeyId, Signature and a numeric Expires.")
    _check_expiry(int(head.query["Expires"]), now_s)
    key = _key(find_key, head.query["AWSAccessKeyId"])
    headers = _with_query_headers(head)
    signed = dict(_query_headers(head)) | headers
    lines = [head.method, headers.get("content-md5", ""), headers.get("content-type", ""), head.query["Expires"]]
    lines += [
        f"{name}:{signed[name].strip(' ')}"
        for name in sorted(signed)
        if name.startswith("x-amz-") and name != "x-amz-cf-id"
    ]
    start = "\n".join([*lines, ""]).encode("latin-1")
    subresources = sorted((pair for pair in _pairs(head.raw_query) if pair[0] in _V2_SUBRESOURCES), key=lambda p: p[0])
    query = b"?" + b"&".join(b"".join(pair) for pair in subresources) if subresources else b""
    paths = [head.raw_path]
    if head.bucket and not head.key:  # boto3 signs a slash that it does not send
        paths.append(head.raw_path + b"/")
    for path in paths:
        expected = base64.b64encode(hmac.digest(key.secret.encode(), start + path + query, "sha1")).decode()
        if is_same_signature(expected, head.query["Signature"]):
            _check_v2_limits(head, now_s)
            return Authenticated(key, replace(head, headers=headers), None)
    raise _mismatch()


def _check_v2_limits(head: RequestHead, now_s: float) -> None:
    """Make up for what Signature V2 leaves out: the time of signing, and a listing's parameters."""
    if int(head.query["Expires"]) - now_s > EXPIRES_MAX_S + CLOCK_SKEW_S:
        raise S3Error(403, "AccessDenied", f"A presigned URL must expire within {EXPIRES_MAX_S} seconds (7 days).")
    if head.method == "GET" and not head.key and head.query.keys().isdisjoint(_V2_BUCKET_SETTINGS):
        message = "Signature V2 does not sign a listing's prefix. Use V4, with signature_version='s3v4' in boto3."
        raise S3Error(403, "AccessDenied", message)


def _credential(malformed: str, credential: str, timestamp: str) -> tuple[str, str, float]:
    """Return the access key id, the scope and the Unix time of a V4 signature."""
    found = _CREDENTIAL.fullmatch(credential)
    if found is None:
        raise S3Error(400, malformed, "The credential must have the form KEY/YYYYMMDD/REGION/s3/aws4_request.")
    signed_at_s = _seconds_of(timestamp)
    if signed_at_s is None:
        raise S3Error(400, malformed, "X-Amz-Date must have the form YYYYMMDDTHHMMSSZ.")
    if found[3] != timestamp[:8]:
        raise S3Error(400, malformed, "The date of the credential is not the date of the request.")
    return found[1], found[2], signed_at_s


def _claim(malformed: str, credential: str, timestamp: str, signed_headers: str, signature: str) -> _Claim:
    access_key_id, scope, signed_at_s = _credential(malformed, credential, timestamp)
    if not signed_headers.isascii() or "host" not in signed_headers.split(";"):
        raise S3Error(400, malformed, "The signed headers must be a list of header names that includes host.")
    return _Claim(access_key_id, scope, timestamp, signed_at_s, signed_headers, signature)


def _verify_v4(head: RequestHead, key: AccessKey, claim: _Claim, *payload_hashes: str) -> Seed:
    names = claim.signed_headers.split(";")
    signed = set(names)
    if len(signed) != len(names):  # a repeated name would multiply the text to hash
        raise _mismatch()
    unsigned = [n for n in head.headers if n.startswith("x-amz-") and n not in signed and n not in _MAY_BE_UNSIGNED]
    if unsigned:
        message = "The request has x-amz-* headers that are not signed."
        raise S3Error(403, "AccessDenied", message, {"HeadersNotSigned": ", ".join(unsigned)})
    lines = [_canonical_query(head.raw_query)]
    lines += [name.encode() + b":" + b" ".join(head.headers.get(name, "").encode("latin-1").split()) for name in names]
    middle = b"\n".join([*lines, b"", claim.signed_headers.encode()])
    signing_key = _signing_key(key.secret, claim.scope)
    for path in _canonical_paths(head.raw_path):
        for payload_hash in payload_hashes:
            request = b"\n".join([head.method.encode(), path, middle, payload_hash.encode(errors="replace")])
            text = f"{ALGORITHM}\n{claim.timestamp}\n{claim.scope}\n{hashlib.sha256(request).hexdigest()}"
            if is_same_signature(_hex_hmac(signing_key, text), claim.signature):
                return Seed(signing_key, claim.timestamp, claim.scope, claim.signature)
    raise _mismatch()


def _canonical_paths(raw_path: bytes) -> Iterator[bytes]:
    """Yield the path as it was sent, then in standard form: a browser or a proxy may have changed its escapes."""
    yield raw_path
    standard = quote(unquote_to_bytes(raw_path)).encode()
    if standard != raw_path:
        yield standard


def _canonical_query(raw_query: bytes) -> bytes:
    pairs = [(quote(n, safe=""), quote(v, safe="")) for n, _, v in _pairs(raw_query) if n != b"X-Amz-Signature"]
    return "&".join(f"{name}={value}" for name, value in sorted(pairs)).encode()


def _pairs(raw_query: bytes) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield each parameter's decoded name, its equals sign if it has one, and its decoded value."""
    for part in raw_query.replace(b"+", b" ").split(b"&"):
        if part:
            name, equals, value = part.partition(b"=")
            yield unquote_to_bytes(name), equals, unquote_to_bytes(value)


def _query_headers(head: RequestHead) -> Iterator[tuple[str, str]]:
    """Yield the x-amz-* headers that a presigner has moved into the query."""
    for raw_name, _, raw_value in _pairs(head.raw_query):
        name, value = raw_name.lower().decode("latin-1"), raw_value.decode("latin-1")
        if name.startswith("x-amz-") and name not in _NOT_HEADERS:
            if not is_valid_header(name, value):
                raise S3Error(400, "InvalidArgument", "An x-amz-* parameter of the URL is not a valid header.")
            yield name, value


def _with_query_headers(head: RequestHead) -> dict[str, str]:
    """Add the x-amz-* parameters to the headers."""
    moved = dict(_query_headers(head))
    # The AWS SDK for JavaScript presigns every upload with the checksum of an empty body.
    if moved.get("x-amz-checksum-crc32") == "AAAAAA==":
        del moved["x-amz-checksum-crc32"]
    return moved | dict(head.headers)


@lru_cache(maxsize=256)
def _signing_key(secret: str, scope: str) -> bytes:
    key = f"AWS4{secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key


def _hex_hmac(key: bytes, text: str) -> str:
    # Unlike hmac.digest, this keeps the GIL, which can take milliseconds to get back.
    return hmac.new(key, text.encode(), "sha256").hexdigest()


def _key(find_key: FindKey, access_key_id: str) -> AccessKey:
    key = find_key(access_key_id)
    if key is None:
        message = "The access key does not exist. `freecloud storage keys list` shows the keys."
        raise S3Error(403, "InvalidAccessKeyId", message)
    return key


def _mismatch() -> S3Error:
    message = (
        "The signature does not match. Check the secret key, and that no proxy changes the Host header or the URL."
    )
    return S3Error(403, "SignatureDoesNotMatch", message)


def _check_expiry(expires_s: float, now_s: float) -> None:
    if now_s > expires_s:
        raise S3Error(403, "AccessDenied", "Request has expired.", {"ServerTime": _iso(now_s)})


def _timestamp_of(headers: Mapping[str, str]) -> str:
    timestamp = headers.get("x-amz-date", headers.get("date", ""))
    if _TIMESTAMP.fullmatch(timestamp):
        return timestamp
    from email.utils import parsedate_to_datetime

    try:
        moment = parsedate_to_datetime(timestamp)
        return moment.replace(tzinfo=moment.tzinfo or UTC).astimezone(UTC).strftime("%Y%m%dT%H%M%SZ")
    except ValueError, OverflowError:
        raise S3Error(403, "AccessDenied", "The request needs a valid x-amz-date or Date header.") from None


def _seconds_of(timestamp: str) -> float | None:
    try:
        return datetime.fromisoformat(timestamp).timestamp() if _TIMESTAMP.fullmatch(timestamp) else None
    except ValueError:
        return None


def _iso(time_s: float) -> str:
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
