"""Recognizes the debug pages of web frameworks in a response body, which may be compressed. No I/O.

Every pattern starts with a literal, which keeps the search fast, and has markup or line breaks, so that a page which
only mentions a framework or repeats the request's URL does not match.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Callable
from typing import NamedTuple

OVERLAP_BYTES = 1024
"""The end of one piece of a body is searched again with the next. No pattern matches more than this."""

DECODED_BYTES = 128 * 1024
DECODED_BYTES_MAX = 8 << 20
"""Of one piece of a compressed body. It is decompressed in steps of `DECODED_BYTES`."""

ZSTD_WINDOW_BYTES_MAX = 8 << 20
"""Source: RFC 9659."""


class Framework(NamedTuple):
    name: str
    cure: str  # how to turn its debug pages off
    marks: tuple[bytes, ...]
    status_min: int = 0


_DEBUG_FLAG = "remove `debug=True`"

FRAMEWORKS = {
    "ruby": Framework(
        "Rails or Sinatra",
        "set RAILS_ENV, APP_ENV and RACK_ENV to production",
        (
            rb"<title>Action Controller: Exception caught</title>",
            rb"Rails\.root: [^\n]{1,500}\n\s{1,9}(?:Application|Framework|Full) Trace\n",
            rb'"traces":\{"Application Trace":',
            rb"""/__(?:sinatra__/\d{3}\.png|better_errors/)""",
            rb'content="NONE,NOARCHIVE" />\s{1,20}<title>[\w:]{1,200} at /',
        ),
    ),
    "django": Framework(
        "Django",
        "set DEBUG to False, and list the app's hosts in ALLOWED_HOSTS",
        (
            rb'content="NONE,NOARCHIVE">\s{1,20}<title>\w{1,200}\s{1,20}(?:at /|</title>)',
            rb"<title>Page not found at /[^<]{0,900}</title>\s{1,9}<meta name=\"robots\"",
            rb"because you have <code>DEBUG\s{0,9}=\s{0,9}True</code>",
            rb"\nDjango Version: [^\n]{1,99}\nPython Executable: ",
            rb'<div id="djDebug"',
        ),
    ),
    "werkzeug": Framework(
        "Flask or Werkzeug",
        "remove `debug=True`, `--debug` and FLASK_DEBUG",
        (rb" // Werkzeug Debugger</title>", rb'<script src="\?__debugger__=yes&'),
    ),
    "starlette": Framework("FastAPI or Starlette", _DEBUG_FLAG, (rb"<title>Starlette Debugger</title>",)),
    "php": Framework(
        "Laravel or Symfony",
        "set APP_DEBUG=false, and in Symfony APP_ENV=prod",
        (
            rb'<div class="(?:exception-summary [\w-]{0,40}">\s{1,20}<div class="exception-metadata|Whoops container)"',
            rb'<div id="sfwdt',
            rb"<!-- Hide dumps asap -->",
            rb"window\.ignite\(window\.data\)",
            rb"new PhpDebugBar\.DebugBar\(",
            rb"data:image/svg\+xml,%3Csvg viewBox='0 -\.11376601 49\.74245785",  # the icon of Laravel's own page
            rb'"trace": ?\[\s{0,20}\{\s{0,20}"(?:file|function|namespace)":',
        ),
    ),
    "node": Framework(
        "Express or another Node.js server",
        "set NODE_ENV=production, and start the app's production server",
        (
            rb"<br> &nbsp; &nbsp;at ",
            rb'<ul id="stacktrace"><li>',
            rb'"buildId":"development"',
            rb"""ErrorOverlay \} (?:from |= await import\()["'][^"']{0,99}/@vite/client""",
        ),
    ),
    "python": Framework(
        "a Python framework",
        _DEBUG_FLAG,
        (
            rb"<title>Litestar exception page</title>",
            rb"\.traceback>div, \.locals>div \{",  # Quart
            rb'<pre id="traceback">Traceback ',  # CherryPy
            rb"<h2>Traceback <span>\(innermost first\)</span></h2>",  # web.py
            rb"<div class=\"?tracerite",  # Sanic
            rb"\nTraceback of [\w.-]{1,200} \(most recent call last\):\n",  # Sanic
            rb'/tornado/web\.py", line \d{1,9}, in _execute\n',
            rb'"frames": ?\[\{"file":',  # Sanic
        ),
    ),
    "dotnet": Framework(
        "ASP.NET Core",
        "set ASPNETCORE_ENVIRONMENT=Production",
        (rb"<h1>An unhandled exception occurred while processing the request\.</h1>",),
    ),
    "phoenix": Framework(
        "Phoenix",
        "set MIX_ENV=prod",
        (rb'<header class="exception-info">\s{1,20}<h5 class="struct">', rb"\n\n## Connection details\n\n### Params\n"),
    ),
    "mojolicious": Framework("Mojolicious", "set MOJO_MODE=production", (rb" \(development mode\)</title>",)),
    # A client error may quote a stack trace on purpose, such as that of a program which the visitor submitted.
    "trace": Framework(
        "a stack trace",
        "turn the framework's debug mode off, such as `debug=True` in FastAPI",
        (
            rb"\(most recent call last\):(?:\s|\\n|\||&nbsp;|<br ?/?>){1,40}File ",  # Python
            rb"    at [^\n]{0,300}\.[cm]?[jt]sx?:\d{1,9}:\d",  # Node.js
            rb"\.rb:\d{1,9}:in (?:[`']|&#)",
            rb"\.(?:java|kt|scala):\d{1,9}\)(?:\s|\\[rnt]){1,9}at ",
            rb"\.cs:line \d",
            rb"Stack trace:(?:\s|\\n|<br ?/?>){1,9}#0 ",  # PHP
            rb"goroutine \d{1,12} \[running\]:",
        ),
        status_min=500,
    ),
}
"""By the key under which nodes tell each other of a page. The first match counts."""

