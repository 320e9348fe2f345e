"""An app that stores files and rows at the paths that its requests name, so that no source shows its data.

Rows go into a JSON file if the path ends in `.json`, into SQLite with a rollback journal if it ends in `.sqlite`, and
otherwise into SQLite in WAL mode.
"""

from __future__ import annotations

import json
from http.client import HTTPException
from pathlib import Path
from urllib.parse import urlencode

from tests.e2e.notes_app import ask
from tests.unit.apps.source.test_pack import write

SOURCE = """
import importlib, json, os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

engine, databases, run = importlib.import_module("sql" + "ite3"), {}, os.urandom(8).hex()


def database(path):
    if path not in databases:
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        databases[path] = engine.connect(path, isolation_level=None)
        mode = "DELETE" if path.endswith("ite") else "WAL"
        databases[path].executescript(f"PRAGMA journal_mode={mode}; CREATE TABLE IF NOT EXISTS rows (text PRIMARY KEY)")
    return databases[path]


def act(verb, path="", text=""):
    if verb == "put":
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        Path(path + ".tmp").write_text(text)
        os.replace(path + ".tmp", path)
    elif verb == "get":
        return Path(path).read_text() if Path(path).exists() else None
    elif verb == "delete":
        Path(path).unlink(missing_ok=True)
    elif verb == "exit":
        os._exit(1)
    elif verb == "files":
        found = (Path(folder, name) for folder, _, names in os.walk(".", followlinks=True) for name in names)
        return {str(each): each.read_text() for each in found if each.suffix == path}
    elif verb == "insert" and path.endswith(".json"):
        act("put", path, json.dumps([*act("rows", path), text]))
    elif verb == "rows" and path.endswith(".json"):
        return json.loads(act("get", path) or "[]")
    elif verb == "insert":
        database(path).execute("INSERT OR IGNORE INTO rows VALUES (?)", (text,))
    elif verb == "rows":
        return sorted(text for text, in database(path).execute("SELECT text FROM rows"))
    return run


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        verb, _, query = self.path[1:].partition("?")
        body = json.dumps(act(verb, **dict(parse_qsl(query)))).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if sys.argv[1:]:
    print(act(*sys.argv[1:]))
else:
    HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


class Scribe:
    """One such app: its project folder, and the node through which it is deployed and asked."""

    prefix = ""

    def __init__(self, node, parent: Path, name: str) -> None:
        self.node, self.name, self.folder = node, name, parent / name

    def command(self, *words: object):
        return self.node.run(*map(str, words))

    def must(self, *words: object) -> str:
        done = self.command(*words)
        assert done.status == 0, done.err + done.out
        return done.err + done.out

    def edit(self, lines: str = "", files: dict[str, str] | None = None) -> None:
        manifest = f"name: {self.name}\ncommand: exec python scribe.py\nhealth: {{interval: 1s}}\n{lines}\n"
        write(self.folder, {"scribe.py": SOURCE, "app.yaml": manifest, **(files or {})})

    def deploy(self, lines: str = "", files: dict[str, str] | None = None) -> str:
        self.edit(lines, files)
        return self.must("deploy", self.folder)

    def ask(self, verb: str, path: str = "", text: str = ""):
        return ask(self.node, self.name, self._target(verb, path, text))

    def ask_once(self, verb: str, path: str = "", text: str = ""):
        """Return the answer, or None if the request has failed. It may then have had its effect or not."""
        try:
            status, _, body = self.node.get(self.name, self._target(verb, path, text), timeout=120)
        except OSError, HTTPException:
            return None
        return json.loads(body) if status == 200 else None

    def volumes(self) -> dict[str, str | None]:
        """Return the path of each of its volumes by name, or None for one that is unused."""
        listed = self.node.client.get("/v1/volumes")["volumes"]
        return {each["name"]: each["path"] for each in listed if each["app"] == self.name}

    def _target(self, verb: str, path: str, text: str) -> str:
        return f"{self.prefix}/{verb}?{urlencode({'path': path, 'text': text})}"
