"""Installs the Debian packages that the benchmarks compare with, where permitted."""

from __future__ import annotations

import os
import shutil
import subprocess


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
