"""Builds the repository's Dockerfile with podman, and runs containers in a test network's namespaces.

Nothing is pulled from a registry: the base image is made by debootstrap, with this machine's apt and pip settings. It
is kept with the image's layers under the user's cache folder, so only the first build is slow. conda-forge's Python and
this machine's Node.js stand in for those of the official images.
"""

from __future__ import annotations

import ast
import fcntl
import json
import os
import resource
import secrets
import shutil
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache, partial
from pathlib import Path
from typing import Any

from tests.e2e.cluster import Done, wait_until
from tests.e2e.conda_python import VERSION, add_python
from tests.e2e.internet import Machine
from tests.e2e.uplink import in_the_machines_network

ROOT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests"
BASE, IMAGE = "localhost/freecloud-base:bookworm", "localhost/freecloud:test"
PYTHON_BASE, NODE_IMAGE = f"localhost/freecloud-python:{VERSION}-trixie", "localhost/freecloud-node:host"
BUILD_S_MAX = 1800
ULIMIT = 16384

SETTINGS = "[containers]\ndefault_sysctls = []\n"
"""Debian's default sets a network sysctl, but the network namespace is the test's and not the container's."""

PODMAN = (
    *("podman", "--root", str(CACHE / "storage"), "--runroot", "/run/freecloud-tests/storage"),
    *("--tmpdir", "/run/freecloud-tests/podman", "--cgroup-manager", "cgroupfs", "--events-backend", "none"),
    *("--runtime", "runc"),  # crun refuses machines that mount both versions of cgroups
)

DOCKER_CAPABILITIES = (
    "AUDIT_WRITE,CHOWN,DAC_OVERRIDE,FOWNER,FSETID,KILL,MKNOD,NET_BIND_SERVICE,NET_RAW,SETFCAP,SETGID,SETPCAP,SETUID,"
    "SYS_CHROOT"
)
PODMAN_SECCOMP = Path("/usr/share/containers/seccomp.json")
DOCKER_REFUSES = frozenset({"clone", "clone3", "keyctl", "mount", "pidfd_getfd", "pivot_root", "setns", "unshare"})
"""System calls that podman's default profile allows and Docker's does not. Docker allows a `clone` without flags for
new namespaces."""
NEW_NAMESPACES = 0x7E020000

REMAPPED = ("--uidmap", "0:200000:65536", "--gidmap", "0:200000:65536")
"""`exec` works in such a container only if it has a network namespace of its own."""


def missing() -> str:
    """Return what this machine lacks to build and run the image, or an empty string."""
    if os.geteuid() != 0:
        return "debootstrap and these containers need root"
    absent = [tool for tool in ("podman", "runc", "debootstrap", "micromamba", "npm") if shutil.which(tool) is None]
    return f"not installed: {', '.join(absent)} (tests/system-packages.sh nightly)" if absent else ""


def podman(*words: str, stdin: str = "", timeout: float = 120.0, variables: Mapping[str, str] | None = None) -> Done:
    environment = {**os.environ, "CONTAINERS_CONF": str(CACHE / "containers.conf"), **(variables or {})}
    done = subprocess.run(
        [*PODMAN, *words], input=stdin, capture_output=True, text=True, timeout=timeout, env=environment
    )
    return Done(done.returncode, done.stdout, done.stderr)


def _succeeded(done: Done) -> str:
    assert done.status == 0, (done.out + done.err)[-4000:]
    return done.out.strip()


