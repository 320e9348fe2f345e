"""OpenSearch for tests: conda-forge's real server on loopback, and a double of `_bulk` whose items can fail."""

from __future__ import annotations

import json
import os
import pwd
import signal
import socket
import subprocess
import tempfile
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest

from tests.e2e.cluster import wait_until
from tests.e2e.http_double import HttpDouble, Request, Response

PREFIX = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests" / "opensearch"
HOME = PREFIX / "libexec" / "opensearch"
START_S = 600.0

needs_opensearch = pytest.mark.skipif(not HOME.exists(), reason="needs OpenSearch, which `make nightly` installs")

JVM_OPTIONS = """\
-Xms512m
-Xmx512m
-XX:TieredStopAtLevel=1
-Djava.io.tmpdir={folder}
-javaagent:{home}/agent/opensearch-agent.jar
"""


class OpenSearch:
    """A running server."""

    def __init__(self, port: int, client: httpx.Client) -> None:
        self._client = client
        self.url = f"http://127.0.0.1:{port}"

    def call(self, method: str, path: str, body: object = None) -> Any:
        response = self._client.request(method, self.url + path, json=body)
        assert response.is_success, response.text
        return response.json()

    def search(self, index: str, query: object) -> list[dict[str, Any]]:
        """Return the matching documents in the order in which their lines were written."""
        self.call("POST", f"/{index}/_refresh")
        found = self.call("POST", f"/{index}/_search", {"query": query, "size": 10_000, "sort": "event.sequence"})
        return [hit["_source"] for hit in found["hits"]["hits"]]


@contextmanager
def opensearch() -> Iterator[OpenSearch]:
    """Run a server. OpenSearch must not run as root, so root starts it as `nobody`."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="fc-opensearch-", dir="/tmp")))
        with socket.create_server(("127.0.0.1", 0)) as reserved:
            port = reserved.getsockname()[1]
        _configure(folder, port)
        account: dict[str, Any] = {}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            if subprocess.run(["test", "-r", HOME / "bin" / "opensearch"], check=False, **account).returncode:
                pytest.skip(f"the user nobody cannot read {HOME}; set XDG_CACHE_HOME to a public folder")
            for path in (folder, *folder.rglob("*")):
                os.chown(path, nobody.pw_uid, nobody.pw_gid)
        environment = {"PATH": os.defpath, "OPENSEARCH_JAVA_HOME": str(PREFIX / "lib" / "jvm")}
        environment |= {"OPENSEARCH_PATH_CONF": str(folder / "config"), "OPENSEARCH_TMPDIR": str(folder)}
        with (folder / "output").open("wb") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            command = [HOME / "bin" / "opensearch"]
            process = subprocess.Popen(command, env=environment, cwd=folder, process_group=0, **streams, **account)
        stack.callback(_stop, process)
        wait_until("OpenSearch listens", lambda: process.poll() is not None or _listens(port), START_S, 0.5)
        assert process.poll() is None, (folder / "output").read_text()[-4000:]
        server = OpenSearch(port, stack.enter_context(httpx.Client(timeout=START_S, trust_env=False)))
        wait_until(
            "OpenSearch is ready", lambda: server.call("GET", "/_cluster/health?wait_for_status=yellow"), START_S
        )
        yield server


def _configure(folder: Path, port: int) -> None:
    settings = {
        "discovery.type": "single-node",
        "network.host": "127.0.0.1",
        "http.port": port,
        "transport.port": 0,
        "path.data": str(folder / "data"),
        "path.logs": str(folder / "logs"),
        "cluster.routing.allocation.disk.threshold_enabled": False,
    }
    (HOME / "plugins").mkdir(mode=0o755, exist_ok=True)  # the server needs it, and conda packages omit empty folders
    (config := folder / "config").mkdir()
    (config / "opensearch.yml").write_text(json.dumps(settings))
    (config / "jvm.options").write_text(JVM_OPTIONS.format(folder=folder, home=HOME))
    (config / "log4j2.properties").write_bytes((HOME / "config" / "log4j2.properties").read_bytes())


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _stop(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


class BulkDouble(HttpDouble):
    """Serves `POST /INDEX/_bulk` with `create` actions, as OpenSearch's API specification describes it."""

    def __init__(self) -> None:
        super().__init__()
        self.documents: dict[str, dict[str, Any]] = {}  # by id
        self.failures: dict[str, deque[int]] = {}
        """For a document's `message`: the statuses of the next attempts to create it."""
        self.has_failure_store = False
        """Whether it reports a malformed document as created, as Elasticsearch does with a failure store."""

    def respond(self, request: Request) -> Response:
        try:
            assert request.path.endswith("/_bulk"), request.path
            assert request.headers["content-type"] == "application/x-ndjson"
            assert request.body.endswith(b"\n"), "the body must end with a line feed"
            lines = [json.loads(line) for line in request.body.split(b"\n")[:-1]]
            pairs = [(action["create"]["_id"], each) for action, each in zip(lines[::2], lines[1::2], strict=True)]
            assert all(len(name.encode()) <= 512 and each["@timestamp"] for name, each in pairs)
        except (AssertionError, KeyError, ValueError) as error:
            self.violations.append(repr(error))
            return Response(400, json.dumps({"error": {"reason": repr(error)}}).encode())
        items = [{"create": self._create(*pair)} for pair in pairs]
        for item in items if self.has_failure_store else ():
            if item["create"]["status"] == 400:
                is_asked = "items.*.failure_store" in request.query["filter_path"]
                item["create"] = {"status": 201, **({"failure_store": "used"} if is_asked else {})}
        return Response(200, json.dumps({"items": items}).encode(), {"Content-Type": "application/json"})

    def _create(self, name: str, document: dict[str, Any]) -> dict[str, Any]:
        if failures := self.failures.get(document["message"]):
            return {"status": failures.popleft(), "error": {"type": "scripted_exception", "reason": "refused"}}
        if name in self.documents:
            return {"status": 409, "error": {"type": "version_conflict_engine_exception", "reason": "exists"}}
        self.documents[name] = document
        return {"status": 201}
