"""A double of conda-forge on loopback. Its packages are real archives that hold shell scripts."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import tarfile
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PASSWORD = "mirror-password-5f2c"
PLACEHOLDER = "/opt/anaconda1anaconda2anaconda3"


def archive(name, version, files, depends=()):
    """Return a package's index record and its .tar.bz2."""
    record = {"name": name, "version": version, "build": "0", "build_number": 0, "depends": list(depends)}
    record |= {"subdir": "noarch", "noarch": "generic"}
    paths = [
        {"_path": path, "path_type": "hardlink", "sha256": hashlib.sha256(text.encode()).hexdigest()}
        | {"size_in_bytes": len(text)}
        | ({"prefix_placeholder": PLACEHOLDER, "file_mode": "text"} if PLACEHOLDER in text else {})
        for path, text in files.items()
    ]
    info = {"info/index.json": json.dumps(record), "info/paths.json": json.dumps({"paths": paths, "paths_version": 1})}
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:bz2") as tar:
        for path, text in (info | files).items():
            entry = tarfile.TarInfo(path)
            entry.size, entry.mode = len(text), 0o777
            tar.addfile(entry, io.BytesIO(text.encode()))
    content = packed.getvalue()
    return record | {"sha256": hashlib.sha256(content).hexdigest(), "size": len(content)}, content


class CondaChannel(ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://reader:{PASSWORD}@127.0.0.1:{self.server_port}/forge"
        self.records, self.contents, self.downloads = {}, {}, []
        self.mirror = None  # a folder with a real channel, whose packages it also serves
        self.is_down = False
        self.stalled = set()  # archives of which only half is sent until `resume` is set
        self.stalling, self.resume = threading.Event(), threading.Event()

    def publish(self, name, version, files=None, depends=()):
        """Add a package. By default it has a program of its name that prints its version and where it is installed."""
        files = files if files is not None else {f"bin/{name}": f"#!/bin/sh\necho {name} {version} in {PLACEHOLDER}\n"}
        file_name = f"{name}-{version}-0.tar.bz2"
        self.records[file_name], self.contents[file_name] = archive(name, version, files, depends)
        return file_name


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        channel, (_, subdir, name) = self.server, self.path.rsplit("/", 2)
        if channel.is_down:
            return None  # the connection closes without a response
        if self.headers["Authorization"] != "Basic " + base64.b64encode(f"reader:{PASSWORD}".encode()).decode():
            return self.send_error(401)
        if name == "repodata.json":
            packages = channel.records if subdir == "noarch" else {}
            real = json.loads((channel.mirror / subdir / name).read_text()) if channel.mirror else {}
            packages = packages | real.get("packages", {})
            body = json.dumps(real | {"info": {"subdir": subdir}, "packages": packages}).encode()
        elif channel.mirror and (channel.mirror / subdir / name).is_file():
            body = (channel.mirror / subdir / name).read_bytes()
        elif (body := channel.contents.get(name)) is None:
            return self.send_error(404)
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-cache")
        self.end_headers()
        if self.command == "HEAD":
            return None
        if name in channel.contents:
            channel.downloads.append(name)
        if name in channel.stalled:
            self.wfile.write(body[: len(body) // 2])
            channel.stalling.set()
            channel.resume.wait()
            return None
        self.wfile.write(body)
        return None

    def do_HEAD(self):
        self.do_GET()

    def log_message(self, *_):
        pass


@contextmanager
def conda_channel():
    with CondaChannel() as channel:
        threading.Thread(target=channel.serve_forever, daemon=True).start()
        try:
            yield channel
        finally:
            channel.resume.set()
            channel.shutdown()
