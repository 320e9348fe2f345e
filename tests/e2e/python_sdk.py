"""Installs the Python SDK as a user does, and connects it to real nodes over TLS."""

from __future__ import annotations

import shutil
import sysconfig
import venv
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement

from tests.e2e.cluster import Daemon
from tests.e2e.wheel import pip
from tests.tools.python_sdk import SDK

WITH_TLS = ("--http", "0.0.0.0:0")
"""A node uses TLS only if it listens beyond loopback."""


def install_sdk(folder: Path) -> Path:
    """Build the wheel, install it into an empty environment in `folder`, and return that environment's Python.

    The wheel's declared dependencies, and nothing else, are copied from this environment, so no index is needed.
    """
    source, environment = folder / "source", folder / "venv"
    shutil.copytree(SDK, source, ignore=shutil.ignore_patterns("__pycache__", "build", "*.egg-info"))
    pip("wheel", "--no-build-isolation", "--no-deps", "--no-index", "--wheel-dir", str(folder), str(source))
    shutil.rmtree(source)
    venv.create(environment, symlinks=True)
    python, (wheel,) = environment / "bin" / "python", folder.glob("*.whl")
    pip("--python", str(python), "install", "--no-deps", "--no-index", str(wheel))
    packages = packages_of(python)
    pending, copied = [*metadata.distributions(path=[str(packages)])], set()
    while pending:
        for required in map(Requirement, pending.pop().requires or ()):
            if required.name not in copied and (not required.marker or required.marker.evaluate({"extra": ""})):
                copied.add(required.name)
                pending.append(found := metadata.distribution(required.name))
                assert found.version in required.specifier, required
                _copy(found, packages)
    return python


def packages_of(python: Path) -> Path:
    return Path(sysconfig.get_path("purelib", "venv", {"base": str(python.parents[1])}))


def _copy(distribution: metadata.Distribution, packages: Path) -> None:
    for file in distribution.files or ():
        if ".." not in file.parts and Path(file.locate()).exists():
            (packages / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(file.locate(), packages / file)


def url_of(node: Daemon) -> str:
    return f"https://127.0.0.1:{node.addresses['http'].rpartition(':')[2]}"


def new_token(node: Daemon, name: str = "sdk") -> str:
    token: str = node.client.post("/v1/tokens", {"name": name, "scopes": ["admin"], "life_ms": 3_600_000})["token"]
    return token
