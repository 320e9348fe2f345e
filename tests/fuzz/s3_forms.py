"""The body of an S3 POST form, and its policy."""

from __future__ import annotations

import base64
from contextlib import suppress

from storage.s3.errors import S3Error
from storage.s3.form_data import FormParser
from storage.s3.form_policy import parse_policy

_TYPE = b"multipart/form-data; boundary=b\n"
_PART = b'--b\r\nContent-Disposition: form-data; name="%b"%b\r\n\r\n%b\r\n'
_KEY, _META = _PART % (b"key", b"", b"k"), _PART % (b"x-amz-meta-a", b"", b"1")
_FILE = _PART % (b"file", b'; filename="a\\b.txt"\r\nContent-Transfer-Encoding: binary', b"\r\n--bb" * 20)
FORMS = tuple(
    _TYPE + parts + b"--b--"
    for parts in (_KEY + _META * 2 + _FILE + _KEY, _KEY, _KEY * 2, _FILE * 2, _PART % (b"a", b"", b"1" * 21_000))
)
FORM_WORDS = (b"\r\n", b"\r\n--b", b"--", b'"', b'\\"', b";", b"=", b" ", b"\xff", b"x-ignore-", b"n" * 1100, _KEY)

_POLICY = b'{"expiration": "%b-01-01T00:00:00.000Z", "conditions": [%b]}'
_CONDITIONS = b'{"key": "k"}, ["starts-with", "$content-type", "a"], ["starts-with", "$b", ""],'
POLICIES = (
    *(
        _POLICY % (b"2030", _CONDITIONS + b'["content-length-range", %b]' % each)
        for each in (b"0, 9", b'"6", 9', b"0, 1")
    ),
    _POLICY % (b"2030", b'["eq", "$key", "\\$\\v"],'),
    _POLICY % (b"2030", b""),
    _POLICY % (b"2020", b""),
)
POLICY_WORDS = (b"[", b"]", b"{}", b",", b'"', b"\\", b"-", b"1e999", b"null", b"true", b"\\ud800", b"[" * 2000)


def form(raw: bytes) -> None:
    """Check that a form has the same fields and file, or is refused alike, however it is split."""
    content_type, _, body = raw.partition(b"\n")
    step = max(3, len(body) // 20)
    blocks = [body[at : at + step] for at in range(0, len(body), step)]
    assert _parsed(content_type, [body]) == _parsed(content_type, blocks)


def _parsed(content_type: bytes, blocks: list[bytes]) -> object:
    with suppress(S3Error):
        parser = FormParser(content_type.decode("latin-1"))
        return b"".join(map(parser.feed, blocks)) + parser.finish(), parser.fields, parser.filename
    return None


def policy(raw: bytes) -> None:
    with suppress(S3Error):
        parsed = parse_policy(base64.b64encode(raw).decode())
        parsed.check_fields({"key": "k", "content-type": "a/b"}, 1_700_000_000)
        parsed.check_size(5, is_whole=True)
