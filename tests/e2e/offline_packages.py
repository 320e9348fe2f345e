"""Real packages for nodes in a network namespace, which cannot reach conda-forge or the package index.

Apps with `uses` connect to addresses that must not leave a namespace, so their tests cannot use the `uplink` fixture.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import urllib.request
from pathlib import Path

FETCH_S_MAX = 300


def conda_mirror(folder: Path, *names: str) -> dict[str, str]:
    """Download packages and their dependencies from conda-forge. Return a node's variables for using only these."""
    import rattler

    from daemon.apps.packages.channel import own_platform

    gateway = rattler.Gateway(cache_dir=folder / "index")
    solving = rattler.solve(["conda-forge"], names, gateway, virtual_packages=rattler.VirtualPackage.detect())
    records = asyncio.run(solving)
    for subdir in (own_platform(), "noarch"):
        (folder / subdir).mkdir(parents=True)
        index: dict[str, dict[str, object]] = {"info": {"subdir": subdir}, "packages": {}, "packages.conda": {}}
        for record in (each for each in records if each.subdir == subdir):
            with urllib.request.urlopen(record.url, timeout=FETCH_S_MAX) as response:  # noqa: S310 - the channel's URL
                (folder / subdir / record.file_name).write_bytes(response.read())
            section = "packages.conda" if record.file_name.endswith(".conda") else "packages"
            index[section][record.file_name] = json.loads(record.to_json())
        (folder / subdir / "repodata.json").write_text(json.dumps(index))
    return {"FREECLOUD_PACKAGE_MIRROR": folder.as_uri()}


def wheelhouse(folder: Path, requirements: Path) -> dict[str, str]:
    """Download the wheels for a requirements file. Return a node's variables for using only these."""
    words = ["pip", "download", "--disable-pip-version-check", "--quiet", f"--dest={folder}", "-r", str(requirements)]
    subprocess.run([sys.executable, "-m", *words], check=True, capture_output=True, timeout=FETCH_S_MAX)
    return {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(folder)}
