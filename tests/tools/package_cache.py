"""A caching mirror of conda-forge, PyPI and npm on loopback, which also serves nodes in a network namespace.

    with package_cache() as cache, cluster(folder) as mesh:
        mesh.environment |= cache.environment

It downloads each file once, from the registries that this machine's py-rattler, pip and npm use. An index is downloaded
again after a week, or kept if its registry fails. Delete `FOLDER` to get a version that was published since.
"""

from __future__ import annotations

import hashlib
import html
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote, urldefrag, urljoin, urlsplit

import httpx

from tests.e2e.uplink import in_the_machines_network
from tests.tools.restic import PACKAGES

FOLDER = PACKAGES.parent / "downloads"
INDEX_AGE_S = 7 * 24 * 3600
FETCH_S = 300

BINARY = "application/octet-stream"
NPM_SHORT_INDEX = "application/vnd.npm.install-v1+json"
LINK = re.compile(r'href="([^"]*)"')


@cache
def configured_registry(kind: str) -> str:
    """Return the URL that this machine's own client uses for "conda", "pypi" or "npm"."""
    if kind == "conda":
        import rattler

        return str(rattler.Channel("conda-forge").base_url)
    if kind == "npm":
        return _output("npm", "config", "get", "registry").strip()
    usage = _output(sys.executable, "-m", "pip", "download", "--help")
    return os.environ.get("PIP_INDEX_URL") or re.findall(r"--index-url[^(]*\(default:?\s+([^\s)]+)", usage)[0]


def _output(*words: str) -> str:
    environment = os.environ | {"COLUMNS": "1000", "NO_COLOR": "1"}
    return subprocess.run(words, capture_output=True, text=True, check=True, timeout=FETCH_S, env=environment).stdout


