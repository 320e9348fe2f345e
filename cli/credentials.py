"""Reads the API token for a remote node from the environment, a file or the keyring.

The token is never a command-line argument, because other users can read those.
"""

from __future__ import annotations

import os
from pathlib import Path

from cli import keyring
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
    if node.startswith("http") and (token := keyring.read(node, unlock_s)):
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
