"""PostObject: an upload from an HTML form, authorized by a signed policy among its fields."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from urllib.parse import quote, urlencode

from storage.objects.incoming import Upload
from storage.objects.metadata import STANDARD_FIELDS, USER_PREFIX
from storage.s3.context import S3Context
from storage.s3.errors import S3Error, access_denied, invalid_argument
from storage.s3.form_data import FIELDS_BYTES_MAX, FormParser
from storage.s3.form_policy import Policy, parse_policy
from storage.s3.objects import checksum_headers, metadata_of, store, version_headers, write_conditions
from storage.s3.operation import S3Request
from storage.s3.request import AccessKey, RequestHead
from storage.s3.responses import XML, Response
from storage.s3.signature import Authenticated, is_valid_header
from storage.s3.unsupported import ENCRYPTED, refuse_unsupported_headers, subresource_of
from storage.s3.xml_text import DECLARATION, write_xml

OPERATION = "PostObject"

_FORM_TYPES = ("multipart/form-data", "application/x-www-form-urlencoded")
_RENAMED = {"acl": "x-amz-acl", "tagging": "x-amz-tagging"}
_HEADERS = STANDARD_FIELDS | {"content-type", "content-md5", "if-match", "if-none-match", *_RENAMED}
_FRAMING = ("x-amz-content-sha256", "x-amz-trailer")
"""Headers that would make the file an aws-chunked body."""

_WEB_URL = re.compile(r"https?://[^/?#\s]", re.IGNORECASE)
_URL_CHARACTERS = "%/?#[]:@!$&'()*+,;="


def is_form(head: RequestHead) -> bool:
    is_typed = head.method == "POST" and head.headers.get("content-type", "").lower().startswith(_FORM_TYPES)
    return is_typed and not subresource_of(head.query)


class Form:
    """The body of a form: `read_fields` reads up to the file, and `content` streams the file."""

    def __init__(self, head: RequestHead, body: AsyncIterator[bytes]) -> None:
        self.head = head
        self._parser = FormParser(head.headers["content-type"])
        self._body = body
        self._first = b""

    async def read_fields(self) -> Mapping[str, str]:
        """Return the fields as they were sent, by lower-case name."""
        while self._parser.filename is None:
            data = await anext(self._body, None)
            self._first = self._parser.finish() if data is None else self._parser.feed(data)
        return self._parser.fields

    def expanded_fields(self) -> dict[str, str]:
        """Return the fields with `${filename}` replaced, and with the bucket of the URL."""
        filename = self._parser.filename or ""
        fields = {name: value.replace("${filename}", filename) for name, value in self._parser.fields.items()}
        if fields.setdefault("bucket", self.head.bucket) != self.head.bucket:
            raise access_denied("the form's field 'bucket' is not the bucket in the URL")
        return fields

    @property
    def size_bytes_min(self) -> int:
        """A lower bound of the file's size, from the size of the whole request."""
        return max(0, int(self.head.headers.get("content-length", "0")) - 3 * FIELDS_BYTES_MAX)

    async def content(self, policy: Policy) -> AsyncIterator[bytes]:
        """Yield the file. Raises S3Error instead of ending if its size is not allowed or the form is not whole."""
        received, size_bytes = self._first, len(self._first)
        self._first = b""
        async for data in self._body:
            policy.check_size(size_bytes, is_whole=False)
            if received:
                yield received
            received = self._parser.feed(data)
            size_bytes += len(received)
        last = self._parser.finish()
        policy.check_size(size_bytes + len(last), is_whole=True)
        if received := received + last:
            yield received


async def post_object(context: S3Context, form: Form, key: AccessKey, origin: str) -> Response:
    """Store the file of a form whose policy was signed by `key`, which may write to the bucket."""
    if form.head.key or not form.head.bucket:
        raise S3Error(405, "MethodNotAllowed", "Send a form to /BUCKET, with the object's key in the field 'key'.")
    fields = form.expanded_fields()
    if not fields.get("key"):
        raise invalid_argument("The form needs a field 'key' that is not empty, before its file.")
    policy = parse_policy(fields["policy"])
    policy.check_fields(fields, context.now_s())
    policy.check_size(form.size_bytes_min, is_whole=False)
    # The headers of the HTTP request are not signed, so none of them applies to the object.
    head = replace(form.head, key=fields["key"], query={}, headers=_headers_of(fields))
    await refuse_unsupported_headers(context, head)
    await context.check_room(form.size_bytes_min, head.bucket)
    request = S3Request(context, Authenticated(key, head, None), form.content(policy), origin)
    upload = Upload(*metadata_of(request), *write_conditions(request), late_fields=request.checksum_fields)
    stored, version_id = await store(request, request.body(), upload)
    response = _success(request, fields, f'"{stored.etag}"')
    response.headers.update({**version_headers(version_id), **checksum_headers(stored), **ENCRYPTED})
    return response


def _headers_of(fields: Mapping[str, str]) -> dict[str, str]:
    """Return the fields that stand for headers of PutObject, with their UTF-8 bytes as Latin-1 text."""
    headers: dict[str, str] = {}
    for name, text in fields.items():
        value = text.strip(" \t").encode().decode("latin-1")
        is_header = name in _HEADERS or (name.startswith("x-amz-") and name not in _FRAMING)
        if is_header and (value or name.startswith(USER_PREFIX)):  # a browser also sends inputs that were left empty
            if not is_valid_header(name, value):
                why = "its name has a special character, or its value a line break or another control character"
                raise invalid_argument(f"The field {name[:100]!r} cannot be stored as a header: {why}.")
            if headers.setdefault(_RENAMED.get(name, name), value) != value:
                raise invalid_argument(f"The form gives {_RENAMED.get(name, name)} two different values.")
    return headers


def _success(request: S3Request, fields: Mapping[str, str], etag: str) -> Response:
    """Return the response that the form asks for. As in S3, an unusable redirect or status is ignored."""
    headers = {"etag": etag, "location": request.object_url}
    redirect = (fields.get("success_action_redirect") or fields.get("redirect", "")).strip()
    if _WEB_URL.match(redirect):
        url, mark, fragment = quote(redirect, safe=_URL_CHARACTERS).partition("#")
        added = urlencode({"bucket": request.bucket, "key": request.key, "etag": etag}, quote_via=quote)
        return Response(303, {**headers, "location": f"{url}{'&' if '?' in url else '?'}{added}{mark}{fragment}"})
    status = fields.get("success_action_status")
    if status != "201":
        return Response(200 if status == "200" else 204, headers)
    named = [("Location", request.object_url), ("Bucket", request.bucket), ("Key", request.key), ("ETag", etag)]
    return Response(
        201, {**headers, "content-type": XML}, DECLARATION + write_xml("PostResponse", named, namespace=False)
    )
