"""Puts conda-forge's Python into the files of a Debian system, whose own is too old for freecloud."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"
PREFIX = "usr/local/python"
"""Not /usr/local itself, where its libraries would hide Debian's."""

INSTALL_S_MAX = 1800


def add_python(root: Path, platform: str = "") -> None:
    """Install it without running it, so `platform`, such as linux-aarch64, may be another than this machine's."""
    prefix = root / PREFIX
    command = ["micromamba", "create", "-qy", "--override-channels", "-c", "conda-forge", "-p", str(prefix)]
    command += [f"--relocate-prefix=/{PREFIX}", "--always-copy", "--no-pyc"]
    command += [f"--platform={platform}"] if platform else []
    command += [f"python={VERSION}", "python_abi=*=*_cp" + VERSION.replace(".", ""), "pip"]  # the build with a GIL
    done = subprocess.run(command, capture_output=True, text=True, timeout=INSTALL_S_MAX)
    assert done.returncode == 0, (done.stdout + done.stderr)[-4000:]
    (prefix / "ssl/cert.pem").unlink()
    (prefix / "ssl/cert.pem").symlink_to("/etc/ssl/certs/ca-certificates.crt")
    (root / "usr/local/bin").mkdir(parents=True, exist_ok=True)
    for name in ("python", "python3", f"python{VERSION}"):
        (root / "usr/local/bin" / name).symlink_to(f"/{PREFIX}/bin/python{VERSION}")