@contextmanager
def _building() -> Iterator[None]:
    """Make other builds wait until the block ends, and let the block fetch packages."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "build.lock").open("w") as lock, in_the_machines_network():
        fcntl.flock(lock, fcntl.LOCK_EX)
        (CACHE / "containers.conf").write_text(SETTINGS)
        yield


@contextmanager
def base_image() -> Iterator[None]:
    """Make the image `BASE` if necessary, for the builds in the block."""
    with _building():
        _import_once(BASE, partial(_add_debian, suite="bookworm"))
        yield


@cache
def image() -> str:
    """Build the image from this checkout, and return its id."""
    with _building():
        _import_once(PYTHON_BASE, _add_debian_with_python)
        _import_once(NODE_IMAGE, _add_node)
        options = ["--layers", "--pull-never", "--network", "host", "--tag", IMAGE]
        options += [f"--build-arg=BASE={PYTHON_BASE}", f"--build-arg=NODE_IMAGE={NODE_IMAGE}"]
        _succeeded(podman("build", *options, str(ROOT), timeout=BUILD_S_MAX))
        _succeeded(podman("image", "prune", "--force", "--filter", "until=168h"))
        return _succeeded(podman("image", "inspect", "--format", "{{.Id}}", IMAGE))


def _import_once(name: str, fill: Callable[[Path], None]) -> None:
    """Make an image of the files that `fill` puts into a new folder, unless it exists."""
    if podman("image", "exists", name).status == 0:
        return
    with tempfile.TemporaryDirectory(dir=CACHE) as folder:
        root = Path(folder, "root")
        fill(root)
        _output("tar", "-C", str(root), "-cf", f"{folder}/base.tar", ".")
        path = "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        _succeeded(podman("import", "--change", path, f"{folder}/base.tar", name, timeout=BUILD_S_MAX))


def _add_debian(root: Path, suite: str) -> None:
    mirrors = _output("apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian", "Label: Debian").split()
    apt = [line for line in _output("apt-config", "dump").splitlines() if line.startswith("Acquire::")]
    apt = [line for line in apt if "::Proxy " in line or "::Check-" in line]
    proxies = {f"{line.split('::')[1]}_proxy": line.split('"')[1] for line in apt if '::Proxy "http' in line}
    command = ["debootstrap", "--variant=minbase", "--include=ca-certificates", suite, str(root), *mirrors[:1]]
    done = subprocess.run(command, capture_output=True, text=True, timeout=BUILD_S_MAX, env=os.environ | proxies)
    assert done.returncode == 0, (done.stdout + done.stderr)[-4000:]
    shutil.rmtree(root / "var/cache/apt/archives")
    (root / "etc/apt/apt.conf.d/90test-machine").write_text("\n".join([*apt, ""]))
    _copy_pip_settings(root)


def _add_debian_with_python(root: Path) -> None:
    _add_debian(root, "trixie")
    add_python(root)


def _add_node(root: Path) -> None:
    """Lay out this machine's Node.js and npm as in the official image. Debian's need libraries that it lacks."""
    node, npm = (Path(shutil.which(name) or name).resolve() for name in ("node", "npm"))
    shutil.copytree(npm.parents[1], root / "usr/local/lib/node_modules/npm", symlinks=True)
    (root / "usr/local/bin").mkdir()
    shutil.copy(node, root / "usr/local/bin/node")


def _copy_pip_settings(root: Path) -> None:
    """Give the base image this machine's package index, proxy and certificate authorities."""
    listed = (line.partition("=") for line in _output(sys.executable, "-m", "pip", "config", "list").splitlines())
    known = {name.rpartition(".")[2]: ast.literal_eval(value) for name, _, value in sorted(listed, reverse=True)}
    settings = {name: known[name] for name in ("index-url", "proxy", "trusted-host") if name in known}
    if authorities := known.get("cert") or ssl.get_default_verify_paths().cafile:
        settings["cert"] = "/etc/test-machine.pem"
        shutil.copyfile(authorities, root / "etc/test-machine.pem")
        (root / "etc/test-machine.pem").chmod(0o644)
    (root / "etc/pip.conf").write_text("[global]\n" + "".join(f"{key} = {value}\n" for key, value in settings.items()))


def _output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=BUILD_S_MAX).stdout


def offline_packages(folder: Path, requirements: Path) -> tuple[str, ...]:
    """Download an app's wheels, and return the options that make them a container's only package index."""
    wheels = folder / "wheels"
    with in_the_machines_network():
        download = ("download", "--quiet", "--only-binary=:all:", f"--dest={wheels}")
        _output(sys.executable, "-m", "pip", *download, "-r", str(requirements))
    (folder / "pip.conf").write_text("[global]\nno-index = true\nfind-links = /wheels\n")
    return ("--volume", f"{wheels}:/wheels:ro", "--volume", f"{folder}/pip.conf:/etc/pip.conf:ro")


def docker_seccomp(folder: Path) -> Path:
    """Write podman's default profile without what Docker's forbids. FREECLOUD_TEST_SECCOMP names another profile."""
    if named := os.environ.get("FREECLOUD_TEST_SECCOMP"):
        return Path(named)
    profile = json.loads(PODMAN_SECCOMP.read_text())
    for rule in profile["syscalls"]:
        rule["names"] = [name for name in rule["names"] if name not in DOCKER_REFUSES]
    no_namespaces = {"index": 0, "value": NEW_NAMESPACES, "valueTwo": 0, "op": "SCMP_CMP_MASKED_EQ"}
    profile["syscalls"] = [
        *(rule for rule in profile["syscalls"] if rule["names"]),
        {"names": ["clone"], "action": "SCMP_ACT_ALLOW", "args": [no_namespaces]},
        {"names": sorted(DOCKER_REFUSES - {"clone", "clone3"}), "action": "SCMP_ACT_ERRNO", "errnoRet": 1},
    ]
    (folder / "seccomp.json").write_text(json.dumps(profile))
    return folder / "seccomp.json"


