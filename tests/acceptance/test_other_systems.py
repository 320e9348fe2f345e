"""The command as a remote client, under a stand-in for macOS and Windows that lacks the names of Linux."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Daemon, Done, cluster

ROOT = Path(__file__).resolve().parents[2]
MANIFEST = "\ufeffname: site\r\ncommand: python -m http.server $PORT\r\ninstall: requirements.txt\r\n"
SYSTEMS = ("macos", "windows")


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            yield made.start(1)[0]
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="module")
def remote(node: Daemon) -> dict[str, str]:
    """The environment of a remote client."""
    token = node.run("auth", "tokens", "create", "laptop", "--scope", "admin").out.strip()
    return {"FREECLOUD_NODE": f"http://{node.addresses['http']}", "FREECLOUD_TOKEN": token}


@pytest.fixture(scope="module")
def deployed(remote: dict[str, str], tmp_path_factory: pytest.TempPathFactory) -> Done:
    """One deploy from the Windows stand-in, which also lacks everything that the macOS one lacks."""
    folder = tmp_path_factory.mktemp("site")
    for name, text in {"app.yaml": MANIFEST, "requirements.txt": "", ".env": "KEY=1"}.items():
        (folder / name).write_bytes(text.encode())
    return run("windows", "deploy", "--manifest", str(folder / "app.yaml"), HOME=str(folder), **remote)


def run(system: str, *words: str, stdin: str = "", **variables: str) -> Done:
    done = subprocess.run(
        [sys.executable, "-m", "tests.tools.other_system", system, *words],
        input=stdin,
        capture_output=True,
        text=True,
        timeout=120,
        cwd=ROOT,
        env={"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1", **variables},
        check=False,
    )
    assert "Traceback" not in done.stderr, done.stderr
    return Done(done.returncode, done.stdout, done.stderr)


@pytest.mark.parametrize("system", SYSTEMS)
def test_a_misspelt_command_is_corrected(system: str) -> None:
    done = run(system, "statsu")  # loads every parser
    assert (done.status, "did you mean `freecloud status`" in done.err) == (2, True)


@pytest.mark.parametrize("system", SYSTEMS)
def test_commands_that_need_a_local_daemon_say_that_it_needs_linux(system: str, tmp_path: Path) -> None:
    for words, status in ((["up"], 2), (["join", "token"], 2), (["demo"], 2), (["down"], 5), (["doctor"], 5)):
        done = run(system, *words, HOME=str(tmp_path))
        assert (done.status, "the daemon runs on Linux only" in done.err) == (status, True), done
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("system", SYSTEMS)
def test_remote_commands_work(system: str, remote: dict[str, str], deployed: Done) -> None:
    assert (deployed.status, ".env is included in the deploy" in deployed.err) == (0, True), deployed
    assert "site" in run(system, "apps", "list", **remote).out
    assert run(system, "secrets", "set", "KEY", stdin="value\r\n", **remote).status == 0
    assert "the mesh has a quorum" in run(system, "doctor", **remote).out


def test_doctor_accepts_a_state_directory_with_an_apps_dependencies(node: Daemon, deployed: Done) -> None:
    assert list((node.home / "venvs").iterdir()), deployed
    report = node.run("doctor").out
    assert "ok the state directory is private" in report
    assert "ok note: only one node" in report
    assert "site: the source" not in report