class PackageCache(ThreadingHTTPServer):
    """Serves conda-forge under /-/conda/, PyPI under /-/pypi/, and npm at the root, where a lock file's paths are."""

    request_queue_size = 128

    def __init__(self, folder: Path, registry: Callable[[str], str]) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.downloads: list[str] = []
        """The URLs that were requested from a registry."""
        self.client = httpx.Client(follow_redirects=True, timeout=FETCH_S)
        self._folder, self._registry = folder, registry
        self._locks: defaultdict[Path, threading.Lock] = defaultdict(threading.Lock)

    @property
    def environment(self) -> dict[str, str]:
        """The variables that make a node, pip or npm download only from this cache."""
        return {
            "FREECLOUD_PACKAGE_MIRROR": f"{self.url}/-/conda",
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_INDEX_URL": f"{self.url}/-/pypi/",
            "PIP_EXTRA_INDEX_URL": "",
            "PIP_DEFAULT_TIMEOUT": str(FETCH_S),  # the response starts only when the whole file is here
            "NPM_CONFIG_REGISTRY": f"{self.url}/",
            "COREPACK_NPM_REGISTRY": self.url,
            "no_proxy": "127.0.0.1",
        }

    def find(self, path: str, accept: str) -> tuple[Path | bytes, str]:
        """Return the content and type for a request. Raise FileNotFoundError if the registry does not have it."""
        if path.startswith("/-/conda/"):
            if "/repodata_shards" in path:  # that form of the index may name other hosts
                raise FileNotFoundError(path)
            url = self._root("conda") + path.removeprefix("/-/conda/")
            return self._fetch(url, is_index="/repodata" in path), BINARY
        if path.startswith("/-/pypi/"):
            project, _, name = path.removeprefix("/-/pypi/").partition("/")
            return self._from_pypi(f"{self._root('pypi')}{project}/", name)
        root = self._root("npm")
        if path.endswith(".tgz"):
            return self._fetch(root + path[1:]), BINARY
        kind = NPM_SHORT_INDEX if NPM_SHORT_INDEX in accept else "application/json"
        index = self._fetch(root + path[1:], is_index=True, accept=kind).read_bytes()
        return index.replace(root.encode(), f"{self.url}/".encode()), kind

    def _root(self, kind: str) -> str:
        return self._registry(kind).rstrip("/") + "/"

    def _from_pypi(self, page_url: str, name: str) -> tuple[Path | bytes, str]:
        """Return a project's page with relative links, or one of the files that it lists."""
        page = self._fetch(page_url, is_index=True, accept="text/html").read_text()
        if not name:
            return LINK.sub(lambda link: f'href="{link[1].rpartition("/")[2]}"', page).encode(), "text/html"
        for link in LINK.findall(page):
            url = urldefrag(urljoin(page_url, html.unescape(link))).url
            for suffix in ("", ".metadata"):
                if unquote(url.rpartition("/")[2]) + suffix == unquote(name):
                    return self._fetch(url + suffix), BINARY
        raise FileNotFoundError(name)

    def _fetch(self, url: str, *, is_index: bool = False, accept: str = "*/*") -> Path:
        """Return the cached file of a URL, after downloading it if necessary."""
        digest = hashlib.sha256(f"{url} {accept}".encode()).hexdigest()[:16]
        label = re.sub(r"[^\w.-]", "_", url.rstrip("/").rpartition("/")[2])[-120:]
        file, absent = (self._folder / f"{digest}-{label}{suffix}" for suffix in ("", ".absent"))
        with self._locks[file]:
            known = next((each for each in (file, absent) if each.exists()), None)
            expires = is_index or known == absent
            if known is None or (expires and time.time() - known.stat().st_mtime > INDEX_AGE_S):
                try:
                    self._download(url, accept, file, absent)
                except httpx.HTTPError as error:
                    if known is None:
                        raise
                    print(f"the package cache keeps its old copy of {label}: {error}", file=sys.stderr)
        if not file.exists():
            raise FileNotFoundError(label)
        return file

    def _download(self, url: str, accept: str, file: Path, absent: Path) -> None:
        self.downloads.append(url)
        with self.client.stream("GET", url, headers={"Accept": accept}) as response:
            if response.status_code == HTTPStatus.NOT_FOUND:  # clients probe for optional formats
                absent.touch()
                file.unlink(missing_ok=True)
                return
            response.raise_for_status()
            with tempfile.TemporaryDirectory(dir=self._folder) as scratch:  # other processes share the folder
                with (part := Path(scratch, "part")).open("wb") as output:
                    output.writelines(response.iter_bytes())
                part.replace(file)


class _Handler(BaseHTTPRequestHandler):
    server: PackageCache
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    timeout = FETCH_S

    def handle(self) -> None:
        with suppress(ConnectionError):  # tests kill nodes during their downloads
            super().handle()

    def do_GET(self) -> None:
        try:
            content, kind = self.server.find(urlsplit(self.path).path, self.headers.get("Accept", ""))
        except FileNotFoundError:
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        except httpx.HTTPError as error:
            print(f"the package cache cannot download {self.path}: {error}", file=sys.stderr)
            self.send_error(HTTPStatus.BAD_GATEWAY)
            return
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(content) if isinstance(content, bytes) else content.stat().st_size))
        self.end_headers()
        if self.command == "HEAD":
            return
        if isinstance(content, bytes):
            self.wfile.write(content)
        else:
            with content.open("rb") as file:
                shutil.copyfileobj(file, self.wfile, 1 << 20)

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, *arguments: object) -> None:
        """Keep the tests' output clean."""


@contextmanager
def package_cache(
    folder: Path = FOLDER, registry: Callable[[str], str] = configured_registry
) -> Iterator[PackageCache]:
    """Serve the cache in the caller's network. Its threads download in the machine's network."""
    folder.mkdir(parents=True, exist_ok=True)
    with PackageCache(folder, registry) as server, server.client:
        with in_the_machines_network():  # a new thread keeps this network, and a socket keeps its own
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
