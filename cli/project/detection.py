"""Infers an app's manifest from the files in a local folder, and prints the settings that were chosen."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from cli import output
from cli.options import read_text
from cli.project.source_files import select
from daemon.apps.detection.detect import detect
from daemon.apps.detection.project import DEPTH_MAX, MARKERS, TEXT_BYTES_MAX
from daemon.documents.detection import Detection
from mesh.errors import UsageError

CODE = (".py", ".js", ".mjs", ".cjs", ".ts", ".mts", ".cts")


def detect_folder(
    folder: Path, *, name: str = "", process: str = "", database: bool = True, arguments: Sequence[str] | None = ()
) -> Detection:
    """Detect the app from the files that a deploy would upload. See `detect` for the arguments.

    Raises:
        UsageError: A file is unreadable or has a mistake, or nothing shows how to start the app.
    """
    is_project = any((folder / marker).exists() for marker in MARKERS)  # another folder is not walked
    paths = _paths(folder, DEPTH_MAX) if is_project else []
    is_complete = False
    folder_name = Path(os.path.abspath(folder)).name  # noqa: PTH100 (the name that the user sees, not a link's target)
    texts: dict[str, str] = {}
    while True:
        try:
            found = detect(
                folder_name, paths, texts, name=name, process=process, database=database, arguments=arguments
            )
        except UsageError as error:
            if error.stable_code != "detect.invalid" or folder == Path():
                raise
            what = f"{folder}{os.sep}{error.what}"
            raise UsageError(what, why=error.why, hint=error.hint, code=error.stable_code) from error
        if found["wanted"]:
            texts.update({path: _read(folder / path) for path in found["wanted"]})
        elif chooses(found, "runtime") and not is_complete:  # a static site publishes files at any depth
            paths, is_complete = _paths(folder, None), True
        else:
            return found


def chooses(found: Detection, key: str) -> bool:
    """Return whether the detected manifest has this key."""
    return any(choice["key"] == key for choice in found["choices"])


def _paths(folder: Path, depth_max: int | None) -> list[str]:
    return [file.path.relative_to(folder).as_posix() for file in select(folder, folder, depth_max=depth_max).files]


def _read(path: Path) -> str:
    """Read a file. Source code is only searched for patterns, so its start is enough, in any encoding."""
    if path.suffix not in CODE:
        return read_text(path, TEXT_BYTES_MAX)
    with path.open("rb") as file:
        return file.read(TEXT_BYTES_MAX).decode(errors="replace")


def report(found: Detection, heading: str) -> None:
    """Print each chosen key with its reason, then the warnings."""
    output.note(heading)
    for choice in found["choices"]:
        output.note(f"  {choice['key']}: {choice['value']}  # {choice['reason']}", as_is=True)
    for warning in found["warnings"]:
        output.warn(warning)
