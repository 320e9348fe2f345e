"""Build the wheel and install it, so that a test runs only the files that users get."""

import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

from tests.tools.docs import PACKAGES, ROOT


def install_wheel(folder: Path) -> tuple[str]:
    """Install the wheel into a new environment in `folder`, and return its `freecloud` command.

    The dependencies come from the environment of the tests, so that no package index is needed.
    """
    return install_source(_copy_source(folder), folder)


def build_wheel(folder: Path) -> Path:
    """Build this checkout's wheel in `folder`."""
    return build_source(_copy_source(folder), folder)


def _copy_source(folder: Path) -> Path:
    source = folder / "source"
    for package in PACKAGES:
        shutil.copytree(ROOT / package, source / package, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, source)
    return source


def build_source(source: Path, folder: Path) -> Path:
    """Build the wheel of a source tree in `folder`, and delete the tree."""
    pip("wheel", "--no-build-isolation", "--no-deps", "--no-index", "--wheel-dir", str(folder), str(source))
    shutil.rmtree(source)
    (wheel,) = folder.glob("*.whl")
    return wheel


def install_source(source: Path, folder: Path) -> tuple[str]:
    """Install the wheel of a source tree in the same way, and delete the tree."""
    environment = folder / "venv"
    wheel = build_source(source, folder)
    venv.create(environment, symlinks=True)
    pip("--python", str(environment / "bin" / "python"), "install", "--no-deps", "--no-index", str(wheel))
    (packages,) = environment.glob("lib/python*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib") + "\n")
    return (str(environment / "bin" / "freecloud"),)


def pip(*words: str) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "pip", "--disable-pip-version-check", *words],
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == 0, done.stdout + done.stderr
