"""Keeps API tokens in the system's keyring, through `secret-tool` on Linux and `security` on macOS.

A keyring library would take longer to import than the rest of the CLI. A token goes to these programs on stdin, because
other users can read their arguments.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys

from mesh.errors import UsageError

UNLOCK_S = 60.0
"""The keyring may first ask its owner for a password."""

_PLAIN = re.compile(r"[\w.:-]+", re.ASCII)


def read(account: str, unlock_s: float = UNLOCK_S) -> str:
    """Return a token, or "" if there is no keyring, it is locked, or it lacks the token.

    Raises:
        UsageError: The keyring does not answer in time.
    """
    words = ["secret-tool", "lookup", "service", "freecloud", "node", account]
    if sys.platform == "darwin":
        words = ["security", "find-generic-password", "-s", "freecloud", "-a", account, "-w"]
    return _run(words, "", unlock_s) or ""


def write(account: str, token: str, unlock_s: float = UNLOCK_S) -> bool:
    """Store a token, and return whether the keyring then gives it back."""
    if not _PLAIN.fullmatch(account + token):  # `security` would parse it
        return False
    words, typed = ["secret-tool", "store", "--label=freecloud", "service", "freecloud", "node", account], token
    if sys.platform == "darwin":
        words, typed = ["security", "-i"], f"add-generic-password -U -s freecloud -a {account} -w {token}\n"
    try:
        return _run(words, typed, unlock_s) is not None and read(account, unlock_s) == token
    except UsageError:
        return False


def remove(account: str) -> bool:
    """Delete a token, and return whether that has worked."""
    words = ["secret-tool", "clear", "service", "freecloud", "node", account]
    if sys.platform == "darwin":
        words = ["security", "delete-generic-password", "-s", "freecloud", "-a", account]
    try:
        return _run(words, "", UNLOCK_S) is not None
    except UsageError:
        return False


def _run(words: list[str], typed: str, unlock_s: float) -> str | None:
    """Return the program's output, or None if it is missing or fails."""
    if shutil.which(words[0]) is None:
        return None
    try:
        done = subprocess.run(
            words,
            input=typed.encode(),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            timeout=unlock_s,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        hint = "unlock it, or set FREECLOUD_TOKEN or FREECLOUD_TOKEN_FILE"
        raise UsageError("cannot read the keyring", why=f"timed out after {unlock_s:.0f} s", hint=hint) from error
    return done.stdout.decode(errors="replace").strip() if done.returncode == 0 else None
