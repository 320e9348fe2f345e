# ruff: noqa: S608
"""An app that keeps each entry in a volume, a database and a bucket, for the tests of checkpoints."""

from __future__ import annotations

import io
import re

from tests.e2e.cluster import wait_until

SERVER = """\
import os
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""

ENGINES = {"built-in": "true", "postgres": "{engine: postgres}"}


def succeeded(done):
    assert done.status == 0, done.out + done.err
    return done


class LedgerApp:
    """The owner's view of one such app. Its database and its bucket are written from outside."""

    def __init__(self, node, name, engine="built-in"):
        self.node, self.name, self.engine = node, name, engine
        self.bucket = f"{name}-files"
        self.table = f"app_{name.replace('-', '_')}.entries" if engine == "built-in" else "entries"

    def run(self, *words, **options):
        return succeeded(self.node.run(*words, **options))

    def deploy(self, folder, version, more=""):
        folder.mkdir(exist_ok=True)
        (folder / "server.py").write_text(SERVER)
        (folder / "VERSION").write_text(version)
        (folder / "app.yaml").write_text(
            f"name: {self.name}\ncommand: exec python3 server.py\nvolumes: {{data: data}}\nbucket: {self.bucket}\n"
            f"database: {ENGINES[self.engine]}\n{more}"
        )
        return self.run("deploy", str(folder))

    def sql(self, script):
        role = f"app_{self.name.replace('-', '_')}"
        words = ["--database", self.name] if self.engine == "postgres" else []
        script = script if self.engine == "postgres" else f"SET ROLE {role}; {script}"
        return self.run("db", "query", script, *words).out

    def shell(self, script):
        return self.run("apps", "exec", self.name, "--", "sh", "-c", script).out

    def add(self, entry):
        self.shell(f"echo {entry} > data/{entry}")
        create = f"CREATE TABLE IF NOT EXISTS {self.table} (id serial PRIMARY KEY, entry text)"
        self.sql(f"{create}; INSERT INTO {self.table} (entry) VALUES ('{entry}')")
        self.node.client.send_file("PUT", f"/v1/buckets/{self.bucket}/{entry}", io.BytesIO(entry.encode()))

    def wreck(self):
        self.shell("rm -f data/*")
        self.sql(f"DROP TABLE {self.table}")
        for key in self._keys():
            self.run("storage", "rm", key, "--bucket", self.bucket)

    def _keys(self):
        return [each["key"] for each in self.node.client.get(f"/v1/buckets/{self.bucket}")["objects"]]

    def entries(self):
        """Return the entries, after checking that all three stores have the same ones."""
        wait_until(f"{self.name} is healthy", lambda: self.node.client.get(f"/v1/apps/{self.name}")["healthy"])
        files = self.shell("ls data").split()
        rows = re.findall(r"entry:(\w+)", self.sql(f"SELECT 'entry:' || entry FROM {self.table} ORDER BY 1"))
        assert files == rows == self._keys(), (files, rows, self._keys())
        return files

    def version(self):
        return self.shell("cat VERSION")

    def history(self):
        return self.run("apps", "history", self.name, "--json").json["checkpoints"]
