"""A local mirror of the conda-forge packages of the managed PostgreSQL server. `make postgres` downloads it once."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest

from tests.e2e.offline_packages import conda_mirror
from tests.tools.restic import PACKAGES

FOLDER = PACKAGES.parent / "postgres-18-mirror"
SPECS = ("postgresql >=18,<19", "pgvector")


def mirror_environment() -> dict[str, str]:
    """Return the variables that make a node install from the mirror. Skip the test if it is missing."""
    __tracebackhide__ = True
    if not FOLDER.exists():
        pytest.skip("needs the packages of PostgreSQL: run `make postgres`")
    return {"FREECLOUD_PACKAGE_MIRROR": FOLDER.as_uri()}


def download(folder: Path) -> None:
    new = folder.with_suffix(".new")
    shutil.rmtree(new, ignore_errors=True)
    new.mkdir(parents=True)
    conda_mirror(new, *SPECS)
    shutil.rmtree(new / "index")
    new.rename(folder)


if __name__ == "__main__" and not FOLDER.exists():
    try:
        download(FOLDER)
    except Exception as failure:  # py-rattler's errors share no base class
        print(f"the tests of the managed PostgreSQL server will skip: {failure}", file=sys.stderr)
