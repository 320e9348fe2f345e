"""Saved builds through a node's runner, with real sandboxes and installers. A directory stands in for the bucket."""

from __future__ import annotations

import json
import os
import shutil
import sys
from pathlib import Path

import pytest
import trio

from daemon.apps.packages.channel import Channel
from daemon.apps.packages.locks import key_prefix
from daemon.apps.packages.source import package_source
from gossip.record import ReplicaHealth
from mesh.errors import MissingError, UnavailableError
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.runner import folders_under
from scheduler.builds import portable
from scheduler.builds.portable import PortableBuilds
from scheduler.runtimes.runtime import NodeAppLimits
from scheduler.runtimes.sandbox import SandboxLevel
from tests.tools.conda_channel import conda_channel
from tests.tools.package_index import package_index
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources
from tests.unit.scheduler_runtime.test_builds import VendoredSources, log_of, needs_npm, rung

KEY = "a" * 32
RANDOM = "od -An -N8 -tx8 /dev/urandom > id"


class Saved:
    """A double of the bucket."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    async def fetch(self, name: str, into: Path) -> bool:
        if not (self.folder / name).exists():
            return False
        shutil.copy(self.folder / name, into)
        return True


def has_settled(reports, replica_id: str) -> bool:
    return any(each.replica_id == replica_id and each.health is not ReplicaHealth.STARTING for each in reports)


async def serve(
    home: Path, saved: Saved, sources: Sources, keys: str, *, which=None, look=lambda work: None, **options
) -> tuple[dict[str, str], list[str]]:
    """Start two replicas in turn on an empty disk, and save their build. Return its names and the first one's log."""
    remove_tree(home)
    home.mkdir(mode=0o711)
    sandbox = await rung(which, home) if which else None
    async with Node(home, LocalLedger(), sources, sandbox=sandbox, saved_builds=saved, **options).running() as node:
        node.ledger.deploy(MANIFEST + keys, "source")
        for _ in range(2):
            replica = node.ledger.assign("web", 1)
            reports = await node.until(lambda reports, last=replica: has_settled(reports, last))
            assert reports[-1].health is ReplicaHealth.HEALTHY, (reports[-1].detail, log_of(home, replica))
        names = node.runner.portable_builds()
        for name in names.keys() - {path.name for path in saved.folder.iterdir()}:
            await node.runner.pack_build(name, saved.folder / name)
        look(home / "apps" / "web-1" / "work")
        await node.runner.stop_all(deadline=trio.current_time() + 30)
        assert node.runner.portable_builds() == {}
    assert not [line for line in log_of(home, "web-2") if line.startswith("==> ")]
    return names, log_of(home)


def steps(log: list[str]) -> list[str]:
    return [line.removeprefix("==> ") for line in log if line.startswith("==> ")]


