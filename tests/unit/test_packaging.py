"""A wheel built from the source distribution contains every file that an installation needs."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest

from cli.main import COMMANDS
from cli.ssh.remote.installation import SELF_TEST
from daemon.providers.build_context import BUILD_FILES
from query.functions.all import FAMILIES
from tests.unit.test_house import PACKAGES, ROOT

pytestmark = pytest.mark.slow


def files_in(folder: Path) -> dict[str, Path]:
    paths = (path for path in folder.rglob("*") if path.is_file() and "__pycache__" not in path.parts)
    return {path.relative_to(folder).as_posix(): path for path in paths if not path.name.startswith(".")}


def test_the_wheel_has_all_modules_all_data_and_the_demo_app(tmp_path: Path) -> None:
    source = tmp_path / "source"  # a copy, because building writes into the source tree
    for name in (*PACKAGES, "examples"):
        shutil.copytree(ROOT / name, source / name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in BUILD_FILES:
        shutil.copy(ROOT / name, source)
    wanted = {f"{package}/{name}": path for package in PACKAGES for name, path in files_in(source / package).items()}
    wanted |= {f"cli/demo/guestbook/{name}": path for name, path in files_in(source / "examples/guestbook").items()}

    command = [sys.executable, "-P", "-m", "build", "--no-isolation", "--outdir", str(tmp_path), str(source)]
    built = subprocess.run(command, capture_output=True, text=True, timeout=300)
    assert built.returncode == 0, built.stderr

    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        assert {name for name in wheel.namelist() if ".dist-info/" not in name} == wanted.keys()
        assert [name for name, path in wanted.items() if wheel.read(name) != path.read_bytes()] == []
        wheel.extractall(tmp_path / "installed")
    check_module_names(tmp_path / "installed")


def check_module_names(installed: Path) -> None:
    """Resolve the modules that the source names in strings, which mypy cannot check."""
    text = "".join(path.read_text() for path in installed.rglob("*.py") if "/catalog/entries/" not in str(path))
    named = re.findall(r'(?:"-m",|import_module[(,])\s*f?"([\w.]+?)(?:"|\.\{)', text)
    assert {"query.process", "daemon.files.s3.port", "daemon.monitoring.export.sinks"} <= set(named)
    named.remove("msvcrt")  # only on Windows
    tables = [module for module, *_ in COMMANDS.values()] + list(FAMILIES)
    folders = [str(installed), sysconfig.get_path("purelib")]  # with -S, the checkout is not on the path
    program = f"""
import importlib.util, sys
sys.path += {folders}
print([name for name in {named + tables} if not importlib.util.find_spec(name)])
{SELF_TEST}
"""
    done = subprocess.run([sys.executable, "-I", "-S", "-c", program], capture_output=True, text=True, timeout=200)
    assert (done.returncode, done.stdout) == (0, "[]\n"), done.stderr
