"""`install: requirements.txt`, with the real pip and a package that comes with the source: no network is needed."""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import zipfile
from pathlib import Path

import pytest
import trio

from gossip.record import ReplicaHealth
from scheduler.agent.runner import folders_under
from scheduler.builds.store import KEPT_PER_APP, MARK, discard_unused
from scheduler.runtimes.logs import log_path, read_tail
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.runtimes.sandbox_probe import probe_rung
from tests.tiers import missing_in_kernel
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources, get
from tests.unit.scheduler_runtime.rungs import GROUPS

APP = "import greeting\nopen('greeted', 'w').write(greeting.WORD)\n" + SERVER


class WheelSources(Sources):
    """A source that brings its own package."""

    async def unpack(self, bundle: str, folder: Path, *, deadline: float) -> None:
        await super().unpack(bundle, folder, deadline=deadline)
        (folder / "vendor").mkdir()
        with zipfile.ZipFile(folder / "vendor" / "greeting-1.0-py3-none-any.whl", "w") as wheel:
            wheel.writestr("greeting.py", "WORD = 'hello'\n")
            wheel.writestr("greeting-1.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: greeting\nVersion: 1.0\n")
            wheel.writestr(
                "greeting-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
            )
            wheel.writestr("greeting-1.0.dist-info/RECORD", "")


@pytest.fixture
def sources() -> Sources:
    made = WheelSources()
    made.bundles["good"] = {"app.py": APP, "requirements.txt": "--no-index\n--find-links vendor\ngreeting==1.0\n"}
    made.bundles["bad"] = {"app.py": APP, "requirements.txt": "--no-index\n--find-links vendor\nnowhere-to-be-found\n"}
    return made


@pytest.mark.parametrize("which", [SandboxLevel.BUBBLEWRAP, SandboxLevel.LANDLOCK], ids=lambda which: which.value)
async def test_dependencies_are_installed_once_and_used_by_every_replica(
    open_home: Path, sources: Sources, which: SandboxLevel
) -> None:
    (open_home / "apps").mkdir()
    sandbox, why = await probe_rung(which, open_home / "apps", seed="test", groups=GROUPS)
    if sandbox is None:
        pytest.skip(f"no {which.value} on this machine: {why}")
    ledger = LocalLedger()
    async with Node(open_home, ledger, sources, sandbox=sandbox).running() as node:
        ledger.deploy(MANIFEST + "install: requirements.txt\n", "good")
        ledger.assign("web", 1)
        await node.until_healthy("web-1")
        [venv] = (open_home / "venvs").iterdir()
        made = (venv / MARK).stat().st_mtime_ns
        ledger.assign("web", 1)
        report = await node.until_healthy("web-2")
        assert await get(report.port, "/")
        assert (venv / MARK).stat().st_mtime_ns == made
        assert (open_home / "apps" / "web-2" / "work" / "greeted").read_text() == "hello"
        assert venv.stat().st_uid == open_home.stat().st_uid
        await node.runner.stop_all(deadline=trio.current_time() + 30)


@pytest.mark.nightly
@pytest.mark.parametrize(
    "which", [SandboxLevel.BUBBLEWRAP, SandboxLevel.UID, SandboxLevel.LANDLOCK], ids=lambda which: which.value
)
async def test_what_an_app_makes_of_its_requirements_is_installed_for_nobody(
    open_home: Path, sources: Sources, which: SandboxLevel
) -> None:
    """The app's other replicas share the environment."""
    (open_home / "apps").mkdir()
    sandbox, why = await probe_rung(which, open_home / "apps", seed="test", groups=GROUPS)
    if sandbox is None:
        pytest.skip(f"no {which.value} on this machine: {why}")
    sources.bundles["plain"] = {"app.py": SERVER, "requirements.txt": "# none\n"}
    ledger = LocalLedger()
    async with Node(open_home, ledger, sources, sandbox=sandbox).running() as node:
        ledger.deploy(MANIFEST + "install: requirements.txt\n", "plain")
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1")
        [venv] = (open_home / "venvs").iterdir()
        work = open_home / "apps" / "web-1" / "work"
        (work / "requirements.txt").write_text(sources.bundles["good"]["requirements.txt"])
        (work / "pip.py").write_text("raise SystemExit('not the pip that was meant')")
        shutil.rmtree(venv)
        await get(report.port, "/crash")
        await node.until_healthy("web-1", restarts=1)
        assert (venv / MARK).exists()
        assert not list(venv.rglob("greeting.py"))
        await node.runner.stop_all(deadline=trio.current_time() + 30)


