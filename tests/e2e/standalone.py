"""Helpers for tests of standalone nodes. A `service` is Garage, or a double of S3 or Supabase."""

from __future__ import annotations

import http.client
import os
import socket
import subprocess
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

from scheduler.agent.closed_folders import remove_tree
from storage.backends.base import Backend, open_backend
from tests.e2e.cluster import WAIT_S, Daemon, Done, command_environment, wait_until
from tests.e2e.hosted import variables_in

PASSPHRASE = {"FREECLOUD_VAULT_PASSPHRASE": "correct horse battery"}
REMOTE = "far"


def run(node: Daemon, *words: str, stdin: str = "", fails: bool = False) -> Done:
    """Run a command that may open the vault."""
    done = replace(node, environment=PASSPHRASE | node.environment).run(*words, stdin=stdin)
    assert bool(done.status) == fails and "Traceback" not in done.err, done.out + done.err
    return done


def credential_arguments(credential: dict[str, str]) -> tuple[list[str], str]:
    """Return the flags and the standard input that pass a credential."""
    if "key" in credential:
        return [], credential["key"]
    return ["--access-key-id", credential["access_key_id"]], credential["secret_access_key"]


def add_remote(node: Daemon, service: Any, *more: str) -> None:
    flags, secret = credential_arguments(service.credential)
    flags += [f"--{name.replace('_', '-')}={value}" for name, value in service.settings.items()]
    run(node, "storage", "remote", "add", service.kind, "--name", REMOTE, *flags, *more, stdin=secret)


def make_standalone(node: Daemon, name: str, service: Any, *more: str, public: bool = False) -> Done:
    """Run `nodes standalone` with the service's read-only key or public URL. A manual node's variable is in `out`."""
    flags, secret = (["--public-url", service.public_url], "") if public else credential_arguments(service.read_only)
    return run(node, "nodes", "standalone", name, "--remote", REMOTE, *flags, *more, stdin=secret)


def bucket_of(node: Daemon, name: str) -> dict[str, Any]:
    return dict(node.client.get(f"/v1/nodes/{name}/standalone")["bucket"])


def wait_for_bucket(node: Daemon, name: str, limit_s: float = WAIT_S, **wanted: object) -> dict[str, Any]:
    """Wait until the node's bucket has these fields; by default, until it is current and has all builds."""
    wanted = wanted or {"state": "current", "unsaved_apps": []}

    def reached() -> dict[str, Any]:
        bucket = bucket_of(node, name)
        assert {key: bucket[key] for key in wanted} == wanted, bucket
        return bucket

    return wait_until(f"the bucket of {name} has {wanted}", reached, limit_s)


def backend_of(service: Any) -> Backend:
    return open_backend(service.kind, service.settings, service.credential)


def objects_in(service: Any) -> dict[str, bytes]:
    """Download all objects of standalone nodes."""
    with backend_of(service) as backend:
        found = {each.key: backend.get(each.key) for each in backend.list("") if "/standalone/" in each.key}
    return {key: content for key, content in found.items() if content is not None}


class LoopbackContainer:
    """A manually added hosted node on loopback. Like a provider's container, it starts with an empty disk each time."""

    def __init__(self, through: Daemon, folder: Path, name: str = "box") -> None:
        with closing(socket.create_server(("127.0.0.1", 0))) as probe:
            self.port = probe.getsockname()[1]
        self.name, self.url, self._folder = name, f"http://127.0.0.1:{self.port}", folder
        added = run(through, "nodes", "add", "--provider", "manual", "--url", self.url, "--name", name)
        self.variables = variables_in(added.out)
        self.node: Daemon | None = None
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Wipe and start the container, and wait until it listens."""
        self.close()
        self.node = node = Daemon(self.name, self._folder / self.name)
        remove_tree(node.home)
        given = self.variables | {"FREECLOUD_INGRESS": f"127.0.0.1:{self.port}"}
        with (self._folder / f"{self.name}.log").open("wb") as log:
            self._process = process = subprocess.Popen(
                [*node.command, "up"],
                env=command_environment(node.home, given),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        wait_until(f"{self.name} is ready", lambda: "\nready\n" in self.log or process.poll() is not None)
        assert process.poll() is None, self.log

    @property
    def log(self) -> str:
        return (self._folder / f"{self.name}.log").read_text()

    def wait_for_log(self, text: str) -> None:
        def is_logged() -> bool:
            assert text in self.log, self.log
            return True

        wait_until(f"{self.name} logs {text!r}", is_logged)

    def visit(self, path: str, host: str = "") -> tuple[int, bytes]:
        """Send one request, and repeat nothing."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=150)) as connection:
            connection.request("GET", path, headers={"Host": host} if host else {})
            response = connection.getresponse()
            return response.status, response.read()

    def close(self) -> None:
        if self.node is not None and self._process is not None:
            self.node.destroy()
            self._process.kill()
            self._process.wait()
        self.node = self._process = None


def write_app(folder: Path, name: str, text: str, more: str = "") -> str:
    """Write a hosted app whose build makes a random stamp. It answers with that, `text` and its variables."""
    source = folder / f"source-{name}"
    source.mkdir(exist_ok=True)
    (source / "app.py").write_text(_APP.replace("TEXT", repr(text)))
    (source / "filler").write_bytes(os.urandom(1_200_000))  # more than one part
    (source / "app.yaml").write_text(_MANIFEST.format(name=name) + more)
    return str(source)


_MANIFEST = """\
name: {name}
command: python3 app.py
build: python3 -c "import uuid; open('stamp', 'w').write(uuid.uuid4().hex)"
public: true
untrusted: hosted
constraints: {{hosted: "true"}}
"""
_APP = """
import json, os
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"text": TEXT, "stamp": open("stamp").read(), "env": dict(os.environ)}).encode())

HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
