"""The packages that a Python project declares in requirements.txt or pyproject.toml."""

from __future__ import annotations

import posixpath
import re
import tomllib
from typing import Any, NamedTuple

from daemon.apps.detection.project import Project, mistake

INCLUDES_MAX = 10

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


def read_packages(project: Project) -> Packages:
    """Read requirements.txt with the files that it includes, or else pyproject.toml.

    Raises:
        UsageError: pyproject.toml is needed and is not valid TOML.
    """
    lines = _requirement_lines(project)
    file = "requirements.txt" if lines else ""
    entrypoint = None
    if "pyproject.toml" in project.paths and (not lines or any(_THIS_PROJECT.match(line) for line in lines)):
        document = _parse_toml(project.text("pyproject.toml"))
        entrypoint = _at(document, "tool", "fastapi", "entrypoint")
        lines += _pyproject_requirements(document)
        if not file and (_at(document, "project") or _at(document, "tool", "poetry") or "build-system" in document):
            file = "pyproject.toml"
    names: set[str] = set()
    for found in filter(None, map(_REQUIREMENT.match, lines)):
        name = re.sub(r"[._-]+", "-", found[1]).lower()
        for key in (name, *(f"{name}[{extra.strip().lower()}]" for extra in (found[2] or "").split(","))):
            names.update((name, *_BRINGS.get(key, ())))
    return Packages(file, frozenset(names), entrypoint if isinstance(entrypoint, str) else "")


def _requirement_lines(project: Project) -> list[str]:
    lines, files = [], ["requirements.txt"]
    for path in files:
        for line in project.text(path).split("\n"):
            if line.strip() and not line.lstrip().startswith("#"):
                lines.append(line)
            if found := _INCLUDE.match(line):
                included = posixpath.normpath(posixpath.join(posixpath.dirname(path), found[1]))
                if included not in files and len(files) <= INCLUDES_MAX:
                    files.append(included)
    return lines


def _parse_toml(text: str) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except RecursionError as error:
        raise mistake("pyproject.toml", 1, "invalid TOML: it is nested too deeply") from error
    except ValueError as error:
        cause, _, place = str(error).partition(" (at ")
        line = int(found[1]) if (found := re.match(r"line (\d+)", place)) else text.rstrip().count("\n") + 1
        raise mistake("pyproject.toml", line, f"invalid TOML: {cause}") from error


def _pyproject_requirements(document: dict[str, Any]) -> list[str]:
    listed = _at(document, "project", "dependencies")
    lines = [line for line in listed if isinstance(line, str)] if isinstance(listed, list) else []
    poetry = _at(document, "tool", "poetry", "dependencies")
    for name, details in poetry.items() if isinstance(poetry, dict) else ():
        extras = _at(details, "extras")
        if not _at(details, "optional"):
            lines.append(f"{name}[{','.join(map(str, extras))}]" if isinstance(extras, list) else name)
    return lines


def _at(value: Any, *keys: str) -> Any:
    """Follow keys through nested tables; return None where one is missing."""
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value
