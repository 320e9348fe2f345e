"""Reads the API token for a remote node from the environment, a file or the keyring.

The token is never a command-line argument, because other users can read those.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from mesh.errors import UsageError
from mesh.text_files import read_text

TOKEN_FILE_BYTES_MAX = 64 * 1024


def token_for(node: str, unlock_s: float) -> str:
    """The token to use with `--node`; whatever is set for this command wins over what is kept.

    Args:
        node: Its URL.
        unlock_s: How long the keyring may take.

    Raises:
        UsageError: There is none, or its file cannot be read.
    """
    if (token := token_from_environment()) is not None:
        return token
    if token := _from_keyring(node, unlock_s):
        return token
    raise UsageError(
        "a remote node needs an API token",
        why=f"none was found for {node}",
        hint="run `freecloud auth tokens create` on that node, then set FREECLOUD_TOKEN or FREECLOUD_TOKEN_FILE",
    )


def token_from_environment() -> str | None:
    if token := os.environ.get("FREECLOUD_TOKEN"):
        return token.removeprefix("\ufeff").strip()  # "$(cat file)" keeps a byte order mark and a carriage return
    if path := os.environ.get("FREECLOUD_TOKEN_FILE"):
        return read_text(Path(path), TOKEN_FILE_BYTES_MAX).strip()
    return None


def _from_keyring(node: str, unlock_s: float) -> str:
    """Asked by the system's own command, as a keyring's library costs more than the rest of this program; "" if there
    is no keyring, or nothing in it."""
    if sys.platform == "darwin":
        words = ["security", "find-generic-password", "-s", "freecloud", "-a", node, "-w"]
    else:
        words = ["secret-tool", "lookup", "service", "freecloud", "node", node]
    if shutil.which(words[0]) is None or not node.startswith("http"):
        return ""
    try:
        asked = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, timeout=unlock_s, check=False)
    except subprocess.TimeoutExpired as error:
        hint = "unlock it, or set FREECLOUD_TOKEN or FREECLOUD_TOKEN_FILE"
        raise UsageError("cannot read the keyring", why=f"timed out after {unlock_s:.0f} s", hint=hint) from error
    return asked.stdout.decode(errors="replace").strip() if asked.returncode == 0 else ""