_PATTERNS = tuple((key, each.status_min, re.compile(mark)) for key, each in FRAMEWORKS.items() for mark in each.marks)


class Unreadable(Exception):
    """The body cannot be decompressed, so it cannot be searched."""


class BodySearch:
    """Searches one response body, piece by piece.

    Args:
        encodings: The tokens of its Content-Encoding.

    Raises:
        Unreadable: The encoding is unknown.
    """

    def __init__(self, status: int, encodings: list[bytes]) -> None:
        self._status = status
        self._tail = b""
        self._found = ""
        self._decoded_bytes = 0
        self._decode = _decoder([each for each in encodings if each not in _NOT_COMPRESSED], self)

    def feed(self, data: bytes) -> str:
        """Search the next piece. Return the framework's key once a mark has been seen, and otherwise "".

        Raises:
            Unreadable: The compressed data is invalid, or expands too much.
        """
        self._decoded_bytes = 0
        self._decode(data)
        return self._found

    def write(self, text: bytes) -> int:
        """Take decompressed bytes from the decoder."""
        self._decoded_bytes += len(text)
        if self._decoded_bytes > DECODED_BYTES_MAX:
            raise Unreadable(f"a part of it expands to more than {DECODED_BYTES_MAX >> 20} MiB")
        if not self._found:
            window = self._tail + text
            self._tail = window[-OVERLAP_BYTES:]
            matches = (key for key, status_min, mark in _PATTERNS if self._status >= status_min and mark.search(window))
            self._found = next(matches, "")
        return len(text)


_NOT_COMPRESSED = (b"identity", b"none", b"utf-8", b"utf8")
"""Some apps put their character set in Content-Encoding, which browsers ignore."""

Decoder = Callable[[bytes], object]


def _decoder(encodings: list[bytes], search: BodySearch) -> Decoder:
    match encodings:
        case []:
            return search.write
        case [b"gzip" | b"x-gzip" | b"deflate"]:
            return _zlib_decoder(search)
        case [b"br"]:
            return _brotli_decoder(search)
        case [b"zstd"]:
            return _zstd_decoder(search)
    raise Unreadable("its Content-Encoding is not gzip, deflate, br or zstd")


def _zlib_decoder(search: BodySearch) -> Decoder:
    stream: zlib._Decompress | None = None

    def decode(data: bytes) -> None:
        nonlocal stream
        while data:
            if stream is None or stream.eof:  # gzip may have several members
                has_header = data[0] == 0x1F or data[0] & 0x0F == zlib.DEFLATED  # some servers send raw deflate
                stream = zlib.decompressobj(32 + zlib.MAX_WBITS if has_header else -zlib.MAX_WBITS)
            try:
                while search.write(stream.decompress(data, DECODED_BYTES)) == DECODED_BYTES and not stream.eof:
                    data = stream.unconsumed_tail
            except zlib.error as error:
                raise Unreadable(str(error)) from error
            data = stream.unused_data

    return decode


def _brotli_decoder(search: BodySearch) -> Decoder:
    import brotli

    stream = brotli.Decompressor()

    def decode(data: bytes) -> None:
        try:
            while search.write(stream.process(data, output_buffer_limit=DECODED_BYTES)) and not stream.is_finished():
                data = b""
        except brotli.error as error:
            raise Unreadable(str(error)) from error

    return decode


def _zstd_decoder(search: BodySearch) -> Decoder:
    import zstandard

    decompressor = zstandard.ZstdDecompressor(max_window_size=ZSTD_WINDOW_BYTES_MAX)
    stream = decompressor.stream_writer(search, write_size=DECODED_BYTES)

    def decode(data: bytes) -> None:
        try:
            stream.write(data)
        except zstandard.ZstdError as error:
            raise Unreadable(str(error)) from error

    return decode
