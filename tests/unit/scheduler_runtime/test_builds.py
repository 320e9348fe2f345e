"""`build:` and `install:` through a node's runner, with real sandboxes and tools."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest
import trio

from gossip.record import ReplicaHealth
from scheduler.agent.disk_watch import DiskWatch
from scheduler.builds import workspace
from scheduler.builds.programs import SYSTEM_PATH, has_system_program
from scheduler.runtimes.logs import log_path, read_tail
from scheduler.runtimes.sandbox import Sandbox, SandboxLevel
from tests.e2e.mounts import PowerDisk
from tests.tools.package_index import npm_tarball, wheel
from tests.unit.scheduler_runtime import rungs
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources, get

RUNGS = pytest.mark.parametrize(
    "which", [SandboxLevel.BUBBLEWRAP, SandboxLevel.UID, SandboxLevel.LANDLOCK], ids=lambda which: which.value
)
needs_npm = pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed")


class VendoredSources(Sources):
    """One source, "source", with a wheel and an npm package in vendor/."""

    def __init__(self, files: dict[str, str] | None = None) -> None:
        super().__init__()
        self.bundles["source"] = {"app.py": SERVER, **(files or {})}

    async def unpack(self, bundle: str, folder: Path, *, deadline: float) -> None:
        await super().unpack(bundle, folder, deadline=deadline)
        (folder / "vendor").mkdir()
        (folder / "vendor" / "greeting-1.0-py3-none-any.whl").write_bytes(wheel("1.0"))
        (folder / "vendor" / "greeting.tgz").write_bytes(npm_tarball())


async def rung(which: SandboxLevel, home: Path) -> Sandbox:
    (home / "apps").mkdir()
    return await rungs.rung(which, home)


def log_of(home: Path, replica_id: str = "web-1") -> list[str]:
    return [record.text for record in read_tail(log_path(home / "logs", "web", replica_id), 200, 1 << 20)[0]]


def start(node: Node, keys: str, replicas: int = 1) -> None:
    release = node.ledger.deploy(MANIFEST + keys, "source")
    for _ in range(replicas):
        node.ledger.assign("web", release)


async def failure_of(home: Path, keys: str, files: dict[str, str] | None = None) -> str:
    async with Node(home, LocalLedger(), VendoredSources(files)).running() as node:
        start(node, keys)
        reports = await node.until(lambda reports: bool(reports) and reports[0].health is ReplicaHealth.BACKING_OFF)
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    return reports[0].detail


@RUNGS
@pytest.mark.nightly_except("bubblewrap", "landlock")
async def test_replicas_get_their_own_copy_of_one_build(open_home: Path, which: SandboxLevel) -> None:
    build = 'od -An -N8 -tx8 /dev/urandom > id; echo "$MODE $TOKEN" | tee seen; ln -s "$PWD/id" link; mkfifo pipe'
    keys = f"build: {json.dumps(build)}\nenv: {{MODE: fast}}\nsecrets: [TOKEN]\n"
    sandbox = await rung(which, open_home)
    async with Node(open_home, LocalLedger(), VendoredSources(), sandbox=sandbox, TOKEN="top-secret").running() as node:
        start(node, keys, replicas=2)
        first = await node.until_healthy("web-1")
        await node.until_healthy("web-2")
        work = [open_home / "apps" / f"web-{number}" / "work" for number in (1, 2, 3)]
        made = (work[0] / "id").read_text()
        assert (work[0] / "seen").read_text() == "fast top-secret\n"
        assert (work[0] / "id").stat().st_uid == (sandbox.owner_of("web-1") or os.getuid())
        (work[0] / "id").write_text("changed")
        await get(first.port, "/crash")
        node.ledger.assign("web", 1)
        await node.until_healthy("web-1", restarts=1)
        await node.until_healthy("web-3")
        assert [(folder / "link").read_text() for folder in work] == ["changed", made, made]
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    lines = [line for number in (1, 2, 3) for line in log_of(open_home, f"web-{number}")]
    assert lines.count("fast ****") == 1
    assert [line[:3] for line in lines if line.startswith(("==> ", "<== "))] == ["==>", "<=="]


@RUNGS
@pytest.mark.nightly_except("uid")
async def test_a_build_cannot_write_to_another_apps_cache(open_home: Path, which: SandboxLevel) -> None:
    ledger = LocalLedger()
    async with Node(open_home, ledger, VendoredSources(), sandbox=await rung(which, open_home)).running() as node:
        ledger.deploy(MANIFEST.replace("web", "other") + "build: mkdir $PIP_CACHE_DIR\n", "source")
        ledger.assign("other", 1)
        await node.until_healthy("other-1")
        theirs = open_home / "builds" / "other" / "cache" / "pip"
        start(node, f"build: mkdir $PIP_CACHE_DIR; touch {theirs}/planted || echo refused\n")
        await node.until_healthy("web-1")
        assert "refused" in log_of(open_home)
        assert not list(theirs.iterdir())
        await node.runner.stop_all(deadline=trio.current_time() + 30)


async def test_a_failed_build_names_the_tools_error(tmp_path: Path) -> None:
    detail = await failure_of(tmp_path, "build: |\n  python -c 'import nothing'\n  echo never\n")
    assert "build failed: ModuleNotFoundError: No module named 'nothing'" in detail
    assert "never" not in log_of(tmp_path)


async def test_a_build_that_takes_too_long_is_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workspace, "STEP_S_MAX", 0.1)
    assert "build failed: timed out after 0.1 s" in await failure_of(tmp_path, "build: sleep 600\n")


async def test_a_build_that_writes_too_many_files_is_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workspace, "FILES_MAX", 10)
    monkeypatch.setattr(workspace, "RENEW_EVERY_S", 0.1)
    detail = await failure_of(tmp_path, "build: touch $(seq 20); head -c 2M /dev/zero > big; sleep 600\n")
    assert "build failed: file limit exceeded" in detail


async def test_output_arrives_while_the_build_runs_and_removal_stops_it(tmp_path: Path) -> None:
    async with Node(tmp_path, LocalLedger(), VendoredSources()).running() as node:
        start(node, "build: echo $$; exec sleep 600\n")
        while not (pids := [line for line in log_of(tmp_path) if line.isdigit()]):  # noqa: ASYNC110 - a file
            await trio.sleep(0.05)
        node.ledger.unassign("web-1")
        await node.until_gone()
    assert not await trio.Path(f"/proc/{pids[0]}").exists()
    assert log_of(tmp_path)[-1] == "<== build was interrupted"


async def test_what_a_build_adds_does_not_count_against_the_disk_limit(tmp_path: Path) -> None:
    async with Node(tmp_path, LocalLedger(), VendoredSources()).running() as node:
        start(node, "build: head -c 4M /dev/urandom > large\n")
        await node.until_healthy("web-1")
        work = tmp_path / "apps" / "web-1" / "work"
        watch = DiskWatch((work,), 1 << 20)
        assert watch.look() is None
        (work / "own").write_bytes(os.urandom(2 << 20))
        assert "disk limit exceeded" in str(watch.look())
        await node.runner.stop_all(deadline=trio.current_time() + 30)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"pyproject.toml": "[project]\nname = \n"}, "cannot use pyproject.toml: Invalid value (at line 2"),
        ({"pyproject.toml": "[tool.ruff]\n"}, "neither a [project] nor a [tool.poetry] table"),
        ({"package.json": '{\n"name": }'}, "package.json is not valid JSON: Expecting value: line 2"),
    ],
)
async def test_an_invalid_install_file_is_named(tmp_path: Path, files: dict[str, str], expected: str) -> None:
    assert expected in await failure_of(tmp_path, f"install: {next(iter(files))}\n", files)


@pytest.mark.nightly
async def test_a_wheel_in_the_source_needs_no_leading_dot(tmp_path: Path) -> None:
    sources = VendoredSources({"requirements.txt": "--no-index\nvendor/greeting-1.0-py3-none-any.whl\n"})
    async with Node(tmp_path, LocalLedger(), sources).running() as node:
        start(node, "install: requirements.txt\nbuild: python -c 'import greeting; print(greeting.VERSION)'\n")
        await node.until_healthy("web-1")
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert "1.0" in log_of(tmp_path)


@pytest.mark.nightly
async def test_a_build_can_add_packages_with_pip(open_home: Path) -> None:
    sources = VendoredSources({"app.py": "import greeting\n" + SERVER})
    sandbox = await rung(SandboxLevel.BUBBLEWRAP, open_home)
    async with Node(open_home, LocalLedger(), sources, sandbox=sandbox).running() as node:
        start(node, "build: pip install --no-index vendor/*.whl\n")
        await node.until_healthy("web-1", restarts=0)
        await node.runner.stop_all(deadline=trio.current_time() + 30)


@pytest.mark.skipif(not PowerDisk.works(), reason="it needs root, loop devices and mkfs.ext4")
@pytest.mark.parametrize("keys", ["", "build: pip install --no-index vendor/*.whl\n"], ids=["unpacked", "built"])
async def test_a_power_cut_after_a_deploy_leaves_no_empty_source_file(open_home, keys):
    def sources():
        return {path: path.read_bytes() for path in disk.folder.rglob("*.py")}

    disk = PowerDisk(open_home / "disk")
    disk.make(256 << 20)
    try:
        async with Node(disk.folder, LocalLedger(), VendoredSources()).running() as node:
            start(node, keys)
            await node.until_healthy("web-1")
            os.link(disk.folder / "apps/web-1/work/app.py", disk.folder / "replica.py")  # a stop renames its folder
            await node.runner.stop_all(deadline=trio.current_time() + 30)
        before = sources()
        assert before[disk.folder / "replica.py"] == SERVER.encode()
        with (disk.folder / "other").open("w") as file:
            os.fsync(file.fileno())  # commits the journal, with the names of all new files
        disk.cut()
        disk.restore()
        assert sources() == before
    finally:
        disk.remove()


@pytest.mark.nightly
async def test_a_project_that_is_a_package_gets_its_scripts(tmp_path: Path) -> None:
    backend = """
