"""Reading and writing the XML documents of the S3 API."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers import expat

from storage.s3.errors import S3Error

NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"
DECLARATION = b'<?xml version="1.0" encoding="UTF-8"?>\n'

DEPTH_MAX = 16
ELEMENTS_MAX = 50_000
"""Enough for a list of 10,000 parts, each with a number, an ETag and a checksum."""

type Children = Iterable[tuple[str, str | int | bool | Children | None]]
"""Elements as (name, value) pairs. A name may repeat, and an element whose value is None is left out."""

_SPECIAL = re.compile("[&<>\x00-\x08\x0b-\x1f\ud800-\udfff\ufffe\uffff]")
_ESCAPES = {"&": "&amp;", "<": "&lt;", ">": "&gt;", "\r": "&#13;"}


def escape(text: str) -> str:
    """Escape an element's text. A character that XML 1.0 cannot carry becomes U+FFFD."""
    return _SPECIAL.sub(lambda found: _ESCAPES.get(found[0], "\ufffd"), text)


def write_xml(root: str, children: Children | str, *, namespace: bool = True) -> bytes:
    """Serialize a root element, without the XML declaration."""
    stream = [f'<{root} xmlns="{NAMESPACE}">' if namespace else f"<{root}>"]
    if isinstance(children, str):
        stream.append(escape(children))
    else:
        _write(children, stream)
    stream.append(f"</{root}>")
    return "".join(stream).encode()


def _write(children: Children, stream: list[str]) -> None:
    for name, value in children:
        if isinstance(value, str):
            stream.append(f"<{name}>{escape(value)}</{name}>")
        elif isinstance(value, int):
            stream.append(f"<{name}>{str(value).lower()}</{name}>")
        elif value is not None:
            stream.append(f"<{name}>")
            _write(value, stream)
            stream.append(f"</{name}>")


def timestamp(at_ms: int) -> str:
    """Format a time as S3 documents do, in whole seconds so that it equals the Last-Modified header."""
    return time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(at_ms // 1000))


def malformed(why: str) -> S3Error:
    """Return the error for a request body that is not the expected document."""
    return S3Error(400, "MalformedXML", f"The XML in the request is not valid: {why}.")


def read_xml(body: bytes, root: str) -> Element:
    """Parse a document whose root element has this name. Namespaces and attributes are dropped.

    Raises:
        S3Error: It is not well-formed, has a DTD or another root, or has too many or too deeply nested elements.
    """
    builder = TreeBuilder()
    depth = count = 0

    def start(name: str, _attributes: object) -> None:
        nonlocal depth, count
        depth, count = depth + 1, count + 1
        if depth > DEPTH_MAX or count > ELEMENTS_MAX:
            raise malformed(f"it may have {ELEMENTS_MAX} elements, nested {DEPTH_MAX} deep")
        builder.start(name.rpartition(":")[2], {})

    def end(name: str) -> None:
        nonlocal depth
        depth -= 1
        builder.end(name.rpartition(":")[2])

    def refuse_dtd(*_: object) -> None:
        raise malformed("document type declarations are not allowed")

    parser = expat.ParserCreate()
    parser.buffer_text = True
    parser.StartElementHandler, parser.EndElementHandler = start, end
    parser.CharacterDataHandler = builder.data
    parser.StartDoctypeDeclHandler = refuse_dtd
    try:
        parser.Parse(body.lstrip(), True)
    except (expat.ExpatError, ValueError, LookupError) as error:  # the last two: an unsupported encoding
        raise malformed(str(error)) from error
    document = builder.close()
    if document.tag != root:
        raise malformed(f"the root element must be {root}")
    return document
