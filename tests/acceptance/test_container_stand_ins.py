"""The daemon in user and PID namespaces, which stand in for containers. `test_image.py` runs real ones."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from scheduler.runtimes.procfs import numbers_in
from tests.e2e import container_app
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.old_versions import unpack

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="mapping user ids needs root")]

ROOT = Path(__file__).resolve().parents[2]
REMAPPED = (sys.executable, "-m", "tests.e2e.user_namespace")
WITHOUT_MOUNTS = ("setpriv", "--bounding-set=-sys_admin")
WITHOUT_LANDLOCK = (sys.executable, "-m", "tests.e2e.without_landlock")
AS_PID_1 = ("unshare", "--pid", "--fork", "--mount-proc", "--kill-child")

PROBE = """
import pathlib, sys, trio
from scheduler.runtimes.sandbox_probe import probe_ladder
from scheduler.runtimes.sandbox_report import explain, inspect_machine
home = pathlib.Path(sys.argv[1])
probed = trio.run(lambda: probe_ladder(home / "apps", seed="test"))
print(*explain(probed, inspect_machine(home)).warnings(), sep="\\n")
"""


@pytest.fixture
def folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as made:
        Path(made).chmod(0o711)
        yield Path(made)


def children(pid: int) -> list[int]:
    return numbers_in(f"/proc/{pid}/task/{pid}/children")


def test_a_first_process_with_remapped_ids_runs_apps_reaps_them_and_stops_them(folder: Path) -> None:
    (folder / "web").mkdir()
    shutil.copy(container_app.__file__, folder / "web/app.py")
    (folder / "web/app.yaml").write_text("name: web\ncommand: python app.py\n")
    node = Daemon("n1", folder / "home")
    inside = Daemon("n1", node.home, prefix=(*REMAPPED, "65535", *AS_PID_1), environment={"FREECLOUD_SANDBOX": "uid"})
    with inside.begin("up") as container:
        try:
            node.addresses = wait_until("the node answers", node.status)["node"]["addresses"]
            [init] = children(container.pid)
            done = node.run("deploy", "--manifest", str(folder / "web/app.yaml"))
            assert done.status == 0, done.err
            private = [str(node.home / "logs"), str(node.home / "identity")]
            answer = json.loads(node.get("web", "/?" + ",".join([*private, "/etc/passwd"]))[2])
            assert 1000 < answer["uid"] < 65534
            assert answer["readable"] == ["/etc/passwd"]
            # The shims of the sandbox check have ended; a zombie would still be listed.
            wait_until("only the daemon and the app's shim remain", lambda: len(children(init)) == 2)
            os.kill(init, signal.SIGTERM)
            assert container.wait(60) == 0
        finally:
            container.kill()
        assert "its apps stop with the container" in "".join(container.communicate())
    assert any(b"shut down cleanly" in log.read_bytes() for log in (node.home / "logs").rglob("*") if log.is_file())


@pytest.mark.parametrize(
    ("prefix", "advice"),
    [((*REMAPPED, "0"), "/etc/subuid"), (("setpriv", "--bounding-set=-chown,-kill"), "--cap-add CHOWN --cap-add KILL")],
    ids=["one id", "no capabilities"],
)
def test_root_that_cannot_give_apps_a_user_is_told_why(folder: Path, prefix: tuple[str, ...], advice: str) -> None:
    done = subprocess.run([*prefix, sys.executable, "-c", PROBE, str(folder)], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "this node runs no apps" in done.stdout and advice in done.stdout


def test_a_sandbox_that_cannot_hide_files_needs_consent_and_its_apps_restart_in_a_better_one(folder: Path) -> None:
    (folder / "web").mkdir()
    shutil.copy(container_app.__file__, folder / "web/app.py")
    (folder / "web/app.yaml").write_text("name: web\ncommand: python app.py\n")
    (letter := folder / "letter.txt").write_text("private")
    letter.chmod(0o644)
    with cluster(folder) as mesh:
        mesh.nodes.append(node := mesh.new_node("n1"))

        def restart(prefix: tuple[str, ...], **environment: str) -> None:
            node.kill_daemon()
            node.prefix, node.environment = prefix, environment
            assert node.up().status == 0

        def readable() -> list[str] | None:
            status, _, body = node.get("web", f"/?{letter},/etc/passwd")
            return json.loads(body)["readable"] if status == 200 else None

        node.prefix = (*WITHOUT_LANDLOCK, *WITHOUT_MOUNTS)
        for done in (node.run("up", "--name", "n1", "--detach"), node.run("status"), node.run("doctor")):
            assert "world-readable files" in done.out + done.err and "FREECLOUD_SANDBOX=uid" in done.out + done.err
        done = node.run("deploy", "--manifest", str(folder / "web/app.yaml"))
        assert done.status != 0 and "has no sandbox (`freecloud doctor`" in done.err

        restart(node.prefix, FREECLOUD_SANDBOX="uid")
        done = node.run("deploy", "--manifest", str(folder / "web/app.yaml"))
        assert done.status == 0, done.err
        assert readable() == [str(letter), "/etc/passwd"]
        assert "note: apps can read this machine's world-readable files" in node.run("doctor").out

        restart((), FREECLOUD_SANDBOX="uid")
        wait_until("the app runs with the files hidden", lambda: readable() == ["/etc/passwd"])


@pytest.mark.nightly
def test_an_upgrade_restarts_the_apps_that_can_read_the_machines_files(folder: Path) -> None:
    (folder / "web").mkdir()
    shutil.copy(container_app.__file__, folder / "web/app.py")
    (folder / "web/app.yaml").write_text("name: web\ncommand: python app.py\n")
    (letter := folder / "letter.txt").write_text("private")
    letter.chmod(0o644)
    with cluster(folder) as mesh:
        mesh.nodes.append(node := mesh.new_node("n1"))
        node.environment = unpack(folder / "old", "ec103fb0") | {"FREECLOUD_SANDBOX": "uid"}
        assert node.up().status == 0
        assert node.run("deploy", "--manifest", str(folder / "web/app.yaml")).status == 0
        assert json.loads(node.get("web", f"/?{letter}")[2])["readable"] == [str(letter)]
        node.kill_daemon()
        node.environment = {"FREECLOUD_SANDBOX": "uid"}
        assert node.up().status == 0
        wait_until("the app runs with the files hidden", lambda: b'"readable": []' in node.get("web", f"/?{letter}")[2])


@pytest.mark.parametrize(
    ("words", "command", "stdin"),
    [
        ([], "freecloud up", ""),
        (["--name", "a"], "freecloud up --name a", ""),
        (["--version"], "freecloud --version", ""),
        (["sh", "-c", "id"], "sh -c id", ""),
        (["join", f"fc1_{'x' * 60}", "--name", "a"], "freecloud join - --name a", f"fc1_{'x' * 60}\n"),
        (["freecloud", "join", f"fc1_{'x' * 50}\r\n$(id)"], "freecloud join -", f"fc1_{'x' * 50}$(id)\n"),
    ],
)
def test_the_entrypoint_keeps_tokens_out_of_the_init_process_arguments(
    folder: Path, words: list[str], command: str, stdin: str
) -> None:
    double = folder / "tini"
    double.write_text('#!/bin/sh\necho "$*"; cat\n')
    double.chmod(0o755)
    environment = {"PATH": f"{folder}:{os.defpath}"}
    script = ["sh", str(ROOT / "docker-entrypoint.sh"), *words]
    done = subprocess.run(script, input="", capture_output=True, text=True, env=environment, check=True)
    assert done.stdout == f"-s -- {command}\n{stdin}"
