"""Random operations on apps with data, none of them with the owner's consent to a loss, lose no acknowledged write."""

from __future__ import annotations

import os
import random
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e import images
from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.scribe_app import Scribe
from tests.e2e.scribe_container import ContainerScribe
from tests.tiers import sized
from tests.tools.restic import require_restic
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = pytest.mark.deadline(3000)

STORES = ("app.db", "app.sqlite", "app.json")
FOLDERS = ("", "data/", "static/", "pictures/", "static/photos/")
VOLUMES = (
    "",
    "volumes: {data: data}",
    "volumes: {store: data}",
    "volumes: {data: data, db: {file: STORE}}",
    "volumes: {pictures: pictures, site: {writes: static}}",
    "volumes: {all: {writes: .}}",
    "volumes: {all: {writes: .}, db: {file: STORE}, site: {writes: static}, photos: static/photos, var: data}",
)


PAUSE_S = 0.05
"""Between a visitor's requests."""


class Visitor:
    """Writes to the app at random, and remembers what the app has acknowledged."""

    def __init__(self, app: Scribe, seed: int) -> None:
        self.app, self.rng, self.count = app, random.Random(seed), 0
        self.store = STORES[seed % len(STORES)]
        self.folders = FOLDERS[1:] if seed % 4 >= 2 else FOLDERS  # data in the app's own folder gets a volume for all
        self.rows: dict[str, set[str]] = {}
        self.files: dict[str, str | None] = {}

    def write(self) -> None:
        self.count += 1
        text, choice = f"{self.count:04}", self.rng.random()
        if choice < 0.4:
            if self.app.ask_once("insert", path := self.rng.choice(self.folders[:3]) + self.store, text):
                self.rows.setdefault(path, set()).add(text)
        elif choice < 0.8 or not self.files:
            nested = self.rng.choice(["", f"{self.count // 50}/new/"])
            self.change_file("put", f"{self.rng.choice(self.folders)}{nested}{self.rng.randrange(3)}.png", text)
        else:
            self.change_file("delete", self.rng.choice(sorted(self.files)), None)

    def change_file(self, verb: str, path: str, text: str | None) -> None:
        self.files.pop(path, None)  # without an answer, its content is unknown
        if self.app.ask_once(verb, path, text or ""):
            self.files[path] = text

    def check(self, ask: Callable) -> None:
        for path, rows in self.rows.items():
            if (found := ask("rows", path)) is not None:
                assert rows - set(found) == set(), f"{path} lacks rows"
        if (found := ask("files", ".png")) is not None:
            assert {path: found.get(path) for path in self.files} == self.files

    def visit(self, is_over: threading.Event, may_begin: Callable[[], bool]) -> None:
        while not may_begin() and not is_over.wait(PAUSE_S):
            continue
        while not is_over.wait(PAUSE_S):
            self.write()
            self.check(self.app.ask_once)