import shutil
def build_wheel(folder, *arguments, **options):
    return shutil.copy("../vendor/greeting-1.0-py3-none-any.whl", folder).rpartition("/")[2]
"""
    pyproject = """
project = { name = "greeting", version = "1.0", scripts = { greeting = "greeting:main" } }
build-system = { requires = [], build-backend = "backend", backend-path = ["."] }
"""
    ledger, sources = LocalLedger(), VendoredSources({"api/pyproject.toml": pyproject, "api/backend.py": backend})
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy("name: web\ncommand: greeting\ninstall: api/pyproject.toml\n", "source")
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1", restarts=0)
        assert json.loads(await get(report.port, "/"))["greeting"] == "1.0"
        await node.runner.stop_all(deadline=trio.current_time() + 30)


@RUNGS
@pytest.mark.nightly_except("bubblewrap")
@pytest.mark.skipif(not has_system_program("npm", SandboxLevel.BUBBLEWRAP), reason="npm is not installed under /usr")
async def test_node_from_a_version_manager_runs_npm_ci(
    open_home: Path, which: SandboxLevel, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The version manager is a double: a launcher script, and a copy of the system's Node.js in nvm's layout."""
    prefix, shims, home = open_home / "versions" / "20", open_home / "shims", open_home / "home"
    for folder in (prefix / "bin", shims, home):
        folder.mkdir(parents=True)
    shutil.copy(str(shutil.which("node", path=":".join(SYSTEM_PATH))), prefix / "bin" / "node")
    (shims / "node").write_text(f'#!/bin/sh\nexec {prefix}/bin/node "$@"\n')
    (shims / "node").chmod(0o755)
    monkeypatch.setenv("PATH", f"{shims}:{os.environ['PATH']}")
    dependencies = {"dependencies": {"greeting": "file:vendor/greeting.tgz"}}
    locked = {"version": "1.0.0", "resolved": "file:vendor/greeting.tgz"}
    lock = {"lockfileVersion": 3, "packages": {"": dependencies, "node_modules/greeting": locked}}
    sources = VendoredSources({"package.json": json.dumps(dependencies), "package-lock.json": json.dumps(lock)})
    ledger = LocalLedger()
    async with Node(home, ledger, sources, sandbox=await rung(which, home)).running() as node:
        command = "node -p \"require('greeting') + process.execPath\" && python app.py"
        ledger.deploy(f"name: web\ninstall: package.json\ncommand: {json.dumps(command)}\n", "source")
        ledger.assign("web", 1)
        await node.until_healthy("web-1", restarts=0)
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert "==> Installing dependencies from package.json with npm ci" in log_of(home)
    assert f"hello from npm{prefix}/bin/node" in log_of(home)


