"""A remote's settings as a user types them, and the responses of its service. No request is sent."""

from __future__ import annotations

import json
from contextlib import suppress
from functools import cache
from itertools import islice

from mesh.errors import UsageError
from storage.backends.base import BackendError, open_backend
from storage.backends.s3 import S3Backend
from storage.backends.settings import check_credential, check_settings
from storage.backends.transport import Reply
from tests.e2e.firebase import service_account
from tests.unit.backends.test_settings import ACCOUNT, ANON_KEY, PROJECT

SETTINGS = tuple(
    text.encode()
    for text in (
        "s3\nbucket=b\nendpoint=http://[::1]:3900/s3\nregion=eu\nallow_http=true\n\naccess_key_id=a\nsecret_access_key=b",
        "s3\nbucket=b\nendpoint=s3.eu.wasabisys.com\n\naccess_key_id=a,\nsecret_access_key=b",
        f"supabase\nbucket=b\nendpoint={PROJECT}\n\nkey={ANON_KEY}",
        "supabase\nbucket=b\nendpoint=http://localhost\n\nkey=sb_secret_1",
        f"firebase\nbucket=gs://b\ntoken_url=https://t.invalid\n\nservice_account={json.dumps(ACCOUNT)}",
        *(f"firebase\n\nservice_account={json.dumps(ACCOUNT | {name: '1'})}" for name in ACCOUNT),
        *(f"firebase\n\nservice_account={text}" for text in ("{", '{"type": "service_account"}')),
        *(f"s3\nbucket=b\nendpoint={url}" for url in ("http://h", "ftp://h", "u@h", "h/%", "h:x")),
        *(f"supabase\nbucket=b\n{line}" for line in ("endpoint=", "region=a", "allow_http=1", "bucket=/")),
        "s3\nbucket=b\nregion=/",
        "other",
    )
)
SETTINGS_WORDS = (b"\n", b"=", b"https://", b"[", b"]", b":", b"@", b"'", b"/", b"..", b":99999", b"\xef\xbb\xbf")

RESPONSES = (
    b"200 <ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>n</NextContinuationToken>"
    b"<EncodingType>url</EncodingType><Contents><Key>a%2Fb</Key><Size>1</Size></Contents></ListBucketResult>",
    b"200 <ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
    b"200 <ListBucketResult/>",
    *(
        b"200 <ListVersionsResult><IsTruncated>%s</IsTruncated><DeleteMarker><Key>%s</Key><IsLatest>true</IsLatest>"
        b"</DeleteMarker><Version><Key>a</Key><VersionId>1</VersionId></Version></ListVersionsResult>" % each
        for each in ((b"true", b"a"), (b"false", b"a"), (b"false", b"b"))
    ),
    b"404 <Error><Code>NoSuchKey</Code></Error>",
    b"400 <Error><Code>AuthorizationHeaderMalformed</Code><Region>garage</Region></Error>",
    b"403 <Error><Code>RequestTimeTooSkewed</Code><Message>m</Message></Error>",
    b'200 {"hasNext": true, "nextCursor": "n", "objects": [{"name": "a", "metadata": {"size": 1}}]}',
    b'200 {"hasNext": true, "nextCursor": "", "objects": []}',
    b'400 {"statusCode": "404", "error": "not_found", "message": "m"}',
    b'402 {"message": "exceed_storage_size_quota"}',
    b"540 paused",
    b"301 ",
    b'200 {"kind": "storage#objects", "items": [{"name": "a", "size": "1"}], "nextPageToken": "n", "size": "1"}',
    b'403 {"error": {"message": "billing account", "errors": [{"reason": "accountDisabled"}]}}',
)
RESPONSE_WORDS = (b"null", b"[]", b"{}", b"1e999", b"-1", b'"\\ud800"', b"<!DOCTYPE a>", b"&#0;", b"true")
HEADERS = {"date": "Thu, 01 Jan 2026 00:00:00 GMT", "x-amz-bucket-region": "eu", "retry-after": "1"}


def settings(raw: bytes) -> None:
    kind, _, rest = raw.decode(errors="replace").partition("\n")
    for check, text in zip((check_settings, check_credential), ("\n" + rest).partition("\n\n")[::2], strict=True):
        with suppress(UsageError):
            checked = check(kind, dict(line.partition("=")[::2] for line in text.split("\n")))
            assert check(kind, checked) == checked


def response(raw: bytes) -> None:
    headers = HEADERS | ({"x-amz-delete-marker": "true"} if b"Versions" in raw else {})
    reply = Reply(int(raw[:3]) if raw[:3].isdigit() else 200, headers, raw[4:])
    for backend in _backends():
        (backend.http if isinstance(backend, S3Backend) else backend._http).send = lambda *_: reply
        if isinstance(backend, S3Backend):
            backend._is_versioned = False
        for call in (backend.get, backend.delete):
            with suppress(BackendError):
                call("a")
        with suppress(BackendError):
            backend.put("a", b"1")
        try:
            list(islice(backend.hidden(""), 100))
            list(islice(backend.list(""), 100))
        except BackendError as error:
            assert str(error).isprintable()


@cache
def _backends() -> list:
    place = {"bucket": "b", "endpoint": "http://127.0.0.1"}
    firebase = open_backend("firebase", place, {"service_account": service_account("http://127.0.0.1")})
    firebase._account.token = lambda what, rejected: "token"
    s3 = open_backend("s3", place, {"access_key_id": "a", "secret_access_key": "b"})
    return [s3, open_backend("supabase", place, {"key": "k"}), firebase]
