"""Machines with sshd on which an owner has installed freecloud, and builds to upgrade them to."""

from __future__ import annotations

import compileall
import os
import re
import shlex
import subprocess
import sysconfig
import venv
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from bench.meshes import scratch
from cli.ssh.remote.installation import reuse_bytecode
from cli.upgrade.source import read_source
from daemon.version import FEATURE_LEVEL
from tests.e2e import namespaces
from tests.e2e.cluster import TIMING, Cluster, Daemon, Done
from tests.e2e.namespaces import network
from tests.e2e.sshd import PORT, SSHD, UID, USER, Machine, machine
from tests.e2e.wheel import pip
from tests.tools.docs import PACKAGES, ROOT

NEXT = "9.0.0"
UPGRADE_S = 1800
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""It leaves out the tests' own environment, whose `freecloud` an upgrade would redirect."""


def this_build(folder: Path) -> Path:
    folder.mkdir()
    for package in PACKAGES:  # once, instead of for each installation
        compileall.compile_dir(ROOT / package, quiet=1)
    return read_source(ROOT, folder).wheel


def next_build(
    wheel: Path, version: str = NEXT, level: int = FEATURE_LEVEL + 1, added: Mapping[str, str] | None = None
) -> Path:
    """Write a copy of a wheel with another version. `added` has code to put at the end of some modules."""
    path = wheel.with_name(f"freecloud-{version}-py3-none-any.whl")
    with zipfile.ZipFile(wheel) as old, zipfile.ZipFile(path, "w") as new:
        for entry in old.infolist():
            content = old.read(entry) + (added or {}).get(entry.filename, "").encode()
            if entry.filename == "daemon/version.py":
                content = re.sub(rb'VERSION = ".*"', f'VERSION = "{version}"'.encode(), content)
                content = re.sub(rb"FEATURE_LEVEL = \d+", f"FEATURE_LEVEL = {level}".encode(), content)
            new.writestr(entry, content)
    return path


def install(wheel: Path, environment: Path, link: Path | None = None, like: Path | None = None) -> Path:
    """Install a wheel as pipx does, and return its command.

    Args:
        like: The environment that gives it its Python and its dependencies, if not that of the tests.
    """
    if like is None:
        venv.create(environment, symlinks=True)
        dependencies = Path(sysconfig.get_path("purelib"))
    else:
        subprocess.run([(like / "bin/python").resolve(), "-m", "venv", "--without-pip", environment], check=True)
        (dependencies,) = like.glob("lib/python*/site-packages")
    pip("--python", str(environment / "bin/python"), "install", "--no-deps", "--no-index", "--no-compile", str(wheel))
    (packages,) = environment.glob("lib/python*/site-packages")
    (packages / "dependencies.pth").write_text(f"{dependencies}\n")
    reuse_bytecode(packages, PACKAGES, ROOT)
    if link is not None:
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(environment / "bin/freecloud")
    return environment / "bin/freecloud"


def ssh_config(path: Path, boxes: Mapping[str, tuple[Machine, str]]) -> Path:
    """Write a configuration that has a host for each name, given its machine and its user."""
    hosts = (
        f"Host {name}\nHostName {box.host.address}\nPort {PORT}\nUser {user}\nIdentityFile {box.key}\n"
        + box.config.read_text()
        for name, (box, user) in boxes.items()
    )
    path.write_text("".join(hosts))
    return path


