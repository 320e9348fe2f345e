"""Recognizes the debug pages of web frameworks in a response body, which may be compressed. No I/O.

Every pattern starts with a literal, which keeps the search fast, and has markup or line breaks, so that a page which
only mentions a framework or repeats the request's URL does not match. A pattern for JSON needs a name that only the
framework uses, or a source file, because an API's own errors may have a `trace` too.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Callable
from typing import NamedTuple

OVERLAP_BYTES = 4096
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
    page_marks: tuple[tuple[bytes, bytes], ...] = ()
    """The marks that count in a response of any status, each after a literal that all of its matches contain.

    Every page for an outside visitor is searched for these literals, so they must be few.
    """


_DEBUG_FLAG = "remove `debug=True`"
_LAST_PHP_ERROR = rb"</b>:  [^<]{1,3000}<b>[^<]{1,300}</b> on line <b>\d{1,9}</b><br />\n\Z"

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
        ),
        page_marks=((b"ebug", rb'<div id="djDebug(?:Root)?"'),),
    ),
    "werkzeug": Framework(
        "Flask or Werkzeug",
        "remove `debug=True`, `--debug` and FLASK_DEBUG",
        (rb" // Werkzeug Debugger</title>", rb'<script src="\?__debugger__=yes&'),
        page_marks=((b"ebug", rb'<div id="flDebug"'),),
    ),
    "starlette": Framework("FastAPI or Starlette", _DEBUG_FLAG, (rb"<title>Starlette Debugger</title>",)),
    "php": Framework(
        "Laravel or Symfony",
        "set APP_DEBUG=false, and in Symfony APP_ENV=prod",
        (
            rb'<div class="(?:exception-summary [\w-]{0,40}">\s{1,20}<div class="exception-metadata|Whoops container)"',
            rb"<!-- Hide dumps asap -->",
            rb"window\.ignite\(window\.data\)",
            rb"data:image/svg\+xml,%3Csvg viewBox='0 -\.11376601 49\.74245785",  # the icon of Laravel's own page
            rb'"trace": ?\[\s{0,20}\{[^\]]{0,900}"file": ?"[^"]{0,300}\.php"',
        ),
        page_marks=(
            (b'<div id="sfwdt', rb'<div id="sfwdt'),
            (b"ebug", rb"<script[^<>]{0,200}>\n[^<]{0,900}new PhpDebugBar\.DebugBar\("),
        ),
    ),
    "plain-php": Framework(
        "PHP",
        "set display_errors=Off in php.ini, and remove calls of phpinfo()",
        (),
        # A forum may let a quotation keep its <b> and <br>. It then ends each line with a tag, and its page goes on.
        page_marks=(
            (b"Fatal error", rb"<b>Fatal error</b>:(?:[^<]|</?b>(?!Fatal)){0,3000}Stack trace:\s{1,9}#0 "),
            (b"Fatal error", rb"<b>Fatal error</b>:  Uncaught [^<]{3000}"),
            (b"Fatal error", rb"<b>Fatal error" + _LAST_PHP_ERROR),
            (b"<b>Parse error", rb"<b>Parse error" + _LAST_PHP_ERROR),
            (b"Fatal error", rb"\nFatal error: Uncaught (?s:.){0,3000}\n  thrown in [^\n]{1,300} on line \d{1,9}\n\Z"),
            (b"ebug", rb"\n<font size='1'><table class='xdebug-error "),
            (b"phpinfo()</title>", rb'phpinfo\(\)</title><meta name="ROBOTS" content="NOINDEX,NOFOLLOW,NOARCHIVE"'),
        ),
    ),
    "node": Framework(
        "Express or another Node.js server",
        "set NODE_ENV=production, and start the app's production server",
        (
            rb"<br> &nbsp; &nbsp;at ",
            rb'<ul id="stacktrace"><li>',
            rb'"buildId":"development","(?:assetPrefix|runtimeConfig|nextExport|autoExport|isFallback)"',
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
            rb'"frames": ?\[\{(?:[^\]]{0,900}\{)?"file": ?"[^"]{0,300}\.py", ?"line":',  # Sanic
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
    "mojolicious": Framework(
        "Mojolicious",
        "set MOJO_MODE=production",
        (rb"<title>(?i:Server Error|Page Not Found) \(development mode\)</title>",),
    ),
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
_PAGE_PATTERNS = tuple(
    (key, literal, re.compile(mark)) for key, each in FRAMEWORKS.items() for literal, mark in each.page_marks
)
_LITERALS = frozenset(literal for _, literal, _ in _PAGE_PATTERNS)


def _find_page_mark(text: bytes) -> str:
    """Return the key of the framework whose page mark is in the text, or ""."""
    present = [literal for literal in _LITERALS if text.rfind(literal) >= 0]  # rfind is faster than `in` here
    if not present:
        return ""
    return next((key for key, literal, mark in _PAGE_PATTERNS if literal in present and mark.search(text)), "")


class Unreadable(Exception):
    """The body cannot be decompressed, so it cannot be searched."""


class BodySearch:
    """Searches one response body, piece by piece.

    Args:
        encodings: The tokens of its Content-Encoding.
        is_ordinary: Look only for the marks that count in any page.

    Raises:
        Unreadable: The encoding is unknown.
    """

    def __init__(self, status: int, encodings: list[bytes], *, is_ordinary: bool = False) -> None:
        self._status = status
        self._is_ordinary = is_ordinary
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
            self._found = _find_page_mark(window) or self._find_error_mark(window)
        return len(text)

    def _find_error_mark(self, text: bytes) -> str:
        if self._is_ordinary:
            return ""
        return next(
            (key for key, status_min, mark in _PATTERNS if self._status >= status_min and mark.search(text)), ""
        )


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
