"""Claim: a first deploy of the Flask or Express example takes 30 s at most, and one of a changed line 5 s.

Three nodes, three replicas, so every node installs the dependencies. Cold: a new mesh with empty caches, with the
machine's own runtime or with one that each node downloads from conda-forge. One changed line: the next deploy, with the
same dependencies; it includes replacing the replicas one by one. whereami has no dependencies, and a target of 5 s. The
peer is the least that it could take: one copy of the same program, installed and started by hand until it answers.
The part `runtimes` adds the downloaded runtime to each chosen project.
"""

from __future__ import annotations

import http.client
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from bench.etcd import free_port
from bench.harness import Claim, Run, alternate, main
from bench.machine import ROOT
from bench.meshes import MANIFEST, deploy, mesh, moment, scratch
from bench.samples import NotMeasuredError

NODES = 3
PLAIN_TARGET_S = 5.0
COLD_TARGET_S = 30.0
CHANGE_TARGET_S = 5.0
INSTALL_S_MAX = 300
BY_HAND = "by hand"


@dataclass(frozen=True, slots=True)
class Project:
    """An example, and the shell commands that install and start it by hand."""

    folder: str
    changed_file: str
    changed_line: str
    runtime: str  # a package of conda-forge
    install: str
    start: str


PROJECTS = {
    "flask": Project(
        "flask",
        "app.py",
        "CHANGED = True\n",
        "python=3.13",
        '"$PYTHON" -m venv .venv && .venv/bin/pip install -q --no-cache-dir -r requirements.txt',
        "exec .venv/bin/gunicorn --bind 127.0.0.1:$PORT app:app",
    ),
    "express": Project(
        "express",
        "server.js",
        "const changed = true;\n",
        "nodejs=22",
        "npm install --no-audit --no-fund --cache .npm",
        "exec npm start",
    ),
}


def measure(run: Run) -> None:
    if "whereami" in run.parts:
        ours, by_hand = alternate(run.count, [deploy_whereami, start_whereami])
        run.medians("whereami, no dependencies", ours, target=PLAIN_TARGET_S, peer=(BY_HAND, by_hand))
    for name, project in PROJECTS.items():
        if name not in run.parts:
            continue
        try:
            deployed, started = alternate(
                run.count, [lambda p=project: deploy_twice(p), lambda p=project: run_twice(p)]
            )
        except NotMeasuredError as error:
            run.skip(f"{name}: {error}")
            continue
        (cold, cached), (cold_by_hand, cached_by_hand) = zip(*deployed, strict=True), zip(*started, strict=True)
        run.medians(f"{name}, cold", cold, target=COLD_TARGET_S, peer=(BY_HAND, cold_by_hand))
        run.medians(f"{name}, one changed line", cached, target=CHANGE_TARGET_S, peer=(BY_HAND, cached_by_hand))
        if "runtimes" in run.parts:
            measure_downloaded(run, name, project)


def measure_downloaded(run: Run, name: str, project: Project) -> None:
    label = f"{name} with a downloaded {project.runtime}"
    try:
        deployed = [deploy_twice(project, f"packages: [{project.runtime}]\n") for _ in range(run.count)]
    except NotMeasuredError as error:
        run.skip(f"{label}: {error}")
        return
    cold, changed = zip(*deployed, strict=True)
    run.medians(f"{label}, cold", cold, target=COLD_TARGET_S)
    run.medians(f"{label}, one changed line", changed, target=CHANGE_TARGET_S)


def deploy_whereami() -> float:
    with scratch() as folder, mesh(folder, NODES) as ours:
        return deploy(ours.nodes[0])


def start_whereami() -> float:
    return start_by_hand(MANIFEST.parent / "src", 'exec "$PYTHON" app.py')


def deploy_twice(project: Project, keys: str = "") -> tuple[float, float]:
    """Return the seconds that a first deploy takes, and those of a second one with a changed line.

    Args:
        keys: More lines for app.yaml.
    """
    with scratch() as folder, mesh(folder, NODES) as ours:
        node, source = ours.nodes[0], copy_of(project, folder)
        done = node.run("init", str(source))
        if done.status != 0:
            raise NotMeasuredError(done.err.strip())
        written = re.sub(r"(?m)^versions:.*\n( .*\n)*", "", (source / "app.yaml").read_text())  # `keys` decide that
        (source / "app.yaml").write_text(f"{written}replicas: {NODES}\n{keys}")
        cold_s = deploy(node, source / "app.yaml")
        append(source / project.changed_file, project.changed_line)
        return cold_s, deploy(node, source / "app.yaml")


def run_twice(project: Project) -> tuple[float, float]:
    """Return the seconds to install and start a project by hand, and those to start it again."""
    with scratch() as folder:
        source, began = copy_of(project, folder), time.monotonic()
        done = subprocess.run(
            ["/bin/sh", "-c", project.install],
            cwd=source,
            env=environment(),
            capture_output=True,
            text=True,
            timeout=INSTALL_S_MAX,
        )
        if done.returncode != 0:
            raise NotMeasuredError(f"the install by hand failed: {done.stderr.strip()[-300:]}")
        install_s = time.monotonic() - began
        return install_s + start_by_hand(source, project.start), start_by_hand(source, project.start)


def copy_of(project: Project, folder: Path) -> Path:
    return Path(shutil.copytree(ROOT / "examples" / project.folder, folder / project.folder))


def append(path: Path, text: str) -> None:
    path.write_text(path.read_text() + text)


def environment() -> dict[str, str]:
    return os.environ | {"PYTHON": sys.executable, "NPM_CONFIG_UPDATE_NOTIFIER": "false"}


def start_by_hand(folder: Path, command: str) -> float:
    """Return the seconds from starting a program to its first good answer."""
    port = free_port()
    began = time.monotonic()
    process = subprocess.Popen(
        ["/bin/sh", "-c", command],
        cwd=folder,
        env=environment() | {"PORT": str(port)},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    try:
        moment("the program that was started by hand", lambda: answers(port))
        return time.monotonic() - began
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def answers(port: int) -> bool:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=1)
    try:
        connection.request("GET", "/")
        return connection.getresponse().status == 200
    finally:
        connection.close()


CLAIM = Claim("deploy", __doc__ or "", measure, smoke=3, full=3, parts=("whereami", *PROJECTS, "runtimes"))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