@dataclass
class Site:
    """A mesh with one node on each machine. The owner works as root on that of n1."""

    mesh: Cluster
    boxes: dict[str, tuple[Machine, str]]
    config: Path
    command: str = "freecloud"

    def on(self, name: str, words: str) -> Done:
        """Type a `freecloud` command on a node's machine."""
        box, user = self.boxes[name]
        command = "freecloud" if user == "root" else ".local/bin/freecloud"
        return box.run(user, f"{command} {words}" + " --home /var/lib/freecloud" * (user == "root"))

    def begin(self, *words: object, hosts: Sequence[str] | None = None) -> subprocess.Popen[str]:
        """Start `freecloud upgrade` with the owner's command, by default for all machines."""
        flags = [f"--ssh={name}" for name in (list(self.boxes)[1:] if hosts is None else hosts)]
        return self.type(shlex.join([self.command, "upgrade", *map(str, words), *flags, f"--ssh-config={self.config}"]))

    def type(self, line: str) -> subprocess.Popen[str]:
        box, pipe = self.boxes["n1"][0], subprocess.PIPE
        environment = {"PATH": PATH, "HOME": str(box.folder / "root"), "FREECLOUD_HOME": "/var/lib/freecloud"}
        command = [*box.inside, *shlex.split(line)]
        return subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True, env=environment, start_new_session=True)

    def upgrade(self, *words: object, hosts: Sequence[str] | None = None) -> Done:
        return finish(self.begin(*words, hosts=hosts))

    def versions(self) -> list[tuple[str, int]]:
        """Return the version and the level that each node reports."""
        nodes = (node.status()["node"] for node in self.mesh.nodes)
        return [(node["version"], node["feature_level"]) for node in nodes]

    def commands(self) -> list[str]:
        """Return the version of each machine's `freecloud` command."""
        lines = (f"{'' if user == 'root' else '.local/bin/'}freecloud version" for _, user in self.boxes.values())
        return [
            box.run(user, line).out.split()[-1] for (box, user), line in zip(self.boxes.values(), lines, strict=True)
        ]

    def releases(self, name: str) -> list[str]:
        box, user = self.boxes[name]
        folder = box.folder / "opt/freecloud" if user == "root" else box.home / ".local/lib/freecloud"
        return sorted(path.name.partition("-")[0] for path in folder.glob("releases/*"))


def finish(process: subprocess.Popen[str]) -> Done:
    out, err = process.communicate(timeout=UPGRADE_S)
    return Done(process.returncode, out, err)


def read_until(process: subprocess.Popen[str], text: str) -> str:
    """Return the command's messages up to the first that has this text."""
    assert process.stderr is not None
    seen = ""
    while text not in seen:
        line = process.stderr.readline()
        assert line, f"the command ended without {text!r}:\n{seen}"
        seen += line
    return seen


@contextmanager
def site(
    wheel: Path,
    users: Sequence[str],
    environment: Mapping[str, str] | None = None,
    spare: str = "",
    like: Path | None = None,
) -> Iterator[Site]:
    """Start a node for each user, from a pipx-like installation of this wheel. The first user is root.

    Args:
        spare: The user of one more machine, called "spare", on which nothing is installed.
        like: See `install`.
    """
    if reason := namespaces.missing() or ("" if SSHD.exists() else "openssh-server is not installed"):
        pytest.skip(reason)
    variables = {"FREECLOUD_TIMING": os.environ.get(TIMING, "default"), **(environment or {})}
    with scratch() as folder, network() as wires, ExitStack() as stack:
        made = Site(Cluster(folder), {}, folder / "ssh_config")
        for number, user in enumerate(users, 1):
            name, box = f"n{number}", stack.enter_context(machine(folder / f"m{number}", wires.add()))
            made.boxes[name] = box, user
            command = _install_for(box, user, wheel, like)
            words = f"join {shlex.quote(_invite(made))}" if made.mesh.nodes else "up"
            words += f" --detach --name {name} --listen {box.host.address}:6700 --ingress {box.host.address}:8088"
            words += " --home /var/lib/freecloud" * (user == "root")
            done = box.run(user, f"env {shlex.join(f'{k}={v}' for k, v in variables.items())} {command} {words}")
            assert done.status == 0, done.err
            node = box.node(user)
            made.mesh.nodes.append(Daemon(name, node.home, node.status()["node"]["addresses"], box.host.prefix))
        if spare:
            made.boxes["spare"] = stack.enter_context(machine(folder / "spare", wires.add())), spare
        ssh_config(made.config, made.boxes)
        made.mesh.settle()
        yield made


def _install_for(box: Machine, user: str, wheel: Path, like: Path | None) -> str:
    if user == "root":
        return str(install(wheel, box.folder / "root/pipx", box.folder / "local-bin/freecloud", like))
    install(wheel, box.home / ".local/pipx", box.home / ".local/bin/freecloud", like)
    subprocess.run(["chown", "-hR", f"{UID}:{UID}", box.home], check=True)
    assert user == USER
    return ".local/bin/freecloud"


def _invite(made: Site) -> str:
    return str(made.mesh.nodes[0].client.post("/v1/invites", {"uses": 1, "life_ms": 600_000})["token"])