def own_limits() -> Iterator[str]:
    """Ask for no more than this process's hard limits. podman's defaults can be higher, and runc then fails."""
    for name, which in (("nofile", resource.RLIMIT_NOFILE), ("nproc", resource.RLIMIT_NPROC)):
        hard = resource.getrlimit(which)[1]
        limit = ULIMIT if hard == resource.RLIM_INFINITY else min(hard, ULIMIT)
        yield f"--ulimit={name}={limit}:{limit}"


@dataclass(frozen=True)
class Container:
    name: str

    def exec(self, *words: str, stdin: str = "") -> Done:
        return podman("exec", "--interactive", self.name, *words, stdin=stdin)

    def freecloud(self, *words: str, stdin: str = "") -> Done:
        return self.exec("freecloud", *words, stdin=stdin)

    def wait_ready(self) -> dict[str, Any]:
        """Wait until the node answers, and return its status."""

        def answer() -> Any:
            done = self.freecloud("status", "--json")
            if done.status != 0 and self.inspect("State.Running") != "true":
                raise RuntimeError(f"the container exited:\n{self.logs()}")
            assert done.status == 0, done.err
            return done.json

        status: dict[str, Any] = wait_until("the node in the container answers", answer, 180, 0.5)
        return status

    def fetch(self, url: str) -> bytes:
        """Send a GET request from inside the container, and return the body of a successful answer."""
        script = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1]).read().decode())"
        return _succeeded(self.exec("python3", "-c", script, url)).encode()

    def inspect(self, name: str) -> str:
        return _succeeded(podman("inspect", "--format", f"{{{{.{name}}}}}", self.name))

    def logs(self) -> str:
        done = podman("logs", self.name)
        return done.out + done.err

    def stop(self) -> int:
        """Stop the container as `docker stop` does, and return its exit status."""
        _succeeded(podman("stop", "--time", "30", self.name))
        return int(self.inspect("State.ExitCode"))

    def start(self) -> None:
        _succeeded(podman("start", self.name))

    def remove(self) -> None:
        """Kill the container and delete its disk. Its mounts can be busy for a moment after the kill."""

        def is_removed() -> bool:
            _succeeded(podman("rm", "--force", "--ignore", "--time", "0", self.name))
            return True

        wait_until(f"{self.name} is removed", is_removed, poll_s=0.5)


@dataclass
class Engine:
    """Runs the image with Docker's default capabilities and seccomp rules."""

    folder: Path
    started: list[Container] = field(default_factory=list)
    volumes: list[str] = field(default_factory=list)

    def run(
        self,
        machine: Machine | None,
        *command: str,
        options: Sequence[str] = (),
        variables: Mapping[str, str] | None = None,
        capabilities: str = DOCKER_CAPABILITIES,
    ) -> Container:
        """Start a container in the machine's network, or with only its own loopback.

        Args:
            options: More options of `podman run`.
        """
        container = Container(f"freecloud-{secrets.token_hex(4)}")
        network = ("--network", f"ns:{machine.namespace.path}", "--dns", "none") if machine else ("--network", "none")
        words = [
            *("run", "--detach", "--pull=never", "--name", container.name, "--http-proxy=false"),
            *(*network, "--log-driver", "k8s-file"),
            *("--cap-drop", "all", *(("--cap-add", capabilities) if capabilities else ())),
            *("--security-opt", f"seccomp={docker_seccomp(self.folder)}"),
            *own_limits(),
            *(f"--env={name}" for name in variables or ()),
        ]
        self.started.append(container)
        _succeeded(podman(*words, *options, image(), *command, variables=variables, timeout=600))
        return container

    def volume(self) -> tuple[str, ...]:
        """Return the options that mount a new named volume at /data."""
        self.volumes.append(f"freecloud-{secrets.token_hex(4)}")
        return ("--volume", f"{self.volumes[-1]}:/data")


@contextmanager
def containers(folder: Path) -> Iterator[Engine]:
    """Give an engine, and remove its containers and volumes afterwards."""
    engine = Engine(folder)
    try:
        yield engine
    finally:
        for container in engine.started:
            print(f"the log of {container.name} ends:\n{container.logs()[-3000:]}")  # pytest shows it for a failure
            container.remove()
        for volume in engine.volumes:
            podman("volume", "rm", "--force", volume)