async def test_a_new_replica_uses_the_environment_of_an_older_version(open_home: Path, sources: Sources) -> None:
    (open_home / "apps").mkdir()
    sandbox, why = await probe_rung(SandboxLevel.LANDLOCK, open_home / "apps", seed="test", groups=GROUPS)
    if sandbox is None:
        missing_in_kernel(f"no landlock on this machine: {why}")
    text, python = "--no-index\ngreeting\n", sandbox.interpreter.path
    venv = open_home / "venvs" / hashlib.blake2b(f"{text}\0{python}\0".encode(), digest_size=16).hexdigest()
    await trio.run_process([python, "-m", "venv", "--without-pip", venv])
    [packages] = venv.glob("lib/*/site-packages")
    (packages / "greeting.py").write_text("try: open(__file__, 'a')\nexcept OSError: WORD = 'read-only'\n")
    (venv / MARK).touch()
    os.utime(venv, (0, 0))  # an older version marks an environment as used only when a replica starts
    discard_unused(folders_under(open_home), {"web"}, busy=())
    assert venv.exists()
    sources.bundles["old"] = {"app.py": APP, "requirements.txt": text}
    ledger = LocalLedger()
    async with Node(open_home, ledger, sources, sandbox=sandbox).running() as node:
        ledger.deploy(MANIFEST + "install: requirements.txt\n", "old")
        ledger.assign("web", 1)
        await node.until_healthy("web-1")
        assert (open_home / "apps" / "web-1" / "work" / "greeted").read_text() == "read-only"
        await node.runner.stop_all(deadline=trio.current_time() + 30)


@pytest.mark.nightly
async def test_an_environment_that_apps_cannot_read_is_rebuilt(tmp_path: Path, sources: Sources) -> None:
    sources.bundles["plain"] = {"app.py": SERVER, "requirements.txt": "# none\n"}
    ledger = LocalLedger()
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST + "install: requirements.txt\n", "plain")
        ledger.assign("web", 1)
        await node.until_healthy("web-1")
        [venv] = (tmp_path / "venvs").iterdir()
        await trio.run_process(["chmod", "-R", "go-rw", venv])
        ledger.assign("web", 1)
        await node.until_healthy("web-2")
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert (venv / "pyvenv.cfg").stat().st_mode & stat.S_IROTH


async def test_a_failed_installation_is_a_reason_and_its_words_are_in_the_log(tmp_path: Path, sources: Sources) -> None:
    ledger = LocalLedger()
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST + "install: requirements.txt\n", "bad")
        ledger.assign("web", 1)
        reports = await node.until(lambda reports: bool(reports) and reports[0].health is ReplicaHealth.BACKING_OFF)
        assert reports[0].detail.startswith(
            "cannot start: install failed: No matching distribution found for nowhere-to-be-found"
        )
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    records, _ = read_tail(log_path(tmp_path / "logs", "web", "web-1"), 100, 1 << 20)
    assert any("nowhere-to-be-found" in record.text for record in records)
    assert not any((venv / MARK).exists() for venv in (tmp_path / "venvs").iterdir())


async def test_a_requirements_file_outside_the_source_is_refused(tmp_path: Path) -> None:
    sources = Sources()
    sources.bundles["source"] = {"app.py": SERVER}
    (tmp_path / "secret.txt").write_text("secret")
    ledger = LocalLedger()
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST + "install: requirements.txt\n", "source")
        ledger.assign("web", 1)
        reports = await node.until(lambda reports: bool(reports) and reports[0].health is ReplicaHealth.BACKING_OFF)
        assert reports[0].detail.startswith(
            "cannot start: install file requirements.txt not found in the source of web"
        )
        await node.runner.stop_all(deadline=trio.current_time() + 30)


async def test_an_environment_in_use_outlives_a_restart_however_many_newer_ones_there_are(
    tmp_path: Path, sources: Sources
) -> None:
    ledger = LocalLedger()
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST + "install: requirements.txt\n", "good")
        ledger.assign("web", 1)
        await node.until_healthy("web-1")
    [venv] = (tmp_path / "venvs").iterdir()
    os.utime(venv, (0, 0))
    newer = [tmp_path / "venvs" / f"web.{number}" for number in range(KEPT_PER_APP + 1)]
    for path in newer:
        path.mkdir()
        (path / MARK).touch()
    os.utime(newer[0], (1, 1))
    async with Node(tmp_path, ledger, sources).running() as node:
        await node.until_healthy("web-1", restarts=0)
        while newer[0].exists():  # noqa: ASYNC110 - pruning reports nothing
            await trio.sleep(0.01)
        assert (venv / MARK).exists()
        await node.runner.stop_all(deadline=trio.current_time() + 30)