@pytest.mark.nightly
@pytest.mark.parametrize("which", [SandboxLevel.BUBBLEWRAP, SandboxLevel.UID], ids=lambda which: which.value)
async def test_a_wiped_node_restores_a_pip_install_with_valid_bytecode(
    open_home: Path, tmp_path: Path, which: SandboxLevel, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, saved, keys = open_home / "home", Saved(tmp_path), f"install: requirements.txt\nbuild: {RANDOM}\n"
    sources = VendoredSources({"app.py": "import greeting\n" + SERVER, "requirements.txt": "greeting\n"})
    with package_index() as index:
        monkeypatch.setenv("PIP_INDEX_URL", index.pip_url)
        names, _ = await serve(home, saved, sources, keys, which=which)
    restored, log = await serve(home, saved, Sources(), keys, which=which)
    assert restored == names and list(names.values()) == ["web", "web"]
    assert steps(log) == ["Restoring the saved Python environment", "Restoring the saved build"]
    [venv] = (home / "venvs").iterdir()
    imported = await trio.run_process([venv / "bin" / "python", "-Bvc", "import greeting"], capture_stderr=True)
    assert b".pyc matches " + os.fsencode(next(venv.rglob("greeting.py"))) in imported.stderr

    changed, log = await serve(home, saved, sources, keys + "env: {MODE: new}\n", which=which)
    assert len(changed.keys() & names.keys()) == 1
    assert "<== install skipped: the dependencies have not changed" in log


@pytest.mark.nightly
async def test_a_wiped_node_restores_uv_and_its_environment(
    open_home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from tests.acceptance.test_builds import add_uv

    project = '[project]\nname = "web"\nversion = "1"\nrequires-python = ">=3.9"\n'
    lock = 'version = 1\nrequires-python = ">=3.9"\n[[package]]\nname = "web"\nversion = "1"\nsource = {virtual = "."}'
    server = "import subprocess; subprocess.run(['uv', 'run', 'true'], check=True)\n" + SERVER
    sources = VendoredSources({"app.py": server, "pyproject.toml": project, "uv.lock": lock})
    (tmp_path / "saved").mkdir()
    home, saved = open_home / "home", Saved(tmp_path / "saved")
    with package_index() as index:
        add_uv(index, tmp_path / "wheels")
        monkeypatch.setenv("PIP_INDEX_URL", index.pip_url)
        names, _ = await serve(home, saved, sources, "install: uv.lock\n", which=SandboxLevel.BUBBLEWRAP)
    restored, log = await serve(home, saved, Sources(), "install: uv.lock\n", which=SandboxLevel.BUBBLEWRAP)
    assert restored == names
    assert steps(log) == [f"Restoring the saved {part}" for part in ("package manager", "Python environment", "build")]


@pytest.mark.nightly
@needs_npm
async def test_a_wiped_node_restores_node_modules(open_home: Path, tmp_path: Path) -> None:
    package = json.dumps({"dependencies": {"greeting": "file:vendor/greeting.tgz"}})
    server = "import subprocess; subprocess.run('greet', check=True)\n" + SERVER
    sources, saved = VendoredSources({"app.py": server, "package.json": package}), Saved(tmp_path)
    await serve(open_home / "home", saved, sources, "install: package.json\n", which=SandboxLevel.UID)
    _, log = await serve(open_home / "home", saved, Sources(), "install: package.json\n", which=SandboxLevel.UID)
    assert steps(log) == ["Restoring the saved build"]


@pytest.mark.nightly
async def test_saved_packages_need_no_lock_and_no_channel(open_home: Path, tmp_path: Path) -> None:
    home, saved, keys = open_home / "home", Saved(tmp_path), 'packages: [tool]\nversions: {go: "9"}\n'
    sources = VendoredSources({"app.py": "import os; assert not os.system('tool && go')\n" + SERVER})

    async def resolve(plan, platform, missing):
        return await channel.resolve(f"{key_prefix(plan.packages)} {platform}", plan.packages, platform, missing)

    async def no_link(*_):
        raise UnavailableError("no trusted node is connected")

    with conda_channel() as forge:
        forge.publish("tool", "1.0")
        forge.publish("go-nocgo", "9.0", {"bin/go": "#!/bin/sh\n"})
        channel = Channel(home / "packages", forge.url)
        options = {"which": SandboxLevel.UID, "packages": package_source(lambda: (channel, resolve))}
        names, _ = await serve(home, saved, sources, keys, **options)
        forge.downloads.clear()
        changed, _ = await serve(home, saved, sources, keys + "env: {MODE: new}\n", **options)
        assert len(changed.keys() & names.keys()) == 1 and not forge.downloads
    options["packages"] = package_source(lambda: (channel, no_link))
    restored, log = await serve(home, saved, Sources(), keys, **options)
    assert restored == names
    assert steps(log) == ["Restoring the saved conda-forge environment", "Restoring the saved build"]


async def test_a_build_is_restored_unless_its_archive_is_bad_or_a_secret_has_changed(tmp_path: Path) -> None:
    (tmp_path / "saved").mkdir()
    home, saved, ids = tmp_path / "home", Saved(tmp_path / "saved"), []
    keys = f"build: {RANDOM}; ln -s id link\nsecrets: [TOKEN]\n"

    async def start(sources: Sources, token: str) -> tuple[dict[str, str], list[str]]:
        return await serve(
            home, saved, sources, keys, look=lambda work: ids.append((work / "link").read_text()), TOKEN=token
        )

    names, _ = await start(VendoredSources(), "one")
    assert (await start(Sources(), "one"))[0] == names and ids[0] == ids[1]
    [archive] = saved.folder.iterdir()
    archive.write_bytes(archive.read_bytes()[:-50])
    _, log = await start(VendoredSources(), "one")
    assert steps(log)[0].startswith("Warning: cannot use the saved build: ") and ids[2] != ids[0]
    assert not (await start(VendoredSources(), "two"))[0].keys() & names.keys()


async def test_a_restarted_daemon_lists_the_builds_of_adopted_replicas(tmp_path: Path) -> None:
    ledger, saved = LocalLedger(), Saved(tmp_path / "saved")
    async with Node(tmp_path, ledger, VendoredSources(), saved_builds=saved).running() as node:
        ledger.deploy(MANIFEST + "build: 'true'\n", "source")
        await node.until_healthy(ledger.assign("web", 1))
        names = node.runner.portable_builds()
    async with Node(tmp_path, ledger, Sources(), saved_builds=saved).running() as node:
        assert node.runner.portable_builds() == names != {}
        with pytest.raises(MissingError):
            await node.runner.pack_build("another", tmp_path / "archive")
        await node.runner.stop_all(deadline=trio.current_time() + 30)


def portable_builds(home: Path, interpreter: str = sys.executable, key: bytes = b"") -> PortableBuilds:
    return PortableBuilds(Saved(home), folders_under(home), Path(interpreter), NodeAppLimits(), key)


async def test_a_name_depends_on_the_node_and_its_image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    image = tmp_path / "packages"
    monkeypatch.setattr(portable, "SYSTEM_FILES", (str(image),))
    image.write_text("libssl 3.0")
    nodes = [portable_builds(tmp_path), portable_builds(tmp_path), portable_builds(tmp_path / "other")]
    nodes += [portable_builds(tmp_path, "/bin/sh"), portable_builds(tmp_path, key=b"other")]
    names = [await node._name("web", KEY) for node in nodes]
    image.write_text("libssl 3.1")
    names.append(await portable_builds(tmp_path)._name("web", KEY))
    assert names[0] == names[1] and len(set(names)) == len(names) - 1
