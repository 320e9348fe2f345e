"""Random operations on apps with data, none of them with the owner's consent to a loss, lose no acknowledged write."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.scribe_app import Scribe
from tests.tiers import sized
from tests.tools.restic import require_restic

pytestmark = pytest.mark.deadline(3000)

DATABASES = ("app.db", "data/app.db", "static/app.db")
FOLDERS = (".", "data", "pictures", "static", "static/photos")
VOLUMES = (
    "",
    "volumes: {data: data}",
    "volumes: {store: data}",
    "volumes: {data: data, db: {file: app.db}}",
    "volumes: {pictures: pictures, site: {writes: static}}",
    "volumes: {all: {writes: .}}",
    "volumes: {all: {writes: .}, db: {file: app.db}, site: {writes: static}, photos: static/photos, var: data}",
)


class Owner:
    """Uses one app at random, and remembers what the app has acknowledged."""

    def __init__(self, mesh: Cluster, folder: Path, rng: random.Random) -> None:
        self.mesh, self.rng, self.app = mesh, rng, Scribe(mesh.nodes[0], folder, "scribe")
        self.rows: dict[str, list[str]] = {}
        self.files: dict[str, str | None] = {}
        self.lines, self.count = "", 0
        self.app.deploy(files={"static/site.txt": "0"})

    def write(self) -> None:
        self.count += 1
        text, choice = f"{self.count:04}", self.rng.random()
        if choice < 0.4:
            self.app.ask("insert", path := self.rng.choice(DATABASES), text)
            self.rows.setdefault(path, []).append(text)
        elif choice < 0.9 or not self.files:
            self.app.ask("put", path := f"{self.rng.choice(FOLDERS)}/{self.rng.randrange(3)}.txt", text)
            self.files[path] = text
        else:
            self.app.ask("delete", path := self.rng.choice(sorted(self.files)))
            self.files[path] = None

    def check(self) -> None:
        assert {path: self.app.ask("rows", path) for path in self.rows} == self.rows
        assert {path: self.app.ask("get", path) for path in self.files} == self.files

    def attempt(self, *words: object) -> bool:
        """Run a command that the mesh may refuse, or whose release may fail."""
        done = self.app.command(*words)
        print("  ", *words[:3], "->", done.status, done.err.strip().splitlines()[-3:] if done.status else "")
        return done.status == 0

    def wait_until_settled(self) -> None:
        def is_settled() -> bool:
            shown = self.app.node.client.get("/v1/apps/scribe")
            return shown["state"] != "rolling" and [each["health"] for each in shown["placed"]] == ["healthy"]

        wait_until("the app has one healthy replica", is_settled, limit_s=180)

    def holder(self):
        name = self.app.node.client.get("/v1/apps/scribe")["placed"][0]["node"]
        return next(node for node in self.mesh.nodes if node.name == name)

    def deploy(self) -> None:
        self.app.edit(lines := self.rng.choice(VOLUMES), {"static/site.txt": str(self.count)})
        print("  ", lines)
        if self.attempt("deploy", self.app.folder):
            self.lines = lines
            assert self.app.ask("get", "static/site.txt") == str(self.count)

    def deploy_broken_code(self) -> None:
        self.app.edit(self.rng.choice(VOLUMES), {"scribe.py": "raise SystemExit(1)"})
        assert not self.attempt("deploy", self.app.folder)

    def change_setting(self) -> None:
        self.attempt("apps", "set", "scribe", self.rng.choice([f"env.STEP={self.count}", "volumes={logs: logs}"]))

    def add_replica(self) -> None:
        assert not self.attempt(
            *self.rng.choice([("apps", "scale", "scribe", "--replicas", 2), ("apps", "set", "scribe", "replicas=2")])
        )

    def roll_back(self) -> None:
        self.attempt("apps", "rollback", "scribe", *self.rng.choice([(), ("--to", 1)]))

    def restart(self) -> None:
        self.app.must("apps", "restart", "scribe")

    def stop_and_start(self) -> None:
        self.app.must("apps", "stop", "scribe")
        self.app.must("apps", "start", "scribe")

    def reboot(self) -> None:
        holder = self.holder()
        assert holder.run("down").status == 0
        assert holder.up().status == 0
        self.mesh.settle()

    def cut_power(self) -> None:
        for node in self.mesh.nodes:
            node.destroy()
        for node in self.mesh.nodes:
            node.up()
        self.mesh.settle()

    def drain(self) -> None:
        if len(self.mesh.nodes) > 1:
            self.app.must("nodes", "drain", name := self.holder().name, "--wait")
            self.app.must("nodes", "drain", name, "--off")

    def remove_and_deploy_again(self) -> None:
        self.app.must("apps", "remove", "scribe")
        self.app.edit(self.lines)
        assert self.attempt("deploy", self.app.folder)


OPERATIONS = (
    *[Owner.deploy] * 3,
    Owner.deploy_broken_code,
    Owner.change_setting,
    Owner.add_replica,
    Owner.roll_back,
    Owner.restart,
    Owner.stop_and_start,
    Owner.reboot,
    Owner.cut_power,
    Owner.drain,
    Owner.remove_and_deploy_again,
)


def seeds() -> list[int]:
    """Return the seeds to run. DATA_SEEDS, such as `7,8`, overrides the tier."""
    chosen = os.environ.get("DATA_SEEDS")
    return [int(each) for each in chosen.split(",")] if chosen else list(range(sized(4, full=40)))


@pytest.mark.nightly_except("^0$")
@pytest.mark.parametrize("seed", seeds())
def test_every_acknowledged_write_can_still_be_read(seed: int, tmp_path: Path) -> None:
    require_restic()
    rng = random.Random(seed)
    with scratch() as folder, cluster(folder) as mesh:
        mesh.start(3 if seed % 2 else 1)
        owner = Owner(mesh, tmp_path, rng)
        owner.app.ask("put", "first.txt", "first")
        owner.files["first.txt"] = "first"
        for operation in rng.sample(OPERATIONS, len(OPERATIONS)):
            for _ in range(rng.randrange(4)):
                owner.write()
            print(operation.__name__)
            operation(owner)
            owner.wait_until_settled()
            owner.check()
