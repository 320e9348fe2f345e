"""A local mirror of the conda-forge packages of the managed PostgreSQL server. `make postgres` downloads it once."""

from __future__ import annotations

import json
import shutil
import sys
import urllib.request
from pathlib import Path

import pytest

from tests.e2e.offline_packages import FETCH_S_MAX, conda_mirror
from tests.tools.restic import PACKAGES

FOLDER = PACKAGES.parent / "postgres-18-mirror"
SPECS = ("postgresql >=18,<19", "pgvector")

PINNED_SUFFIX = ".packages.txt"
"""Ends the name of a list of the packages that a stored mesh has pinned. The mirror has those files too, unindexed."""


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


def newest_packages() -> list[str]:
    """Return the paths of the packages that a new server gets from the mirror."""
    indexes = {path.parent.name: json.loads(path.read_text()) for path in FOLDER.glob("*/repodata.json")}
    sections = ("packages", "packages.conda")
    return sorted(f"{subdir}/{name}" for subdir, index in indexes.items() for each in sections for name in index[each])


def missing_packages(listing: Path) -> list[str]:
    return [path for path in listing.read_text().split() if not (FOLDER / path).exists()]


def download_pinned(listing: Path) -> None:
    import rattler

    for path in missing_packages(listing):
        url = rattler.Channel("conda-forge").base_url + path
        with urllib.request.urlopen(url, timeout=FETCH_S_MAX) as response:  # noqa: S310 - the channel's URL
            content = response.read()
        (FOLDER / path).parent.mkdir(exist_ok=True)
        (FOLDER / path).write_bytes(content)


if __name__ == "__main__":
    try:
        if not FOLDER.exists():
            download(FOLDER)
        for each in (Path(__file__).parents[1] / "acceptance/meshes").glob(f"*{PINNED_SUFFIX}"):
            download_pinned(each)
    except Exception as failure:  # py-rattler's errors share no base class
        print(f"the tests of the managed PostgreSQL server will skip: {failure}", file=sys.stderr)
