"""Reads the join secret, which lets nodes join without an invite token.

`freecloud up` reads it and sends the daemon only a key derived from it, through a pipe.
"""

from __future__ import annotations

import hashlib
import os
import re
import stat
from collections.abc import Mapping
from pathlib import Path

from mesh.errors import UsageError
from mesh.text_files import decode_text

VARIABLE, FILE_VARIABLE = "FREECLOUD_JOIN_SECRET", "FREECLOUD_JOIN_SECRET_FILE"
CHARACTERS_MIN, BYTES_MAX = 32, 4096
DISTINCT_CHARACTERS_MIN = 8

_PLACEHOLDER = re.compile(
    r"change.?(me|this)|replace.?(me|this|with)|example|placeholder|password|secret|0123456789|abcdefghij|\$[({]",
    re.IGNORECASE,
)
_GENERATE = "generate one with `openssl rand -hex 32`"


def read_join_key(environment: Mapping[str, str]) -> bytes:
    """Return the key for the join secret that the environment names, or b"" if it names none.

    Raises:
        UsageError: The secret is unreadable or guessable, or other users can read its file.
    """
    path, text = environment.get(FILE_VARIABLE, ""), environment.get(VARIABLE, "")
    if path and text:
        raise UsageError(f"both {VARIABLE} and {FILE_VARIABLE} are set", hint="unset one of them")
    if not path and not text:
        return b""
    text = (_read(Path(path)) if path else text).strip()
    if why := _weakness(text):
        raise UsageError(f"invalid join secret in {path or VARIABLE}", why=why, hint=_GENERATE)
    return hashlib.blake2b(os.fsencode(text), digest_size=32, person=b"freecloud-secret").digest()


def _weakness(text: str) -> str:
    if len(text) < CHARACTERS_MIN:
        return f"it has {len(text)} characters, and the minimum is {CHARACTERS_MIN}"
    if _PLACEHOLDER.search(text):
        return "it looks like a placeholder"
    if len(set(text)) < DISTINCT_CHARACTERS_MIN or text in (text + text)[1:-1]:
        return "it is too repetitive"
    return ""


def _read(path: Path) -> str:
    what = f"cannot use the join secret in {path}"
    try:
        with path.open("rb") as file:
            content, mode = file.read(BYTES_MAX + 1), os.fstat(file.fileno()).st_mode
        is_public = mode & stat.S_IROTH and all(each.stat().st_mode & stat.S_IXOTH for each in path.resolve().parents)
    except OSError as error:
        raise UsageError(what, why=error.strerror or "") from error
    if is_public:
        hint = "run `chmod 600` on the file; in Kubernetes, set the volume's defaultMode to 0400"
        raise UsageError(what, why="every user can read it, including the users that run apps", hint=hint)
    if len(content) > BYTES_MAX:
        raise UsageError(what, why=f"the file is larger than {BYTES_MAX} bytes", hint=_GENERATE)
    try:
        return decode_text(content)
    except ValueError as error:
        raise UsageError(what, why=str(error), hint=_GENERATE) from error
