"""Determines which Python wheels run on a machine that is added over SSH, and downloads those missing locally."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from daemon.base.child_env import child_env
from mesh.dataclass import dataclass
from mesh.errors import FailedError

DOWNLOAD_S = 1800.0
LEGACY_MANYLINUX = {17: "manylinux2014", 12: "manylinux2010", 5: "manylinux1"}


@dataclass(frozen=True, slots=True)
class Platform:
    """A Linux machine's CPython version, ABI, architecture and libc, which determine the wheels that it can run."""

    minor: int  # 14 for Python 3.14
    abi: str  # such as cp314, or cp314t without the GIL
    architecture: str  # as in wheel tags
    glibc: int  # 36 for glibc 2.36; 0 for musl

    def __str__(self) -> str:
        return f"Python 3.{self.minor} on {self.architecture} with {f'glibc 2.{self.glibc}' if self.glibc else 'musl'}"

    def platform_tags(self) -> list[str]:
        """List the platform tags of PEP 600 and PEP 656 that run here, best first."""
        names = [] if self.glibc else ["musllinux_1_2", "musllinux_1_1"]
        for minor in range(self.glibc, 4, -1):
            names += filter(None, (f"manylinux_2_{minor}", LEGACY_MANYLINUX.get(minor)))
        return [f"{name}_{self.architecture}" for name in names]

    def accepts(self, tags: Iterable[str], *, built_on: Platform | None = None) -> bool:
        """Return whether a wheel with these tags runs here. A plain `linux` wheel runs only where it was compiled."""
        platforms = {"any", *self.platform_tags(), *([f"linux_{self.architecture}"] if built_on == self else [])}
        minors = range(2, self.minor + 1)
        pythons = {"py3-none", f"cp3{self.minor}-none", f"cp3{self.minor}-{self.abi}"}
        pythons |= {f"py3{minor}-none" for minor in minors}
        if not self.abi.endswith("t"):
            pythons |= {f"cp3{minor}-abi3" for minor in minors}
        for tag in tags:
            python, abi, platform = (part.split(".") for part in tag.split("-"))
            if platforms.intersection(platform) and any(f"{a}-{b}" in pythons for a in python for b in abi):
                return True
        return False


def download(pins: Sequence[str], platform: Platform, folder: Path, *, resolve: bool = False) -> list[Path]:
    """Download wheels for another platform with this machine's pip and its configuration.

    Args:
        resolve: Whether to download their dependencies too.

    Raises:
        FailedError: There is no pip here, or it failed.
    """
    words = ["download", "--quiet", "--no-input", "--disable-pip-version-check", "--only-binary=:all:"]
    words += [] if resolve else ["--no-deps"]
    words += [
        f"--dest={folder}",
        "--implementation=cp",
        f"--python-version=3.{platform.minor}",
        f"--abi={platform.abi}",
    ]
    words += [f"--platform={tag}" for tag in platform.platform_tags()]
    for python in _pythons():
        try:
            done = subprocess.run(
                [python, "-P", "-m", "pip", *words, *pins],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                errors="replace",
                timeout=DOWNLOAD_S,
                env=child_env(os.environ),
            )
        except subprocess.TimeoutExpired as error:
            raise FailedError(f"pip did not finish within {DOWNLOAD_S:.0f} s") from error
        if done.returncode == 0:
            return sorted(folder.glob("*.whl"))
        if not re.search("No module named pip|Unknown option: -P", done.stderr):
            last = done.stderr.strip().rpartition("\n")[2]
            raise FailedError(re.sub(r"^ERROR: ", "", last) or f"pip exited with status {done.returncode}")
    raise FailedError("pip is not installed")


def _pythons() -> Iterator[str]:
    """Yield the interpreters that may have pip. An environment that uv made has none."""
    found = (sys.executable, getattr(sys, "_base_executable", None), shutil.which("python3"))
    yield from dict.fromkeys(filter(None, found))
