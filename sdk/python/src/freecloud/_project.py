"""Reads a local project for a deploy, with the CLI's own rules."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from freecloud._shared.container_app import AUTO, Source
from freecloud._shared.detection import _is_needed, _project_paths, _read, folder_name
from freecloud._shared.manifest_file import MANIFEST_BYTES_MAX, find_manifest, why_no_folder
from freecloud._shared.text_files import read_text
from freecloud.errors import UsageError


@contextmanager
def local_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise UsageError(f"cannot deploy {error.filename or 'the source'}", why=error.strerror or "") from error


def locate(source: Path) -> tuple[Path, str | None]:
    """Return the project's folder and the text of its manifest, if it has one."""
    if source.is_dir():
        path = find_manifest(source)
    elif source.suffix in (".yaml", ".yml"):
        path = source
    else:
        raise UsageError(f"cannot deploy {source}", why=why_no_folder(source))
    return (source, None) if path is None else (path.parent, read_text(path, MANIFEST_BYTES_MAX))


def detection_request(folder: Path, name: str | None, dockerfile: str | None) -> dict[str, Any]:
    paths = _project_paths(folder, Source("dockerfile", dockerfile) if dockerfile else AUTO)
    listing = "\0".join(dict.fromkeys(paths))
    request = {"folder": folder_name(folder), "files": [], "listing": listing, "texts": {}}
    return request | {"name": name, "dockerfile": dockerfile}


def add_texts(request: dict[str, Any], folder: Path, wanted: list[str]) -> None:
    """Add the files that detection asks for. The node gets no file that the deploy would leave out."""
    if unexpected := set(wanted) - (set(request["listing"].split("\0")) - request["texts"].keys()):
        raise UsageError(f"cannot detect the app in {folder}", why=f"the node asked for {min(unexpected)!r}")
    request["texts"] |= {path: _read(folder / path, is_needed=_is_needed(path)) for path in wanted}
