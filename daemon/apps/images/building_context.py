"""Turns an unpacked source into a build context. Blocks.

A bundle holds only folders and regular files, with two modes. The command therefore lists a context's symbolic links
and other modes in a file at the top of that context.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Mapping
from pathlib import Path, PurePosixPath

from daemon.apps.images.building_patterns import Patterns, parse_ignore_file
from daemon.apps.images.building_syntax import BYTES_MAX, INVALID, Script, parse_script
from mesh.errors import UsageError

ATTRIBUTES = ".freecloud-context.json"
ATTRIBUTES_BYTES_MAX = 8 << 20
LINKS_MAX = 20_000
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


def prepare_context(source: Path, dockerfile: str, context: str) -> Path:
    """Remove the ignored files, restore links and modes, and return the context's folder.

    Args:
        source: A freshly unpacked bundle. It has no links yet, and none is followed later.

    Raises:
        UsageError: The context is missing, or its ignore file or its attributes are not valid.
    """
    top = source / context
    if not top.is_dir():
        hint = "`dockerfile.context` in app.yaml is relative to the source folder"
        raise UsageError(f"the source has no folder {context}", hint=hint, code=INVALID)
    ignores = read_ignores(source, dockerfile, context)
    links, modes = _attributes(top / ATTRIBUTES)
    by_folder: dict[str, dict[str, str]] = {}
    for path, target in links.items():
        folder, _, name = path.rpartition("/")
        if not ignores.matches(path):
            by_folder.setdefault(folder, {})[name] = target
    # From the bottom up, so that a folder is finished before a link replaces it.
    for place, _, files in os.walk(top, topdown=False):
        folder = "/".join(Path(place).relative_to(top).parts)
        for name in files:
            path = f"{folder}/{name}" if folder else name
            if name == ATTRIBUTES or ignores.matches(path):
                (top / path).unlink()
            elif path in modes:
                (top / path).chmod(modes[path])
        for name, target in by_folder.get(folder, {}).items():
            _link(top / folder / name, target)
        if folder and ignores.matches(folder) and not any((top / folder).iterdir()):
            (top / folder).rmdir()
        else:
            (top / folder).chmod(modes.get(folder, 0o755) | 0o700)
    return top


def _link(path: Path, target: str) -> None:
    """Make a link. The bundle has its target's content there if `files` also names the path."""
    if path.is_dir():
        shutil.rmtree(path)
    path.unlink(missing_ok=True)
    path.symlink_to(target)


def _attributes(path: Path) -> tuple[dict[str, str], dict[str, int]]:
    if not path.is_file():
        return {}, {}
    try:
        document = json.loads(_read(path, ATTRIBUTES_BYTES_MAX))
        links, modes = dict(document["links"]), dict(document["modes"])
        if len(links) > LINKS_MAX:
            raise ValueError(f"it has more than {LINKS_MAX} links")
        for name, target in links.items():
            if {"", ".", ".."} & set(name.split("/")) or not isinstance(target, str) or not target:
                raise ValueError(f"invalid link {name[:80]!r}")
            if b"\0" in os.fsencode(name + target):
                raise ValueError(f"invalid link {name[:80]!r}")
        return links, {name: mode & 0o777 for name, mode in modes.items()}
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise UsageError(f"{ATTRIBUTES} in the source is not valid", why=str(error), code=INVALID) from error


def _read(path: Path, bytes_max: int) -> bytes:
    """Read one byte more than the limit, so that the parser can refuse the file."""
    with path.open("rb") as file:
        return file.read(bytes_max + 1)
