"""The packages that a Python project declares in requirements.txt, pyproject.toml or a Pipfile."""

from __future__ import annotations

import posixpath
import re
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from daemon.apps.detection.config_files import at, items, read_toml, table
from daemon.apps.detection.project import Project

INCLUDES_MAX = 10
MEMBERS_MAX = 30

_REQUIREMENT = re.compile(r"\s*([A-Za-z0-9][A-Za-z0-9._-]*+)\s*(?:\[([^\]]*)\])?")
_INCLUDE = re.compile(r"\s*(?:-r\s*|--requirement[\s=]+)(\S+)")
_THIS_PROJECT = re.compile(r"\s*(?:-e\s*|--editable[\s=]+)?\./?(?:\[|\s|$)")

_BRINGS = {
    "fastapi[standard]": ("uvicorn",),
    "fastapi[standard-no-fastapi-cloud-cli]": ("uvicorn",),
    "fastapi[all]": ("uvicorn",),
    "fastapi-cli": ("uvicorn",),
    "uvicorn-worker": ("uvicorn", "gunicorn"),
    "litestar[standard]": ("uvicorn",),
    "quart": ("hypercorn",),
}
"""Servers that are installed along with another package."""


class Packages(NamedTuple):
    """The packages that a project installs."""

    file: str  # the value for `install:`; empty if nothing is declared
    names: frozenset[str]  # normalized as on PyPI
    entrypoint: str  # `tool.fastapi.entrypoint` of pyproject.toml
    lines: tuple[str, ...]  # the requirements, with their versions


def read_packages(project: Project, named: str = "") -> Packages:
    """Read the packages of a uv project, or else requirements.txt with its includes, or else pyproject.toml.

    Args:
        named: The requirements file that the project's own build command installs.

    Raises:
        UsageError: A TOML file is needed and is invalid.
    """
    lines = _requirement_lines(project, named or "requirements.txt")
    file = (named or "requirements.txt") if lines else ""
    entrypoint = None
    is_locked = not named and "uv.lock" in project.paths
    if "pyproject.toml" in project.paths and (is_locked or not lines or any(map(_THIS_PROJECT.match, lines))):
        document = read_toml(project, "pyproject.toml")
        entrypoint = at(document, "tool", "fastapi", "entrypoint")
        declared = _pyproject_requirements(document)
        for member in workspace_members(project) if is_locked else ():
            declared += _pyproject_requirements(read_toml(project, f"{member}/pyproject.toml"))
        if is_locked and (declared or not lines):  # `uv init` leaves an empty lock file beside requirements.txt
            file, lines = "uv.lock", []
        lines += declared
        if not file and (at(document, "project") or at(document, "tool", "poetry") or "build-system" in document):
            file = "pyproject.toml"
    if not file and "Pipfile" in project.paths:
        file, lines = "Pipfile", _table_requirements(read_toml(project, "Pipfile").get("packages"))
    names: set[str] = set()
    for found in filter(None, map(_REQUIREMENT.match, lines)):
        name = re.sub(r"[._-]+", "-", found[1]).lower()
        for key in (name, *(f"{name}[{extra.strip().lower()}]" for extra in (found[2] or "").split(","))):
            names.update((name, *_BRINGS.get(key, ())))
    return Packages(file, frozenset(names), entrypoint if isinstance(entrypoint, str) else "", tuple(lines))


def workspace_members(project: Project) -> list[str]:
    """List the folders of a uv workspace's members."""
    workspace = at(read_toml(project, "pyproject.toml"), "tool", "uv", "workspace")

    def is_in(folder: str, key: str) -> bool:
        globs = [posixpath.normpath(one) for one in items(at(workspace, key))[:MEMBERS_MAX] if isinstance(one, str)]
        return any(fnmatchcase(folder, glob) and folder.count("/") == glob.count("/") for glob in globs)

    folders = sorted(posixpath.dirname(path) for path in project.paths if path.endswith("/pyproject.toml"))
    members = [folder for folder in folders if is_in(folder, "members") and not is_in(folder, "exclude")][:MEMBERS_MAX]
    project.need(f"{member}/pyproject.toml" for member in members)
    return members


def _requirement_lines(project: Project, first: str) -> list[str]:
    lines, files = [], [first]
    for path in files:
        for line in project.text(path).split("\n"):
            if line.strip() and not line.lstrip().startswith("#"):
                lines.append(line)
            if found := _INCLUDE.match(line):
                included = posixpath.normpath(posixpath.join(posixpath.dirname(path), found[1]))
                if included not in files and len(files) <= INCLUDES_MAX:
                    files.append(included)
    return lines


def _pyproject_requirements(document: dict[str, Any]) -> list[str]:
    lines = [line for line in items(at(document, "project", "dependencies")) if isinstance(line, str)]
    return lines + _table_requirements(at(document, "tool", "poetry", "dependencies"))


def _table_requirements(packages: object) -> list[str]:
    """Write the entries of Poetry's or Pipenv's table of packages as requirements."""
    lines = []
    for name, details in table(packages).items():
        extras, version = items(at(details, "extras")), details if isinstance(details, str) else at(details, "version")
        if not at(details, "optional"):
            lines.append(f"{name}[{','.join(map(str, extras))}]{version or ''}")
    return lines