class Owner:
    """Changes one app at random."""

    def __init__(self, mesh: Cluster, app: Scribe, seed: int, lines: str = "") -> None:
        self.mesh, self.app, self.rng = mesh, app, random.Random(seed)
        self.visitor = Visitor(app, seed)
        self.lines, self.count = lines, 0
        self.app.deploy(lines, {"static/site.txt": "0"})

    def run(self, operation: Callable[[Owner], None], may_begin: Callable[[], bool] = lambda: True) -> None:
        """Run an operation while the visitor writes and reads."""
        print(operation.__name__)
        self.count += 1
        is_over = threading.Event()
        with ThreadPoolExecutor() as pool:
            visit = pool.submit(self.visitor.visit, is_over, may_begin)
            try:
                operation(self)
                self.wait_until_settled()
            finally:
                is_over.set()
            visit.result()
        self.visitor.check(self.app.ask)

    def shown(self) -> dict:
        return self.app.node.client.get(f"/v1/apps/{self.app.name}")

    def choose_volumes(self) -> str:
        return self.rng.choice(VOLUMES).replace("STORE", self.visitor.store)

    def attempt(self, *words: object) -> bool:
        """Run a command that the mesh may refuse, or whose release may fail."""
        done = self.app.command(*words)
        print("  ", *words[:3], "->", done.status, done.err.strip().splitlines()[-3:] if done.status else "")
        return done.status == 0

    def wait_until_settled(self) -> None:
        def is_settled() -> bool:
            shown = self.shown()
            return shown["state"] != "rolling" and [each["health"] for each in shown["placed"]] == ["healthy"]

        wait_until("the app has one healthy replica", is_settled, limit_s=180)

    def holder(self):
        name = self.shown()["placed"][0]["node"]
        return next(node for node in self.mesh.nodes if node.name == name)

    def deploy(self) -> None:
        self.app.edit(lines := self.choose_volumes(), {"static/site.txt": str(self.count)})
        print("  ", lines)
        if self.attempt("deploy", self.app.folder):
            self.lines = lines
            assert self.app.ask("get", "static/site.txt") == str(self.count)

    def deploy_broken_code(self) -> None:
        self.app.edit(self.choose_volumes(), {"scribe.py": "raise SystemExit(1)"})
        assert not self.attempt("deploy", self.app.folder)

    def change_setting(self) -> None:
        setting = self.rng.choice([f"env.STEP={self.count}", "volumes={logs: logs}"])
        self.attempt("apps", "set", self.app.name, setting)

    def add_replica(self) -> None:
        verb, *words = self.rng.choice([("scale", "--replicas", 2), ("set", "replicas=2")])
        assert not self.attempt("apps", verb, self.app.name, *words)

    def roll_back(self) -> None:
        self.attempt("apps", "rollback", self.app.name, *self.rng.choice([(), ("--to", 1)]))

    def restart(self) -> None:
        self.app.must("apps", "restart", self.app.name)

    def stop_and_start(self) -> None:
        self.app.must("apps", "stop", self.app.name)
        self.app.must("apps", "start", self.app.name)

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

    def take_snapshot(self) -> None:
        self.attempt("volumes", "snapshot", self.app.name)

    def remove_and_deploy_again(self) -> None:
        self.app.must("apps", "remove", self.app.name)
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
    Owner.take_snapshot,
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
    with scratch() as folder, cluster(folder) as mesh:
        mesh.start(3 if seed % 2 else 1)
        owner = Owner(mesh, Scribe(mesh.nodes[0], tmp_path, "scribe"), seed)
        owner.app.ask("insert", path := f"data/{owner.visitor.store}", "first")
        owner.visitor.rows[path] = {"first"}
        for operation in owner.rng.sample(OPERATIONS, len(OPERATIONS)):
            owner.run(operation)


def set_variable(owner: Owner) -> None:
    owner.app.must("apps", "set", owner.app.name, f"env.STEP={owner.count}")


@pytest.mark.nightly
@pytest.mark.parametrize("operation", [set_variable, Owner.deploy, Owner.restart, Owner.drain])
@pytest.mark.parametrize("seed", seeds())
def test_an_app_keeps_a_first_write_that_comes_after_its_successor_is_placed(seed, operation, tmp_path: Path) -> None:
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        mesh.start(2 if seed % 2 or operation is Owner.drain else 1)
        owner = Owner(mesh, Scribe(mesh.nodes[0], tmp_path, "scribe"), seed, VOLUMES[seed // 2 % 2])
        owner.run(operation, may_begin=lambda: len(owner.shown()["placed"]) > 1)
        owner.run(Owner.restart)


@pytest.mark.nightly
@pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))
@pytest.mark.parametrize("seed", seeds()[:2])
def test_a_container_keeps_every_acknowledged_write_in_its_volume(seed: int, tmp_path: Path) -> None:
    require_own_network()
    require_restic()
    changes_volumes = (Owner.deploy, Owner.deploy_broken_code, Owner.change_setting)
    operations = [set_variable, *(each for each in OPERATIONS if each not in changes_volumes)]
    with scratch() as folder, cluster(folder) as mesh:
        mesh.start(2 if seed % 2 else 1)
        owner = Owner(mesh, ContainerScribe(mesh.nodes[0], tmp_path, "scribe"), seed, "volumes: {data: /data}")
        for operation in owner.rng.sample(operations, len(operations)):
            owner.run(operation)
        assert owner.visitor.rows
