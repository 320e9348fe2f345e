"""Requests that botocore signs are accepted, and are refused once any signed part is changed."""

from __future__ import annotations

import time
from functools import cache
from typing import Any
from urllib.parse import quote

import botocore.session
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from hypothesis import given
from hypothesis import strategies as st

from storage.s3.errors import S3Error
from storage.s3.request import AccessKey, RequestHead
from storage.s3.signature import CLOCK_SKEW_S, EXPIRES_MAX_S, UNSIGNED_PAYLOAD, authenticate
from tests.unit.storage.s3_signing import Signer, head_of

KEY = AccessKey("FCEXAMPLE", "se/cr+et", None, False)
FIND = {KEY.access_key_id: KEY}.get
ENDPOINT = "http://127.0.0.1:6790"
URL = f"{ENDPOINT}/files/a%20b?versionId=null"
BOTH_VERSIONS = pytest.mark.parametrize("version", ["s3", "s3v4"])


def signed(url: str = URL, headers: dict[str, str] | None = None, key: AccessKey = KEY) -> dict[str, str]:
    return Signer(key, UNSIGNED_PAYLOAD).headers("PUT", url, headers)


@cache
def client(version: str) -> Any:
    """Return a client that only presigns, and so sends nothing."""
    session = botocore.session.Session()
    session.set_config_variable("config_file", "/dev/null")
    session.set_config_variable("credentials_file", "/dev/null")
    session.set_credentials(KEY.access_key_id, KEY.secret)
    return session.create_client("s3", "us-east-1", endpoint_url=ENDPOINT, config=Config(signature_version=version))


def presigned(version: str, operation: str = "get_object", expires_s: int = 3600, **parameters: object) -> str:
    return client(version).generate_presigned_url(operation, {"Bucket": "files", **parameters}, expires_s)


def outcome(head: RequestHead, later_s: float = 0) -> str:
    try:
        found = authenticate(head, FIND, time.time() + later_s)
    except S3Error as error:
        assert KEY.secret not in error.message
        return error.code
    return "anonymous" if found is None else found.key.access_key_id


@given(st.text(min_size=1), st.dictionaries(st.text(min_size=1), st.text(), max_size=3))
def test_any_key_and_query_can_be_signed(key: str, query: dict[str, str]) -> None:
    pairs = "&".join(f"{quote(name, safe='')}={quote(value, safe='')}" for name, value in query.items())
    url = f"{ENDPOINT}/files/{quote(key)}?{pairs}"
    assert outcome(head_of("PUT", url, signed(url))) == KEY.access_key_id


@pytest.mark.parametrize("region", ["us-east-1", "auto", "garage", ""])
def test_any_region_is_accepted(region: str) -> None:
    headers = Signer(KEY, UNSIGNED_PAYLOAD, region).headers("GET", URL)
    assert outcome(head_of("GET", URL, headers)) == KEY.access_key_id


@pytest.mark.parametrize("headers", [{"x-amz-meta-a": " two  blanks "}, {"x-amz-meta-a": "voilà Å"}, {"Date": "now"}])
def test_header_values_are_normalized_as_the_client_does(headers: dict[str, str]) -> None:
    assert outcome(head_of("PUT", URL, signed(URL, headers))) == KEY.access_key_id


def test_other_escapes_for_the_same_url_are_accepted() -> None:
    headers = signed(f"{ENDPOINT}/files/a%28b%29~?prefix=c%20d%2F")
    assert outcome(head_of("PUT", f"{ENDPOINT}/files/a(b)%7e?prefix=c+d/", headers)) == KEY.access_key_id


def test_only_a_request_without_a_body_may_omit_the_payload_hash() -> None:
    url = f"{ENDPOINT}/files/a"  # this signer, unlike that of S3, would escape a path twice
    request = AWSRequest("PUT", url)
    SigV4Auth(Credentials(KEY.access_key_id, KEY.secret), "s3", "us-east-1").add_auth(request)
    assert outcome(head_of("PUT", url, dict(request.headers))) == KEY.access_key_id
    for added in ({"content-length": "3"}, {"transfer-encoding": "chunked"}):
        assert outcome(head_of("PUT", url, dict(request.headers) | added)) == "InvalidRequest"


def test_a_request_without_a_signature_is_anonymous() -> None:
    assert outcome(head_of("GET", f"{URL}&Expires=1&Signature=of-a-cdn")) == "anonymous"


def test_changing_any_signed_part_is_refused() -> None:
    headers = signed(URL, {"x-amz-meta-a": "1"})
    changed = [
        head_of("DELETE", URL, headers),
        head_of("PUT", URL.replace("files", "other"), headers),
        head_of("PUT", URL.replace("null", "1"), headers),
        head_of("PUT", f"{URL}&acl", headers),
        head_of("PUT", URL.replace("6790", "6791"), headers),
        head_of("PUT", URL, headers | {"x-amz-meta-a": "2"}),
        head_of("PUT", URL, headers | {"X-Amz-Content-SHA256": "0" * 64}),
        head_of("PUT", URL, headers | {"Authorization": headers["Authorization"][:-1] + "é"}),
        head_of("PUT", URL, signed(key=AccessKey(KEY.access_key_id, "another", None, False))),
    ]
    assert {outcome(head) for head in changed} == {"SignatureDoesNotMatch"}


