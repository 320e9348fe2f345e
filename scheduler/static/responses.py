"""Choose the response to a request for a static site: the file, its encoding, the status and the headers."""

from __future__ import annotations

from contextlib import ExitStack
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import quote

from mesh.secret_files import is_secret_path
from scheduler.static import media_types
from scheduler.static.file_cache import GZIP_FILE_BYTES_MAX, GZIP_FILE_BYTES_MIN, FileCache
from scheduler.static.protocol import Request, accepts_encoding, failed_precondition, requested_range
from scheduler.static.site import INDEX, NOT_FOUND_PAGE, REVALIDATE, File, Site, cache_control

PRECOMPRESSED = (("br", ".br"), ("gzip", ".gz"))


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes | bytearray | File
    span: range  # the bytes of `body` to send


def plain_response(status: int, headers: dict[str, str] | None = None) -> Response:
    """Return a response whose body is the name of its status."""
    body = f"{status} {HTTPStatus(status).phrase}\n".encode()
    defaults = {"Content-Type": media_types.PLAIN, "Cache-Control": REVALIDATE}
    return Response(status, {**defaults, **(headers or {})}, body, range(len(body)))


class Responder:
    """Builds the HTTP response to each request for a static site's files.

    Args:
        spa: Whether a request for a page that does not exist gets the root's index.html.
    """

    def __init__(self, site: Site, cache: FileCache, *, spa: bool) -> None:
        self._site = site
        self._cache = cache
        self.spa = spa

    async def respond(self, request: Request, resources: ExitStack, *, may_fall_back: bool = True) -> Response:
        """Return the response, which the caller sends before closing `resources`. `may_fall_back` enables `spa`."""
        if request.method not in ("GET", "HEAD"):
            return plain_response(405, {"Allow": "GET, HEAD"})
        path = "/".join(filter(None, request.path.split("/")))
        if request.path.endswith("/"):
            file = self._open(f"{path}/{INDEX}".lstrip("/"), resources)
        else:
            file = self._open(path, resources)
            if file is None and self._open(f"{path}/{INDEX}", resources):
                return plain_response(301, {"Location": _with_trailing_slash(request)})
            file = file or self._open(f"{path}.html", resources)
        if file is not None:
            return await self._serve(request, file, resources, vary=[])
        if self.spa and may_fall_back and not is_secret_path(path) and _is_page_request(request):
            file = self._open(INDEX, resources)
            if file is not None:
                return await self._serve(request, file, resources, vary=["Accept"])
        file = self._open(NOT_FOUND_PAGE, resources)
        if file is None:
            return plain_response(404)
        return Response(404, {"Content-Type": media_types.HTML, "Cache-Control": REVALIDATE}, file, range(file.size))

    def _open(self, path: str, resources: ExitStack) -> File | None:
        file = self._site.open(path)
        if file is not None:
            resources.callback(file.close)
        return file

    async def _serve(self, request: Request, file: File, resources: ExitStack, *, vary: list[str]) -> Response:
        media_type = media_types.content_type(file.path)
        headers = {"Cache-Control": cache_control(file.path), "Vary": ", ".join([*vary, "Accept-Encoding"])}
        # Ranges always refer to the uncompressed file, which is the same on every replica.
        may_encode = "range" not in request.headers
        coding, file = self._precompressed(request, file, resources) if may_encode else ("", file)
        digest = await self._cache.digest(file)
        compress = (
            may_encode
            and not coding
            and media_types.is_compressible(media_type)
            and GZIP_FILE_BYTES_MIN <= file.size <= GZIP_FILE_BYTES_MAX
            and accepts_encoding(request, "gzip")
        )
        # The tag of a gzip copy is weak, because zlib versions differ in their output.
        etag = headers["ETag"] = f'W/"{digest}"' if compress else f'"{digest}"'
        status = failed_precondition(request, etag)
        if status is not None:
            return Response(304, headers, b"", range(0)) if status == 304 else plain_response(status)
        headers.update({"Content-Type": media_type, "Accept-Ranges": "bytes"})
        compressed = await self._cache.gzip(file) if compress else None
        if compressed is not None:
            resources.callback(compressed.close)
            headers["Content-Encoding"] = "gzip"
            return Response(200, headers, compressed.content, range(len(compressed.content)))
        if coding:
            headers["Content-Encoding"] = coding
        span = requested_range(request, etag, file.size)
        if span is None:
            return Response(200, headers, file, range(file.size))
        if not span:
            return plain_response(416, {"Content-Range": f"bytes */{file.size}"})
        headers["Content-Range"] = f"bytes {span.start}-{span.stop - 1}/{file.size}"
        return Response(206, headers, file, span)

    def _precompressed(self, request: Request, file: File, resources: ExitStack) -> tuple[str, File]:
        """Return the coding and file of a compressed copy that the client accepts, or "" and the file itself."""
        for coding, suffix in PRECOMPRESSED:
            copy = self._open(file.path + suffix, resources) if accepts_encoding(request, coding) else None
            if copy is not None:
                return coding, copy
        return "", file


def _with_trailing_slash(request: Request) -> str:
    """Return a relative reference, which is also right when the site is reached under a path prefix."""
    path, mark, query = request.target.partition("?")
    reference = f"./{path.rpartition('/')[2]}/{mark}{query}"
    return quote(reference.encode("latin-1"), safe="%/?:@!$&'()*+,;=[]")


def _is_page_request(request: Request) -> bool:
    """Return whether a missing path is a route of a single-page app, as opposed to a missing asset."""
    if media_types.known_type(request.path) not in (None, media_types.HTML):
        return False
    accept = request.headers.get("accept", "*/*")
    if "text/html" in accept:
        return True
    is_subresource = request.headers.get("sec-fetch-dest", "empty") not in ("empty", "document")
    return accept == "*/*" and not is_subresource and not media_types.extension_of(request.path)
