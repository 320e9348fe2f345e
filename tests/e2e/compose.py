"""Runs `deploy/compose.yaml` with docker-compose on podman's API socket, in a test worker's own network."""

from __future__ import annotations

import json
import os
import secrets
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.e2e import containers
from tests.e2e.cluster import Done, wait_until
from tests.e2e.containers import CACHE, DOCKER_CAPABILITIES, PODMAN, ROOT
from tests.e2e.isolation import is_apart

FILE = ROOT / "deploy/compose.yaml"
SERVICES = ("node1", "node2", "node3")
NETWORK_STATE = Path("/run/containers/networks")
"""podman starts one DNS server for this folder, which can answer in only one network namespace."""


def tool(name: str) -> str:
    """Return the path of a program from conda-forge, or skip the test."""
    path = CACHE / name / "bin" / name
    if not path.exists():
        pytest.skip(f"not installed: {name} (tests/system-packages.sh nightly)")
    return str(path)


def ok(done: Done) -> Done:
    assert done.status == 0, (done.out + done.err)[-4000:]
    return done


@dataclass(frozen=True)
class Podman:
    """podman with Docker's default capabilities and seccomp rules, and with networks that resolve containers' names."""

    variables: dict[str, str]

    def __call__(self, *words: str, stdin: str = "") -> Done:
        return containers.podman(*words, stdin=stdin, variables=self.variables, timeout=300)

    def address_of(self, container: str) -> str:
        template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
        return ok(self("inspect", "--format", template, container)).out.strip()


def podman_with_dns(folder: Path) -> Podman:
    """Build the image and configure podman, or skip the test."""
    if missing := containers.missing():
        pytest.skip(missing)
    if not all(Path("/usr/lib/podman", name).exists() for name in ("netavark", "aardvark-dns")):
        pytest.skip("not installed: netavark, aardvark-dns (tests/system-packages.sh nightly)")
    if not is_apart():
        pytest.skip("container networks are created only in a worker's own namespace; run pytest with -n")
    containers.image()
    if not NETWORK_STATE.is_mount():  # the mount is private to this worker
        NETWORK_STATE.mkdir(parents=True, exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", str(NETWORK_STATE)], check=True)
    ulimits = [flag.removeprefix("--ulimit=") for flag in containers.own_limits()]
    (folder / "containers.conf").write_text(
        f"{containers.SETTINGS}http_proxy = false\nlog_driver = 'k8s-file'\n"
        f"default_ulimits = {json.dumps(ulimits)}\n"
        f"default_capabilities = {json.dumps(DOCKER_CAPABILITIES.split(','))}\n"
        f"seccomp_profile = '{containers.docker_seccomp(folder)}'\n"
        f"[network]\nnetwork_backend = 'netavark'\nnetwork_config_dir = '{folder}/networks'\n"
    )
    return Podman({"CONTAINERS_CONF": str(folder / "containers.conf")})


@dataclass(frozen=True)
class Compose:
    podman: Podman
    project: str
    command: tuple[str, ...]
    environment: dict[str, str]

    def __call__(self, *words: str) -> Done:
        done = subprocess.run(
            [*self.command, *words], input="", capture_output=True, text=True, timeout=600, env=self.environment
        )
        return Done(done.returncode, done.stdout, done.stderr)

    def freecloud(self, service: str, *words: str) -> Done:
        return self("exec", "-T", service, "freecloud", *words)

    def container(self, service: str) -> str:
        return f"{self.project}-{service}-1"

    def up(self) -> None:
        """Run `up --wait`, and the file's health checks meanwhile. Without systemd, podman does not schedule those."""
        with ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(self, "up", "--detach", "--wait", "--wait-timeout", "400")
            while not wait([waiting], timeout=10).done:
                for service in SERVICES:
                    self.podman("healthcheck", "run", self.container(service))
        ok(waiting.result())


@contextmanager
def compose(folder: Path) -> Iterator[Compose]:
    """Give a project of the compose file that uses the test image, and delete it afterwards."""
    program, podman = tool("docker-compose"), podman_with_dns(folder)
    ok(podman("tag", containers.image(), "freecloud:local"))
    project, socket = f"freecloud-{secrets.token_hex(4)}", folder / "podman.sock"
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "DOCKER_HOST": f"unix://{socket}"}
    made = Compose(podman, project, (program, "--file", str(FILE), "--project-name", project), environment)
    serve = [*PODMAN, "system", "service", "--time", "0", f"unix://{socket}"]
    with subprocess.Popen(serve, env=os.environ | podman.variables) as service:
        try:
            wait_until("podman's API listens", socket.exists)
            yield made
        finally:
            print(made("logs", "--tail", "25").out)  # pytest shows it for a failure
            made("down", "--volumes", "--timeout", "15")
            service.terminate()
