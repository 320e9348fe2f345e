"""Sets up the apps, stores and backups of the endurance run, and keeps the records of its deploys and cron jobs."""

from __future__ import annotations

import random
import re
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from bench.endurance.clients import HealthCheck
from bench.endurance.machines import Mesh, command
from bench.endurance.stores import BUCKET, Bucket, Pages, Secrets, Store, Table
from mesh.errors import UnavailableError
from tests.e2e.background_worker import AtWork
from tests.e2e.bank_clients import connect
from tests.e2e.images import Entry, make_image, save_archive
from tests.e2e.internet import Node
from tests.e2e.s3 import create_key

SITE = Path(__file__).with_name("site")
DEPLOY_EVERY_S = 150
BACKUP_EVERY = "4m"
RESTORED = "restored"
"""The name of the node on which the backup is restored."""


def set_up(mesh: Mesh) -> list[Store]:
    """Deploy the apps, create the stores and schedule backups. The volume and the backups go to nodes that die."""
    first, second, third = mesh.servers
    folder = mesh.net.folder
    source = shutil.copytree(SITE, folder / "site")
    (source / "VERSION").write_text("0")
    command(second, "db", "postgres", "create", "journal")
    command(first, "deploy", "--manifest", str(source / "redis.yaml"), "--image-archive", str(_redis_image(folder)))
    if first.client.get("/v1/volumes")["volumes"][0]["node"] != third.name:
        command(first, "volumes", "move", "redis", third.name)
    command(first, "deploy", "--manifest", str(source / "front.yaml"))
    command(first, "deploy", str(source))
    stores = [
        Pages("Django", mesh, "site", "rows"),
        Pages("Redis on a volume", mesh, "front", "fields"),
        Table("whole table", "whole").create(first),
        Table("sharded table", "sharded").create(first, "WITH (shard_key = id)"),
        Table("PostgreSQL", "entries", "journal").create(first),
        Bucket(create_key(first, BUCKET)),
        Secrets(),
    ]
    (folder / "backups").mkdir()
    command(second, "backup", "schedule", "set", str(folder / "backups"), "--every", BACKUP_EVERY, "--keep", "3")
    return stores


def _redis_image(folder: Path) -> Path:
    """Return an image archive with this machine's Redis and its libraries."""
    program = str(shutil.which("redis-server"))
    libraries = re.findall(r"/\S+", subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout)
    files = {name: Entry(Path(name), 0o755) for name in libraries} | {"/bin/redis-server": Entry(Path(program), 0o755)}
    make_image(folder / "image", files=files, config={"ExposedPorts": {"6379/tcp": {}}})
    return save_archive(folder / "image", folder / "redis.tar", "localhost/redis:test")


class Deploys(AtWork):
    """Deploys the site with a new version number through a healthy server, whatever fault is under way."""

    name = "deploys"

    def __init__(self, mesh: Mesh, checks: Sequence[HealthCheck]) -> None:
        super().__init__(self.name, DEPLOY_EVERY_S)
        self._source, self._checks, self._rng = mesh.net.folder / "site", checks, random.Random(self.name)
        self.finished_at = {0: 0.0}  # by version
        self.failures: list[str] = []

    def work(self) -> None:
        version = len(self.finished_at) + len(self.failures)
        (self._source / "VERSION").write_text(str(version))
        node = self._rng.choice([check for check in self._checks if check.passes] or self._checks).node
        try:
            command(node, "deploy", str(self._source))
        except (AssertionError, subprocess.TimeoutExpired) as error:
            self.failures.append(f"at {time.time():.0f}: {error}")
        else:
            self.finished_at[version] = time.time()

    def check(self, node: Node, as_of: float) -> list[str]:
        """Check that the site is no older than the last deploy that had succeeded by a time."""
        expected = max(version for version, at in self.finished_at.copy().items() if at < as_of)
        status, _, body = node.get("site", "/version")
        assert status == 200, body
        return [] if int(body) >= expected else [f"version {int(body)} serves instead of {expected}"]

    def plant_loss(self, node: Node) -> None:
        (self._source / "VERSION").write_text("-1")
        command(node, "deploy", str(self._source))


class CronRuns(AtWork):
    """Collects the runs of the site's cron job, of which the mesh keeps only the last ten. Each run inserts a row."""

    name = "cron"

    def __init__(self, node: Node) -> None:
        super().__init__(self.name, 10.0)
        self._node = node
        self.runs: dict[str, dict[str, Any]] = {}
        self.succeeded_by: dict[str, float] = {}

    def work(self) -> None:
        with suppress(UnavailableError):  # the node is paused, and a later call gets the same runs
            for run in self._node.client.get("/v1/apps/site/runs")["runs"]:
                if run["job"]:
                    self.runs[run["id"]] = run
                    if run["state"] == "succeeded":
                        self.succeeded_by.setdefault(run["id"], time.time())

    def check(self, node: Node, as_of: float) -> list[str]:
        """Check that no slot ran twice, and that each run that had succeeded by a time has its row."""
        query = "SELECT run FROM app_site.entries_tick WHERE node <> %s"  # a restored mesh numbers its runs anew
        with connect(node) as connection:
            rows = [run for (run,) in connection.execute(query, [RESTORED])]
        slots = Counter(self.runs[run]["scheduled_at"] for run in rows if run in self.runs)
        lost = [f"the row of {run} is lost" for run, at in self.succeeded_by.items() if at < as_of and run not in rows]
        return lost + [f"the slot {slot} ran {count} times" for slot, count in slots.items() if count > 1]

    def plant_loss(self, node: Node) -> None:
        with connect(node) as connection:
            connection.execute("DELETE FROM app_site.entries_tick WHERE run = %s", [next(iter(self.succeeded_by))])
