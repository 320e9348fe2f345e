"""The XML body of an S3 request, and any text in a response."""

from __future__ import annotations

from contextlib import suppress

from mesh.errors import UsageError
from storage.objects.multipart import _check_list, multipart_etag
from storage.s3.buckets import _deletion_of
from storage.s3.errors import S3Error
from storage.s3.multipart import _listed_parts
from storage.s3.xml_text import DEPTH_MAX, read_xml, write_xml

EXAMPLES = (
    b'<?xml version="1.0"?><A xmlns="urn:x"><s:B>a&amp;&#13;</s:B><C><![CDATA[<]]></C></A>',
    b'<!DOCTYPE A [<!ENTITY e "x">]><A>&e;</A>',
    b'<?xml version="1.0" encoding="shift_jis"?><B/>',
    b"<B/>",
    b'<A><Part><PartNumber>1</PartNumber><ETag>"%s"</ETag><ChecksumCRC32>a</ChecksumCRC32></Part></A>' % (b"0f" * 16),
    b"<A><Object><Key>a</Key><VersionId>1</VersionId><ETag>b</ETag></Object><Object><Key>c</Key><Size/></Object></A>",
    b"<A>" * (DEPTH_MAX + 1),
)
WORDS = (b"<", b">", b"</A>", b"<A>", b"&", b"&#0;", b":", b"\r", b"\x00", b"\xef\xbf\xbf", b"\xff\xfe", b"]]>")


def parse(raw: bytes) -> None:
    """Check that a body is read or refused, and that a response with these bytes as text is well-formed."""
    with suppress(S3Error, UsageError):
        document = read_xml(raw, "A")
        assert all(_deletion_of(element).key for element in document.findall("Object"))
        parts, _ = _listed_parts(document)
        _check_list(parts)
        multipart_etag([etag for _, etag in parts])
    text = raw[:1024].decode(errors="surrogateescape")
    nested = write_xml("A", [("B", [("C", text), ("D", len(text)), ("E", None)])])
    for read in (read_xml(nested, "A").findtext("B/C"), read_xml(write_xml("A", text), "A").text):
        assert all(got in (sent, "\ufffd") for sent, got in zip(text, read or "", strict=True))