def test_an_unknown_key_is_refused() -> None:
    assert outcome(head_of("PUT", URL, signed(key=AccessKey("OTHER", KEY.secret, None, False)))) == "InvalidAccessKeyId"


def test_an_unsigned_amz_header_is_refused() -> None:
    added = {"x-amz-copy-source": "files/secret"}
    assert outcome(head_of("PUT", URL, signed() | added)) == "AccessDenied"
    assert outcome(head_of("PUT", presigned("s3v4", "put_object", Key="a"), added)) == "AccessDenied"
    assert outcome(head_of("PUT", presigned("s3", "put_object", Key="a"), added)) == "SignatureDoesNotMatch"


@pytest.mark.parametrize("sign", [1, -1])
def test_clocks_may_differ_by_15_minutes(sign: int) -> None:
    head = head_of("PUT", URL, signed())
    assert outcome(head, sign * (CLOCK_SKEW_S - 100)) == KEY.access_key_id
    assert outcome(head, sign * (CLOCK_SKEW_S + 100)) == "RequestTimeTooSkewed"


@pytest.mark.parametrize(
    ("old", "new", "code"),
    [
        ("AWS4-HMAC-SHA256", "AWS", "InvalidRequest"),
        ("Signature=", "Other=", "AuthorizationHeaderMalformed"),
        ("/s3/", "/iam/", "AuthorizationHeaderMalformed"),
        ("FCEXAMPLE/2", "FCEXAMPLE/1", "AuthorizationHeaderMalformed"),
        ("host;", "", "AuthorizationHeaderMalformed"),
    ],
)
def test_a_malformed_authorization_header_is_refused(old: str, new: str, code: str) -> None:
    headers = signed()
    headers["Authorization"] = headers["Authorization"].replace(old, new)
    assert outcome(head_of("PUT", URL, headers)) == code


@BOTH_VERSIONS
@pytest.mark.parametrize(
    ("method", "operation", "parameters"),
    [
        ("GET", "get_object", {"Key": "a b+c/../ü?&%2F"}),
        ("GET", "get_object", {"Key": "a", "VersionId": "null", "ResponseContentDisposition": 'inline; a="ü +&"'}),
        ("PUT", "upload_part", {"Key": "a", "UploadId": "u", "PartNumber": 2}),
        ("POST", "create_multipart_upload", {"Key": "a"}),
        ("GET", "get_bucket_versioning", {}),
    ],
)
def test_a_presigned_url_works_for_its_own_request_until_it_expires(
    version: str, method: str, operation: str, parameters: dict[str, Any]
) -> None:
    url = presigned(version, operation, **parameters)
    assert outcome(head_of(method, url), 3500) == KEY.access_key_id
    assert outcome(head_of(method, url), 3700) == "AccessDenied"
    assert outcome(head_of("DELETE", url)) == "SignatureDoesNotMatch"
    for changed in (
        url.replace("/files", "/other"),
        url.replace("Expires=", "Expires=1"),
        f"{url}&%63ors",
        f"{url}&X-Amz-Copy-Source=files/secret",
    ):
        assert outcome(head_of(method, changed)) == "SignatureDoesNotMatch"


@pytest.mark.parametrize("operation", ["list_objects", "list_objects_v2", "list_object_versions"])
def test_only_v4_presigns_a_listing(operation: str) -> None:
    assert outcome(head_of("GET", presigned("s3", operation, Prefix="a b"))) == "AccessDenied"
    url = presigned("s3v4", operation, Prefix="a b")
    assert outcome(head_of("GET", url)) == KEY.access_key_id
    assert outcome(head_of("GET", url.replace("prefix=a", "prefix="))) == "SignatureDoesNotMatch"


def test_a_v2_url_must_expire_within_a_week() -> None:
    assert outcome(head_of("GET", presigned("s3", expires_s=EXPIRES_MAX_S, Key="a"))) == KEY.access_key_id
    assert outcome(head_of("GET", presigned("s3", expires_s=EXPIRES_MAX_S + 3600, Key="a"))) == "AccessDenied"


def test_a_v4_url_lasts_at_most_a_week_from_its_date() -> None:
    too_long = presigned("s3v4", expires_s=EXPIRES_MAX_S + 1, Key="a")
    assert outcome(head_of("GET", too_long)) == "AuthorizationQueryParametersError"
    assert outcome(head_of("GET", presigned("s3v4", Key="a")), -2 * CLOCK_SKEW_S) == "AccessDenied"


def test_amz_parameters_of_a_presigned_url_become_headers() -> None:
    url = presigned("s3", "put_object", Key="a", Metadata={"colour": "dark red"}, ContentType="text/plain")
    found = authenticate(head_of("PUT", url, {"Content-Type": "text/plain"}), FIND, time.time())
    assert found is not None and found.head.headers["x-amz-meta-colour"] == "dark red"
    assert outcome(head_of("PUT", url, {"Content-Type": "text/html"})) == "SignatureDoesNotMatch"


def test_a_parameter_cannot_smuggle_a_line_break_into_a_header() -> None:
    url = presigned("s3", "put_object", Key="a")
    assert outcome(head_of("PUT", f"{url}&x-amz-meta-a=b%0D%0Aset-cookie:c")) == "InvalidArgument"


@BOTH_VERSIONS
def test_two_signatures_are_refused(version: str) -> None:
    url = presigned(version, "put_object", Key="a")
    assert outcome(head_of("PUT", url, signed(url))) == "InvalidArgument"
