"""Serves the dashboard's build from daemon/static/. The files are public, so no token is needed."""

from __future__ import annotations

import hashlib
import re
import zlib
from functools import partial
from pathlib import Path

import trio
from starlette.requests import Request

from daemon.web.answers import Content, Give
from mesh.dataclass import dataclass
from mesh.errors import FailedError, MissingError

STATIC = Path(__file__).parent.parent / "static"
ASSET = re.compile(r"/assets/[A-Za-z0-9_-][A-Za-z0-9._-]{0,127}")
PIECE_BYTES = 64 * 1024
GZIP = 31  # zlib's `wbits` for the gzip format

MEDIA_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".txt": "text/plain; charset=utf-8",
    ".svg": "image/svg+xml",
    ".png": "image/png",
    ".woff2": "font/woff2",
}

_SAME_ORIGIN_POLICY = (
    "default-src 'none'; script-src 'self'; worker-src 'self'; style-src 'self' 'unsafe-inline'; "
    "img-src 'self' data:; font-src 'self'; "
    # The page fails over to nodes that may join after it has loaded, so their addresses cannot be listed.
    "connect-src http: https: ws: wss:; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
VAULT_WORKER = "/assets/vault-worker.js"
_ASSETS_ONLY_POLICY = f"script-src *:*/assets/; worker-src *:*{VAULT_WORKER}; style-src *:*/assets/ 'unsafe-inline'"

_VAULT_WORKER_POLICY = "default-src 'none'; script-src 'wasm-unsafe-eval'"
"""A worker gets the policy of its own file. So only this one can compile WebAssembly, and it has no network."""

SECURITY_HEADERS = {
    # A browser enforces both policies, which leaves ORIGIN/assets/ and excludes share links to uploaded scripts.
    # One policy cannot say that for every origin, because its grammar has no IPv6 addresses.
    "Content-Security-Policy": f"{_SAME_ORIGIN_POLICY}, {_ASSETS_ONLY_POLICY}",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


@dataclass(frozen=True, slots=True)
class _File:
    version: tuple[int, int, int]  # inode, modification time and size on disk
    digest: str
    size_bytes: int
    compressed: bytes


class Page:
    """The dashboard's files. Each is compressed once and read again when it changes on disk."""

    def __init__(self, folder: Path = STATIC) -> None:
        self._folder = folder
        self._files: dict[Path, _File] = {}
        self._loading = trio.Lock()

    async def respond(self, request: Request) -> Content:
        """Answer a GET or HEAD request for `/` or a path under `/assets/`."""
        path = self._path_of(request.scope["path"])
        file = await self._file(path)
        use_gzip = _accepts_gzip(request.headers.get("accept-encoding", ""))
        etag = f'"{file.digest}-gzip"' if use_gzip else f'"{file.digest}"'
        # File names stay the same across versions, so browsers must revalidate on every load.
        headers = {**SECURITY_HEADERS, "ETag": etag, "Cache-Control": "no-cache", "Vary": "Accept-Encoding"}
        if request.scope["path"] == VAULT_WORKER:
            headers["Content-Security-Policy"] = _VAULT_WORKER_POLICY
        media_type = MEDIA_TYPES.get(path.suffix, "application/octet-stream")
        cached = [tag.strip().removeprefix("W/") for tag in request.headers.get("if-none-match", "").split(",")]
        if etag in cached:
            return Content(304, headers, media_type)
        if use_gzip:
            headers |= {"Content-Encoding": "gzip", "Content-Length": str(len(file.compressed))}
            return Content(200, headers, media_type, partial(_send_compressed, file))
        return Content(200, {**headers, "Content-Length": str(file.size_bytes)}, media_type, partial(_send_plain, file))

    def _path_of(self, url_path: str) -> Path:
        index = self._folder / "index.html"
        if not index.is_file():
            raise MissingError(
                "this installation does not include the dashboard",
                why="daemon/static/index.html is missing",
                hint="reinstall freecloud, or run `make page` in a source checkout",
            )
        if url_path == "/":
            return index
        if not ASSET.fullmatch(url_path) or not (self._folder / url_path[1:]).is_file():
            raise MissingError("the dashboard has no such file")
        return self._folder / url_path[1:]

    async def _file(self, path: Path) -> _File:
        try:
            async with self._loading:
                version = _version(path)
                if path not in self._files or self._files[path].version != version:
                    self._files[path] = await trio.to_thread.run_sync(_load, path, version)
                return self._files[path]
        except OSError as error:
            raise FailedError(f"cannot read the dashboard's file {path.name}", why=error.strerror or "") from error


def _version(path: Path) -> tuple[int, int, int]:
    status = path.stat()
    return status.st_ino, status.st_mtime_ns, status.st_size


def _load(path: Path, version: tuple[int, int, int]) -> _File:
    content = path.read_bytes()
    digest = hashlib.blake2b(content, digest_size=12).hexdigest()
    return _File(version, digest, len(content), zlib.compress(content, wbits=GZIP))


def _accepts_gzip(header: str) -> bool:
    codings = header.lower().replace(" ", "").split(",")
    return any(re.fullmatch(r"gzip(;q=(1|0\.\d*[1-9])[0-9.]*)?", coding) for coding in codings)


async def _send_compressed(file: _File, give: Give) -> None:
    for start in range(0, len(file.compressed), PIECE_BYTES):
        await give(file.compressed[start : start + PIECE_BYTES])


async def _send_plain(file: _File, give: Give) -> None:
    """Decompress piece by piece, so that a slow reader holds little memory."""
    decompressor, size = zlib.decompressobj(GZIP), PIECE_BYTES // 4
    for start in range(0, len(file.compressed), size):
        if piece := decompressor.decompress(file.compressed[start : start + size]):
            await give(piece)
