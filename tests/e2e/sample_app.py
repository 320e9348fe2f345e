"""A small web app, and the commands that a test runs on it in a mesh of three nodes.

The app responds to `/NAME` with its environment variable NAME, or else with MODE. `/quit` ends its process.
"""

from __future__ import annotations

import itertools
import json
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from mesh.errors import MissingError
from tests.e2e.cluster import Cluster, Daemon, Done, wait_until

PROGRAM = """
import http.server, os, signal, sys, threading

mode = os.environ.get("MODE", "")
print(os.environ["FREECLOUD_REPLICA"], "starts as", mode, flush=True)
if mode == "crash":
    sys.exit("boom: no database")


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/quit":
            os._exit(5)
        body = os.environ.get(self.path[1:], mode).encode()
        self.send_response(500 if mode == "sick" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
signal.signal(signal.SIGTERM, lambda *arguments: threading.Thread(target=server.shutdown).start())
server.serve_forever(poll_interval=0.1)
print(os.environ["FREECLOUD_REPLICA"], "ends", flush=True)
"""


class App:
    """One app of a test, removed afterwards."""

    def __init__(self, mesh: Cluster, folder: Path, name: str) -> None:
        self.name = name
        self.one, self.other, self.third = mesh.nodes
        self._folder = folder
        (folder / "src").mkdir(parents=True)
        (folder / "src" / "app.py").write_text(PROGRAM)

    def manifest(self, mode: str, **changes: Any) -> str:
        told: dict[str, Any] = {
            "name": self.name,
            "source": "./src",
            "command": "python3 app.py",
            "env": {"MODE": mode},
            "resources": {"cpu": 0.25, "memory": "64Mi", "disk": "16Mi"},
            "health": {"path": "/", "interval": "500ms"},
            "restart": {"backoff": "200ms..1s"},
        }
        path = self._folder / "app.yaml"
        path.write_text(json.dumps(told | changes))
        return str(path)

    def deploy(self, mode: str, *flags: str, **changes: Any) -> Done:
        return self.one.run("deploy", "--manifest", self.manifest(mode, **changes), *flags)

    def apps(self, verb: str, *words: str, node: Daemon | None = None) -> Done:
        return (node or self.other).run("apps", verb, self.name, *words)

    def show(self) -> dict[str, Any]:
        told: dict[str, Any] = self.other.client.get(f"/v1/apps/{self.name}")
        return told

    def placed(self) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = self.show()["placed"]
        return found

    def until_settled(self, replicas: int, release: int) -> list[dict[str, Any]]:
        """Wait for so many healthy replicas of this release, and for no other."""

        def settled() -> bool:
            told = self.show()
            good = [each for each in told["placed"] if each["health"] == "healthy" and each["release"] == release]
            return told["state"] == "stable" and len(good) == len(told["placed"]) == replicas

        wait_until(f"{replicas} replicas of release {release}", settled)
        return self.placed()

    @contextmanager
    def following(self) -> Iterator[list[str]]:
        """The lines that `apps logs -f` prints, as they come."""
        words = [sys.executable, "-m", "cli.main", "apps", "logs", self.name, "-f", "--home", str(self.other.home)]
        lines: list[str] = []
        with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            reader = threading.Thread(target=lines.extend, args=(process.stdout,))
            reader.start()
            try:
                yield lines
            finally:
                process.kill()
                reader.join(30)

    def ask(self, path: str = "/") -> tuple[int, str]:
        status, _, body = self.third.get(self.name, path)
        return status, body.decode()

    def until_answered(self, text: str, path: str = "/") -> None:
        """By a node that was not told of the change, and hears of it a moment later."""
        wait_until(f"the answer {text!r}", lambda: self.ask(path) == (200, text))


NUMBERS = itertools.count(1)


@pytest.fixture
def app(mesh: Cluster, tmp_path: Path) -> Iterator[App]:
    made = App(mesh, tmp_path, f"app{next(NUMBERS)}")
    yield made
    with suppress(MissingError):
        made.one.client.delete(f"/v1/apps/{made.name}")


def worked(done: Done) -> str:
    assert done.status == 0, done.err
    return done.out