async def deploy_while_running(node: Node, build: str) -> None:
    """Deploy a second release to a node that runs the first, and wait until its early build has printed "early"."""
    start(node, "")
    await node.until_healthy("web-1")
    node.ledger.deploy(MANIFEST + f"build: {json.dumps(build)}\n", "source")
    log = trio.Path(node.home / "builds" / "web" / "early" / "output.log")
    while not await log.exists() or " o early" not in await log.read_text():  # noqa: ASYNC110 - a file
        await trio.sleep(0.02)


async def test_a_node_builds_the_next_release_before_it_is_assigned(tmp_path: Path) -> None:
    async with Node(tmp_path, LocalLedger(), VendoredSources()).running() as node:
        await deploy_while_running(node, "echo early; echo once >> $PIP_CACHE_DIR")
        node.ledger.assign("web", 2)
        await node.until_healthy("web-2", restarts=0)
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert log_of(tmp_path, "web-2").count("early") == 1
    assert "early" not in log_of(tmp_path, "web-1")
    assert (tmp_path / "builds" / "web" / "cache" / "pip").read_text() == "once\n"


async def test_an_early_build_that_has_failed_is_repeated(tmp_path: Path) -> None:
    async with Node(tmp_path, LocalLedger(), VendoredSources()).running() as node:
        await deploy_while_running(node, "test -e $PIP_CACHE_DIR || { touch $PIP_CACHE_DIR; echo early; exit 1; }")
        await node.runner._around.builder._early["web"].done.wait()
        node.ledger.assign("web", 2)
        await node.until_healthy("web-2", restarts=0)
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert not [line for line in log_of(tmp_path, "web-2") if "failed" in line]


