"""Garage for tests: conda-forge's real S3 server on loopback, with one bucket and one key."""

from __future__ import annotations

import os
import secrets
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.e2e.cluster import wait_until
from tests.e2e.storage_double import BUCKET

BINARY = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests/garage/bin/garage"
START_S = 120.0

needs_garage = pytest.mark.skipif(not BINARY.exists(), reason="needs Garage, which `make nightly` installs")

CONFIG = """\
metadata_dir = "{folder}/meta"
data_dir = "{folder}/data"
db_engine = "lmdb"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:{rpc_port}"
rpc_public_addr = "127.0.0.1:{rpc_port}"
rpc_secret = "{secret}"

[s3_api]
s3_region = "garage"
api_bind_addr = "127.0.0.1:{port}"
"""


class Garage:
    """A running server. `settings` and `credential` are the arguments of `open_backend`."""

    kind = "s3"

    def __init__(self, config: Path, port: int, pid: int) -> None:
        self._config, self.pid = config, pid
        self.url = f"http://127.0.0.1:{port}"
        self.settings = {"endpoint": self.url, "bucket": BUCKET, "region": "garage"}
        self.credential = {"access_key_id": "GK" + secrets.token_hex(12), "secret_access_key": secrets.token_hex(32)}
        self.read_only = {"access_key_id": "GK" + secrets.token_hex(12), "secret_access_key": secrets.token_hex(32)}

    def run(self, *arguments: str) -> str:
        """Run one of Garage's own commands, such as `bucket set-quotas`."""
        command = [BINARY, "-c", self._config, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, env={}, timeout=START_S, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout


@contextmanager
def garage() -> Iterator[Garage]:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="fc-garage-")))
        with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
            port, rpc_port = first.getsockname()[1], second.getsockname()[1]
        config = folder / "garage.toml"
        config.write_text(CONFIG.format(folder=folder, port=port, rpc_port=rpc_port, secret=secrets.token_hex(32)))
        with (folder / "output").open("wb") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            process = subprocess.Popen([BINARY, "-c", config, "server"], env={"RUST_LOG": "warn"}, **streams)
        stack.callback(process.wait)
        stack.callback(process.kill)
        wait_until(
            "Garage listens", lambda: process.poll() is not None or all(map(_listens, (port, rpc_port))), START_S
        )
        assert process.poll() is None, (folder / "output").read_text()[-4000:]
        server = Garage(config, port, process.pid)
        server.run("layout", "assign", "-z", "here", "-c", "100G", server.run("node", "id", "-q").partition("@")[0])
        server.run("layout", "apply", "--version", "1")
        server.run("bucket", "create", BUCKET)
        server.run("key", "import", "--yes", *server.credential.values())
        server.run("bucket", "allow", "--read", "--write", BUCKET, "--key", server.credential["access_key_id"])
        server.run("key", "import", "--yes", *server.read_only.values())
        server.run("bucket", "allow", "--read", BUCKET, "--key", server.read_only["access_key_id"])
        yield server


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
