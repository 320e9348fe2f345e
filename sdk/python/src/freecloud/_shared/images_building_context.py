# Generated from daemon/apps/images/building_context.py by `make docs`. Do not edit.
"""Turns an unpacked source into a build context. Blocks.

A bundle holds only folders and regular files, with two modes. The command therefore lists a context's symbolic links
and other modes in a file at the top of that context.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path, PurePosixPath

from freecloud._shared.images_building_patterns import Patterns, parse_ignore_file
from freecloud._shared.images_building_syntax import BYTES_MAX, INVALID, Script, parse_script
from freecloud.errors import UsageError

ATTRIBUTES = ".freecloud-context.json"
IGNORE_FILE = ".dockerignore"


def encode_attributes(links: Mapping[str, str], modes: Mapping[str, int]) -> bytes:
    """Return the content of `ATTRIBUTES`. Paths are relative to the context."""
    return json.dumps({"links": links, "modes": modes}, sort_keys=True).encode()


def read_script(source: Path, dockerfile: str, text: str = "") -> Script:
    """Read the Dockerfile at a path below the source, unless the manifest has its text.

    Raises:
        UsageError: It is missing or not valid.
    """
    if text:
        return parse_script(dockerfile, text.encode())
    if not (source / dockerfile).is_file():
        hint = "`dockerfile` in app.yaml is relative to the source folder"
        raise UsageError(f"the source has no file {dockerfile}", hint=hint, code=INVALID)
    return parse_script(dockerfile, _read(source / dockerfile, BYTES_MAX))


def ignore_file_of(source: Path, dockerfile: str, context: str) -> str:
    """Return the path of the ignore file that applies, or "". The Dockerfile's own comes before the context's."""
    paths = (dockerfile + IGNORE_FILE, PurePosixPath(context, IGNORE_FILE).as_posix())
    return next((path for path in paths if (source / path).is_file()), "")


def read_ignores(source: Path, dockerfile: str, context: str) -> Patterns:
    name = ignore_file_of(source, dockerfile, context)
    return read_ignore_file(source, name) if name else Patterns()


def read_ignore_file(source: Path, name: str) -> Patterns:
    return parse_ignore_file(name, _read(source / name, BYTES_MAX))


def _read(path: Path, bytes_max: int) -> bytes:
    """Read one byte more than the limit, so that the parser can refuse the file."""
    with path.open("rb") as file:
        return file.read(bytes_max + 1)
