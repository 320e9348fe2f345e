"""An app that keeps numbered notes in SQLite on a volume, and a client that remembers which were acknowledged."""

from __future__ import annotations

import http.client
import itertools
import json
import os
import threading
import time
from contextlib import suppress
from pathlib import Path

from scheduler.runtimes.procfs import processes_with, read_file
from tests.e2e.cluster import wait_until

SOURCE = """\
import http.server, json, os, pathlib, shutil, sqlite3

db = sqlite3.connect("data/notes.db", isolation_level=None)
db.execute("PRAGMA journal_mode = WAL")
db.execute("CREATE TABLE IF NOT EXISTS notes (number INTEGER PRIMARY KEY)")
db.execute("CREATE TABLE IF NOT EXISTS bulk (number INTEGER PRIMARY KEY, content BLOB)")


def write(first, count):
    db.execute("BEGIN")
    for number in range(int(first), int(first) + int(count)):
        db.execute("INSERT OR REPLACE INTO bulk VALUES (?, ?)", [number, os.urandom(1_000_000)])
    db.execute("COMMIT")


def files(first, count):
    for number in range(int(first), int(first) + int(count)):
        pathlib.Path(f"data/file-{number}").write_bytes(os.urandom(1_000_000))


ROUTES = {
    "add": lambda number: db.execute("INSERT OR IGNORE INTO notes VALUES (?)", [int(number)]).rowcount,
    "notes": lambda: [number for number, in db.execute("SELECT number FROM notes")],
    "node": lambda: os.environ["FREECLOUD_NODE"],
    "write": write,
    "files": files,
}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        name, *arguments = self.path[1:].split("/")
        body = json.dumps(ROUTES.get(name, lambda: None)(*arguments)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        pass


http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def deploy(node, folder: Path, name: str, volume: str = "", more: str = "", code: str = SOURCE):
    """Deploy the app. `volume` has further keys of its volume, and `more` further lines of the manifest."""
    source = folder / f"source-{name}"
    source.mkdir(exist_ok=True)
    (source / "notes.py").write_text(code)
    keys = ", ".join(filter(None, ("path: data", volume)))
    (source / "app.yaml").write_text(
        f"name: {name}\ncommand: exec python notes.py\nvolumes: {{data: {{{keys}}}}}\n{more}"
    )
    done = node.run("deploy", str(source))
    assert done.status == 0, done.err
    return done


def deploy_plain(node, folder: Path, name: str, volume: str = "", more: str = ""):
    """Deploy the app on a plain folder, for tests of snapshot moves, recoveries and set-aside folders."""
    return deploy(node, folder, name, ", ".join(filter(None, ("replicate: false", volume))), more)


def ask(node, app: str, path: str, timeout: float = 10.0):
    """Return the app's answer, waiting until it is up."""

    def answered():
        with suppress(http.client.HTTPException):
            status, _, body = node.get(app, path, timeout=timeout)
            return [json.loads(body)] if status == 200 else None

    return wait_until(f"{app} answers {path}", answered, limit_s=120)[0]


def runs_in(pid: int, folder: Path) -> bool:
    """Return whether an app's process belongs to a node in this folder. Under /app, only its mounts tell."""
    return any(os.fsencode(folder) in read_file(f"/proc/{pid}/{name}") for name in ("environ", "mountinfo"))


def writers(app: str, folder: Path) -> set[int]:
    """Return the app's processes among the nodes in this folder."""
    found = set()
    for pid in processes_with(f"FREECLOUD_APP={app}"):
        is_app = read_file(f"/proc/{pid}/cmdline").split(b"\0")[:2] == [b"python", b"notes.py"]
        if is_app and runs_in(pid, folder):
            found.add(pid)
    return found


class Writer:
    """Adds notes through any node that runs, and watches for a second process of the app.

    Args:
        per_node: Each node has a client of its own, so that one which does not answer delays no other.
    """

    def __init__(self, mesh, app: str, *, per_node: bool = False) -> None:
        self._mesh, self._app = mesh, app
        self.acknowledged: dict[int, float] = {}  # with the time
        self.overlaps: list[set[int]] = []
        self.pause_s = 0.02  # between the notes of one client
        self._stop = threading.Event()
        self._numbers = itertools.count(time.time_ns() // 1000)
        groups = [[node] for node in mesh.nodes] if per_node else [mesh.nodes]
        self._threads = [threading.Thread(target=self._write, args=[nodes]) for nodes in groups]
        self._threads.append(threading.Thread(target=self._watch))

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *exception):
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def wait_for_more(self) -> None:
        count = len(self.acknowledged)
        wait_until("the app takes writes", lambda: len(self.acknowledged) > count + 3, limit_s=180)

    def check(self, node) -> None:
        acknowledged = set(self.acknowledged.copy())
        assert acknowledged <= set(ask(node, self._app, "/notes"))
        assert not self.overlaps

    def _write(self, nodes) -> None:
        while not self._stop.wait(self.pause_s):
            number = next(self._numbers)
            with suppress(OSError, http.client.HTTPException):
                node = nodes[number % len(nodes)]
                if node.get(self._app, f"/add/{number}", timeout=15)[0] == 200:
                    self.acknowledged[number] = time.monotonic()

    def _watch(self) -> None:
        while not self._stop.wait(5 * self.pause_s):
            first = writers(self._app, self._mesh.folder)
            # One scan can see a process that ends and its successor, so both must be seen again.
            if len(first) > 1 and len(both := first & writers(self._app, self._mesh.folder)) > 1:
                self.overlaps.append(both)
