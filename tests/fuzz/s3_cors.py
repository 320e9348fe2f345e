"""A bucket's CORS configuration."""

from __future__ import annotations

from daemon.files.cdn.settings import Settings, decode, encode
from storage.s3.cors import parse_rules
from storage.s3.cors_rules import cors_headers
from storage.s3.errors import S3Error
from storage.s3.xml_text import read_xml

_RULE = b"<CORSRule><AllowedOrigin>%b</AllowedOrigin><AllowedMethod>GET</AllowedMethod>%b</CORSRule>"
_MORE = b"<ID>a</ID><AllowedHeader>x-*</AllowedHeader><ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>9</MaxAgeSeconds>"
DOCUMENTS = tuple(
    b"<CORSConfiguration>" + _RULE % each + b"</CORSConfiguration>"
    for each in ((b"*", b""), (b"https://*.a.test", _MORE), (b"https://b.a.test", _MORE))
)
NOT_PARSERS = "add_headers preflight _elements_of _settings_of get_bucket_cors put_bucket_cors delete_bucket_cors"
WORDS = (b"*", b"/", b"&#10;", b"-", b"<ID/>", b"<a/>", b"<CORSRule/>", b"PUT", b"\xc3\xa9")


def configuration(raw: bytes) -> None:
    """Check that accepted rules can be stored, and give only valid header values."""
    try:
        rules = parse_rules(read_xml(raw, "CORSConfiguration"))
    except S3Error:
        return
    settings = Settings("bucket", "id", cors=rules)
    assert decode(encode(settings)) == settings
    headers = cors_headers(rules, "https://b.a.test", "GET", ["x-a"])
    assert all(value.isascii() and value.isprintable() for value in headers.values())
