"""A small package index and npm registry on loopback, for the real pip and npm. It has one package, `greeting`."""

from __future__ import annotations

import base64
import gzip
import io
import json
import tarfile
import threading
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PASSWORD = "index-password"
VERSIONS = ("1.0", "2.0")

BUNDLER_DOUBLE = """
import json, os, pathlib, re, sys, urllib.request
lock = pathlib.Path("Gemfile.lock")
if sys.argv[1] == "update" or not lock.exists():
    latest = json.load(urllib.request.urlopen(os.environ["NPM_CONFIG_REGISTRY"] + "greeting"))["dist-tags"]["latest"]
    lock.write_text(f"GEM\\n  specs:\\n    greeting ({latest})\\n")
print(re.search(r"greeting .([0-9.]+)", lock.read_text())[1])
"""
"""A double of `bundle install` and `bundle update`. It prints the version of `greeting` that it has locked."""


def wheel(version: str) -> bytes:
    """Make a wheel whose `greeting` script serves "greeting VERSION" and the environment on $PORT."""
    module = f"""
import http.server, json, os
VERSION = {version!r}
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({{"greeting": VERSION, "env": dict(os.environ)}}).encode())
def main():
    http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
    content, info = io.BytesIO(), f"greeting-{version}.dist-info"
    with zipfile.ZipFile(content, "w") as archive:
        archive.writestr("greeting.py", module)
        archive.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: greeting\nVersion: {version}\n")
        archive.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr(f"{info}/entry_points.txt", "[console_scripts]\ngreeting = greeting:main\n")
        archive.writestr(f"{info}/RECORD", "")
    return content.getvalue()


NPM_PACKAGE = {"name": "greeting", "version": "1.0.0", "bin": {"greet": "greet.js"}}


def npm_tarball(version: str = "1.0.0") -> bytes:
    """Make an npm package with a module, and a `greet` program that writes built.txt."""
    files = {
        "package.json": json.dumps(NPM_PACKAGE | {"version": version}),
        "index.js": "module.exports = 'hello from npm';",
        "greet.js": "#!/usr/bin/env node\nrequire('fs').writeFileSync('built.txt', 'built by greet');",
    }
    return _tarball(files)


def _tarball(files: dict[str, str]) -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name, text in files.items():
            entry = tarfile.TarInfo(f"package/{name}")
            entry.size = len(text)
            archive.addfile(entry, io.BytesIO(text.encode()))
    return gzip.compress(content.getvalue(), mtime=0)  # a lock file has its hash


class PackageIndex(ThreadingHTTPServer):
    """Serves pip under /simple/, with a password, and npm under /npm/."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.requested: list[str] = []
        self.pip_url = f"http://owner:{PASSWORD}@127.0.0.1:{self.server_port}/simple/"
        self.npm_url = f"http://127.0.0.1:{self.server_port}/npm/"
        wheels = {f"greeting-{version}-py3-none-any.whl": wheel(version) for version in VERSIONS}
        release = {**NPM_PACKAGE, "dist": {"tarball": f"{self.npm_url}greeting.tgz"}}
        packument = {"name": "greeting", "dist-tags": {"latest": "1.0.0"}, "versions": {"1.0.0": release}}
        self.files = {
            "/simple/greeting/": "".join(f'<a href="{name}">{name}</a>' for name in wheels).encode(),
            **{f"/simple/greeting/{name}": content for name, content in wheels.items()},
            "/npm/greeting": json.dumps(packument).encode(),
            "/npm/greeting.tgz": npm_tarball(),
        }

    def offer(self, *versions: str) -> None:
        """Serve only these versions, such as "1.1.0", to pip and to npm. The last one is the latest."""
        wheels = {f"greeting-{version}-py3-none-any.whl": wheel(version) for version in versions}
        releases = {
            version: {**NPM_PACKAGE, "version": version, "dist": {"tarball": f"{self.npm_url}greeting-{version}.tgz"}}
            for version in versions
        }
        packument = {"name": "greeting", "dist-tags": {"latest": versions[-1]}, "versions": releases}
        self.files = {
            "/simple/greeting/": "".join(f'<a href="{name}">{name}</a>' for name in wheels).encode(),
            **{f"/simple/greeting/{name}": content for name, content in wheels.items()},
            "/npm/greeting": json.dumps(packument).encode(),
            **{f"/npm/greeting-{version}.tgz": npm_tarball(version) for version in versions},
        }

    def offer_double(self, program: str, *versions: str) -> None:
        """After `offer`, also serve a double of a package manager to npm. It only prints its version."""
        releases = {}
        for version in versions:
            package, name = {"name": program, "version": version, "bin": {program: "run"}}, f"{program}-{version}.tgz"
            releases[version] = {**package, "dist": {"tarball": self.npm_url + name}}
            files = {"package.json": json.dumps(package), "run": f"#!/bin/sh\necho {version}\n"}
            self.files[f"/npm/{name}"] = _tarball(files)
        packument = {"name": program, "dist-tags": {"latest": versions[-1]}, "versions": releases}
        self.files[f"/npm/{program}"] = json.dumps(packument).encode()


class _Handler(BaseHTTPRequestHandler):
    server: PackageIndex

    def do_GET(self) -> None:
        self.server.requested.append(self.path)
        expected = "Basic " + base64.b64encode(f"owner:{PASSWORD}".encode()).decode()
        content = self.server.files.get(self.path)
        if content is None or (self.path.startswith("/simple/") and self.headers["Authorization"] != expected):
            self.send_error(404 if content is None else 401)
            return
        self.send_response(200)
        self.send_header("Content-Type", "text/html" if self.path.endswith("/") else "application/octet-stream")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(content)

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, *arguments: object, **options: object) -> None:
        """Keep the tests' output clean."""


@contextmanager
def package_index() -> Iterator[PackageIndex]:
    with PackageIndex() as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