async def test_a_replica_shows_the_error_of_the_early_build_that_it_waits_for(tmp_path: Path) -> None:
    async with Node(tmp_path, LocalLedger(), VendoredSources()).running() as node:
        await deploy_while_running(node, "echo early; until test -e $PIP_CACHE_DIR; do sleep 0.02; done; nothing")
        node.ledger.assign("web", 2)
        while "early" not in log_of(tmp_path, "web-2"):  # noqa: ASYNC110 - a file
            await trio.sleep(0.02)
        (tmp_path / "builds" / "web" / "cache" / "pip").touch()
        reports = await node.until(lambda reports: reports[-1].health is ReplicaHealth.BACKING_OFF)
        assert "nothing: not found" in reports[-1].detail
        await node.runner.stop_all(deadline=trio.current_time() + 30)


async def test_an_early_build_stops_when_its_release_is_replaced(tmp_path: Path) -> None:
    async with Node(tmp_path, LocalLedger(), VendoredSources()).running() as node:
        await deploy_while_running(node, "echo early; exec sleep 600")
        node.ledger.assign("web", node.ledger.deploy(MANIFEST + "build: echo next\n", "source"))
        await node.until_healthy("web-2", restarts=0)
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert "early" not in log_of(tmp_path, "web-2")


async def test_poetry_run_runs_the_command(tmp_path: Path) -> None:
    sources = VendoredSources({"pyproject.toml": '[tool.poetry]\nname = "web"\npackage-mode = false\n'})
    async with Node(tmp_path, LocalLedger(), sources).running() as node:
        keys = "install: pyproject.toml\nbuild: poetry install && poetry run echo built\n"
        node.ledger.deploy(MANIFEST.replace("python", "poetry run python") + keys, "source")
        node.ledger.assign("web", 1)
        await node.until_healthy("web-1", restarts=0)
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert "built" in log_of(tmp_path)


async def test_only_the_databases_password_is_masked(tmp_path: Path) -> None:
    values = {"FREECLOUD_DB_HOST": "127.0.0.1", "FREECLOUD_DB_PASSWORD": "top-secret"}
    node = Node(tmp_path, LocalLedger(), VendoredSources())

    async def open_secrets(names: tuple[str, ...]) -> dict[str, str]:
        return values

    node.runner._around.builder._open_secrets = open_secrets
    async with node.running():
        start(node, "build: echo $FREECLOUD_DB_HOST $FREECLOUD_DB_PASSWORD; exit 1\nsecrets: [TOKEN]\n")
        await node.until(lambda reports: bool(reports) and reports[0].health is ReplicaHealth.BACKING_OFF)
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert "127.0.0.1 ****" in log_of(tmp_path)
