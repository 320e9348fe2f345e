"""Installs the systems that the benchmarks compare with, where permitted: Debian packages and Python servers."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from bench.machine import ROOT
from bench.samples import NotMeasuredError

SERVERS = Path(__file__).with_name("requirements.txt")


def missing_program(program: str, *packages: str) -> str:
    """Why this program is not there; "" if it is. Installs Debian's packages where root may."""
    if shutil.which(program):
        return ""
    if os.geteuid() != 0 or not shutil.which("apt-get"):
        return f"{program} is not installed"
    environment = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
    install = ["apt-get", "install", "-qq", "-y", "--no-install-recommends", *packages]
    for command in (install, ["apt-get", "update", "-qq"], install):
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
        if shutil.which(program):
            return ""
    return f"{packages[0]} could not be installed: {done.stderr.strip().splitlines()[-1:]}"


def python_servers() -> Path:
    """A folder for PYTHONPATH that holds uvicorn and granian: not among our own dependencies, which they are not."""
    return packages("servers", SERVERS)


def packages(name: str, requirements: Path) -> Path:
    """A folder of this name with what this file of pinned requirements names, installed once.

    Raises:
        NotMeasuredError: They could not be installed.
    """
    folder = ROOT / ".soak" / name
    stamp = folder / "ready"
    if stamp.exists() and stamp.read_bytes() == requirements.read_bytes():
        return folder
    shutil.rmtree(folder, ignore_errors=True)
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--require-hashes", "--target", str(folder)]
    done = subprocess.run([*install, "-r", str(requirements)], capture_output=True, text=True)
    if done.returncode != 0:
        raise NotMeasuredError(f"{name} could not be installed: {done.stderr.strip().splitlines()[-1:]}")
    stamp.write_bytes(requirements.read_bytes())
    return folder
