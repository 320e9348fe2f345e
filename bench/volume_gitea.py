"""Gitea for `bench.volumes`: one server in a replicated volume and one in a plain folder, each with SQLite in it."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import httpx

from bench.meshes import scratch, unmeasured
from bench.samples import NotMeasuredError
from bench.volume_workloads import GIT
from daemon.apps.catalog.shipped import shipped_entry
from tests.e2e.cluster import Cluster, cluster
from tests.e2e.reference import commands
from tests.e2e.replicated_volumes import wait_for_copies
from tests.tools.package_cache import package_cache

SAMPLES_PER_COUNT = 5
FILES_PER_PUSH = 10
USER, PASSWORD, REPOSITORY = "owner", "only-for-the-benchmark", "files"
TIMEOUT_S = 120

START = f"""\
set -eu
export GITEA_WORK_DIR="$PWD" GITEA_CUSTOM="$TMPDIR/custom"
mkdir -p "$GITEA_CUSTOM/conf"
cat > "$GITEA_CUSTOM/conf/app.ini" <<END
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = $PORT
DISABLE_SSH = true
SSH_CREATE_AUTHORIZED_KEYS_FILE = false
[database]
DB_TYPE = sqlite3
[git.config]
core.fsync = committed,reference
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
logger.router.MODE =
END
gitea migrate
if ! gitea admin user list | grep -q {USER}; then
  gitea admin user create --admin --username {USER} --password {PASSWORD} --email {USER}@example.invalid
fi
exec gitea web
"""


class Server:
    """A client of one Gitea, through the ingress of the node that runs it. Each operation returns its seconds."""

    def __init__(self, nodes: Cluster, name: str, clone: Path) -> None:
        app = nodes.nodes[0].client.get(f"/v1/apps/{name}")
        (node,) = (each for each in nodes.nodes if each.name == app["placed"][0]["node"])
        host, address = urlsplit(app["urls"][0]).netloc, f"http://{node.addresses['ingress']}"
        self.http = httpx.Client(base_url=address, headers={"Host": host}, timeout=TIMEOUT_S, trust_env=False)
        # Hashing a password for each request would hide the volume's share of the time.
        wanted = {"name": "bench", "scopes": ["all"]}
        made = self.http.post(f"/api/v1/users/{USER}/tokens", json=wanted, auth=(USER, PASSWORD)).raise_for_status()
        self._authorization = {"Authorization": f"token {made.json()['sha1']}"}
        self._post("/user/repos", name=REPOSITORY)
        self._clone = clone
        clone.mkdir()
        self._git("init", "-q", "-b", "main")
        self._git("remote", "add", "origin", f"{address}/{USER}/{REPOSITORY}.git")
        self._git("config", "http.proxy", "")
        for key, value in {"Host": host, **self._authorization}.items():
            self._git("config", "--add", "http.extraHeader", f"{key}: {value}")
        self.push()

    def _git(self, *words: str) -> None:
        done = subprocess.run([*GIT, *words], cwd=self._clone, timeout=TIMEOUT_S, input=b"", capture_output=True)
        if done.returncode:
            raise NotMeasuredError(f"`git {words[0]}` failed: {done.stderr[-400:].decode(errors='replace')}")

    def _post(self, path: str, **fields: str) -> None:
        self.http.post(f"/api/v1{path}", json=fields, headers=self._authorization).raise_for_status()

    def push(self) -> float:
        for index in range(FILES_PER_PUSH):
            (self._clone / f"file-{index}").write_text(os.urandom(2000).hex())
        self._git("add", ".")
        self._git("commit", "-qm", "change")
        return _seconds(lambda: self._git("push", "-q", "origin", "main"))

    def page(self) -> float:
        return _seconds(lambda: self.http.get(f"/{USER}/{REPOSITORY}").raise_for_status())

    def new_issue(self) -> float:
        return _seconds(lambda: self._post(f"/repos/{USER}/{REPOSITORY}/issues", title="an issue"))


OPERATIONS = {"Gitea push": Server.push, "Gitea page": Server.page, "Gitea new issue": Server.new_issue}


def _seconds(operation: Callable[[], object]) -> float:
    time.sleep(0.3)  # Gitea's queues finish the previous operation
    began = time.perf_counter()
    operation()
    return time.perf_counter() - began


def _deploy(nodes: Cluster, source: Path, *, is_replicated: bool) -> None:
    source.mkdir()
    (source / "start.sh").write_text(START)
    manifest = {
        "name": source.name,
        "packages": [f"gitea=={shipped_entry('gitea').record.version}"],
        "command": "exec sh start.sh",
        "volumes": {"data": {"path": "data", "replicate": is_replicated, "snapshots": "off"}},
        "resources": {"memory": "1Gi", "disk": "4Gi"},
        "health": {"path": "/assets/img/favicon.svg", "timeout": "5s"},
        "rollout": {"deadline": "5m"},
    }
    (source / "app.yaml").write_text(json.dumps(manifest))
    commands.run(nodes.nodes[0], "deploy", source)


@contextmanager
def two_servers() -> Iterator[tuple[Server, Server]]:
    """Yield the replicated server and the plain one, on a mesh of three nodes."""
    with scratch() as folder, package_cache() as cache, unmeasured(), cluster(folder / "mesh") as nodes:
        nodes.environment |= cache.environment
        nodes.start(3)
        _deploy(nodes, folder / "replicated", is_replicated=True)
        wait_for_copies(nodes, 3)
        _deploy(nodes, folder / "plain", is_replicated=False)
        ours, plain = (Server(nodes, name, folder / f"{name}-clone") for name in ("replicated", "plain"))
        try:
            yield ours, plain
        finally:
            ours.http.close()
            plain.http.close()
