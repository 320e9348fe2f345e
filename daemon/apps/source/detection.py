"""Infers an app's manifest from the files in a local folder, and reports the settings that were chosen."""

from __future__ import annotations

import glob
import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from daemon.apps.detection.advice import manifest_warnings
from daemon.apps.detection.container_app import (
    AUTO,
    COMPOSE_FILES,
    DOCKERFILES,
    ComposeFound,
    Source,
    with_container_hint,
)
from daemon.apps.detection.detect import detect
from daemon.apps.detection.entry_points import LONE_FILES
from daemon.apps.detection.findings import NO_FINDINGS, AppFindings
from daemon.apps.detection.languages import MORE_MARKERS
from daemon.apps.detection.parts import LISTS, has_parts
from daemon.apps.detection.project import MARKERS, TEXT_BYTES_MAX, Project, TextsNeeded
from daemon.apps.detection.render_yaml import FILES as RENDER_FILES
from daemon.apps.source.source_files import select
from daemon.base.reporting import Reporter
from daemon.documents.detection import Detection
from mesh.errors import UnavailableError, UsageError
from mesh.text_files import read_text

CODE = (".py", ".js", ".mjs", ".cjs", ".ts", ".mts", ".cts", ".go", ".sh", ".lock", ".prisma")


def detect_folder(
    folder: Path,
    *,
    name: str = "",
    process: str = "",
    database: bool = True,
    arguments: Sequence[str] | None = (),
    secrets: Collection[str] = (),
    local: Collection[str] = (),
    stored: Mapping[str, str | None] | None = None,
    postgres_obstacle: str = "",
    source: Source = AUTO,
    findings: AppFindings = NO_FINDINGS,
    group: Collection[str] | None = None,
) -> Detection:
    """Detect the app from the files that a deploy would upload. See `detect` for the arguments.

    Raises:
        UsageError: A file is unreadable or has a mistake, or nothing shows how to start the app.
    """
    paths = _project_paths(folder, source)
    texts: dict[str, str] = {}
    while True:
        try:
            found = detect(
                folder_name(folder),
                paths,
                texts,
                name=name,
                process=process,
                database=database,
                arguments=arguments,
                secrets=secrets,
                local=local,
                stored=stored,
                postgres_obstacle=postgres_obstacle,
                source=source,
                findings=findings,
                group=group,
            )
        except UsageError as error:
            if error.stable_code != "detect.invalid" or folder == Path():
                raise
            what = f"{folder}{os.sep}{error.what}"
            raise UsageError(what, why=error.why, hint=error.hint, code=error.stable_code) from error
        if not found["wanted"]:
            return found
        texts.update({path: _read(folder / path, is_needed=_is_needed(path)) for path in found["wanted"]})


@contextmanager
def project_errors_first(folder: Path, name: str = "", process: str = "", source: Source = AUTO) -> Iterator[None]:
    """If the node cannot be reached, report a folder that cannot be deployed instead."""
    try:
        yield
    except UnavailableError:
        with suppress(ComposeFound):
            detect_folder(folder, name=name, process=process, source=source)
        raise


def manifest_advice(
    text: str, path: Path, source: Path, secrets: Collection[str], stored: Mapping[str, str | None]
) -> list[str]:
    """Compare a valid manifest with the files of its source folder, and return the warnings."""
    if not (paths := source_paths(source, path.parent)):
        return []
    texts: dict[str, str] = {}
    while True:
        try:
            return manifest_warnings(Project(paths, texts), text, str(path), secrets, stored)
        except TextsNeeded as needed:
            texts |= skim_texts(source, needed.paths)


def source_paths(source: Path, project: Path) -> list[str]:
    """List the files that a deploy would upload from a folder; none for an archive, or if they cannot be listed."""
    try:
        return _paths(source, project) if source.is_dir() else []
    except UsageError, OSError:
        return []  # packing the source reports the problem


def skim_texts(source: Path, paths: Sequence[str]) -> dict[str, str]:
    """Read the beginnings of some files of a folder."""
    return {path: _read(source / path, is_needed=False) for path in paths}


def folder_name(folder: Path) -> str:
    """Return the name that the user sees, which is not that of a link's target."""
    return Path(os.path.abspath(folder)).name  # noqa: PTH100


def chooses(found: Detection, key: str) -> bool:
    """Return whether the detected manifest has this key."""
    return any(choice["key"] == key for choice in found["choices"])


def first_file(folder: Path, names: Sequence[str]) -> str:
    """Return the first of these names that is a file in the folder, or an empty string."""
    return next((name for name in names if (folder / name).is_file()), "")


def _project_paths(folder: Path, source: Source) -> list[str]:
    """List the files to detect from. A folder is walked only if a process app or render.yaml may be in it."""
    named = [first_file(folder, names) for names in (DOCKERFILES, COMPOSE_FILES, [source.dockerfile])]
    containers = [name for name in named if name]  # these count even if git ignores them
    markers = RENDER_FILES if source.kind in ("dockerfile", "deployed") else (*MARKERS, *MORE_MARKERS)
    is_marked = any((folder / marker).exists() for marker in markers)
    if not is_marked and not (markers is not RENDER_FILES and (source.entry or _may_have_app(folder))):
        return containers
    try:
        return [*_paths(folder, folder), *containers]
    except UsageError as error:
        if containers and not is_marked and not source.entry:
            return containers
        raise with_container_hint(error, Project(containers, {})) from error


def _may_have_app(folder: Path) -> bool:
    """Look for a lone script or for parts in subfolders, without walking the folder."""
    patterns = ("*", *(f"{depth}{name}" for depth in ("*/", "*/*/") for name in LISTS))
    names = {Path(name).as_posix() for pattern in patterns for name in glob.iglob(pattern, root_dir=folder)}  # noqa: PTH207
    names |= {".gitignore"} if os.path.exists(folder / ".gitignore") else set()  # noqa: PTH110 (the folder may be closed)
    return not names.isdisjoint(LONE_FILES) or has_parts({name for name in names if "node_modules/" not in name})


def _paths(folder: Path, project: Path) -> list[str]:
    return [file.path.relative_to(folder).as_posix() for file in select(folder, project).files]


def _is_needed(path: str) -> bool:
    """Return whether a file lists commands or packages, so that a deploy cannot do without all of it."""
    names = (*MARKERS, "angular.json", ".txt", "render.yaml", "render.yml")
    return path.endswith(names) and not path.endswith("runtime.txt")


def _read(path: Path, *, is_needed: bool) -> str:
    """Read a file. Source code is only searched for patterns, so its start is enough, in any encoding."""
    if path.suffix not in CODE:
        try:
            return read_text(path, TEXT_BYTES_MAX)
        except UsageError:
            if is_needed:
                raise
    with path.open("rb") as file:
        return file.read(TEXT_BYTES_MAX).decode(errors="replace")


def report(found: Detection, heading: str, reporter: Reporter) -> None:
    """Report each chosen key with its reason, then the warnings."""
    reporter.note(heading)
    for choice in found["choices"]:
        reporter.note(f"  {choice['key']}: {choice['value']}  # {choice['reason']}", as_is=True)
    for warning in found["warnings"]:
        reporter.warn(warning)
