"""Reads the versions in a Python environment, and turns recorded ones into input for pip. Blocks."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from scheduler.builds.build_locks import DependencyList
from scheduler.builds.store import digest
from scheduler.builds.trees import hash_files
from scheduler.builds.workspace import read_source_file
from scheduler.runtimes.messages import ReplicaPlan

BUILD = "build"

FROM_URL, FROM_COMMIT = "url:", "commit:"
"""The start of the recorded version of a package that is not from an index."""

SEEDED = ("pip", "setuptools", "wheel")
"""An environment that has pip got these from its Python, whatever the app requires."""

_PROJECT_FILE = re.compile(
    r"(^|/)(setup\.(py|cfg)|pyproject\.toml)$|(requirements|constraints).*\.(txt|in)$|\.(whl|tar\.gz)$"
)
_NAME = re.compile(r"(?m)^Name: *([A-Za-z0-9][\w.-]{0,200})\s*$")
_VERSION = re.compile(r"(?m)^Version: *(\d[\w.!+-]{0,100})\s*$")


def install_list(plan: ReplicaPlan, source: Path, texts: Sequence[str], *, uses_source: bool) -> DependencyList | None:
    """Describe the requirements in `install`. Return None if there are none, or if hashes fix all of them already."""
    if not texts or any(re.search(r"(?m)^[^#\n]*--hash[ =]", text) for text in texts):
        return None
    files = hash_files(source, _PROJECT_FILE) if uses_source else {}
    return DependencyList(plan.install, digest(texts, files, _declared_python(plan)))


def build_list(plan: ReplicaPlan, source: Path) -> DependencyList:
    """Describe what the build command installs with pip. It may name any list of the source."""
    words = [word for word in plan.build.split() if word.endswith((".sh", ".txt", ".in"))]
    named = [read_source_file(source, name) for name in (plan.install, *words)]
    inputs = digest(plan.build, named, hash_files(source, _PROJECT_FILE), _declared_python(plan))
    return DependencyList(BUILD, inputs, needs_build=True)


def _declared_python(plan: ReplicaPlan) -> str:
    declared = plan.packages.versions if plan.packages.declared is None else plan.packages.declared
    return dict((*declared, *plan.packages.listed)).get("python", "")


def installed_versions(venv: Path) -> dict[str, str]:
    """Return the version of each package in an environment, apart from those that come with the source."""
    versions = {}
    for name, version, origin in _distributions(venv):
        commit = _commit_of(origin)
        if str(origin.get("url", "")).startswith("file:"):
            continue
        if commit:
            versions[name] = FROM_COMMIT + commit
        elif origin:
            versions[name] = FROM_URL + version
        else:
            versions[name] = version
    if "pip" in versions:
        return {name: version for name, version in versions.items() if name not in SEEDED}
    return versions


def constraints(versions: Mapping[str, str]) -> str:
    """Return a constraints file. pip ignores the packages in it that this Python or architecture does not need."""
    return "".join(f"{name}=={version}\n" for name, version in versions.items() if ":" not in version)


def recorded_commits(venv: Path, versions: Mapping[str, str], texts: Sequence[str]) -> str:
    """Return requirements for the recorded commits of packages whose branch has moved. No constraint can name those.

    Args:
        texts: The app's requirements, which have the credentials that pip leaves out of its records.
    """
    lines = []
    for name, _, origin in _distributions(venv):
        commit, wanted = _commit_of(origin), versions.get(name, "")
        if not commit or not wanted.startswith(FROM_COMMIT) or wanted == FROM_COMMIT + commit:
            continue
        scheme, _, place = str(origin.get("url")).partition("://")
        if written := re.search(rf"://([^/\s]+@{re.escape(place)})", "\n".join(texts)):
            place = written[1]
        line = f"{name} @ {origin['vcs_info'].get('vcs')}+{scheme}://{place}@{wanted.removeprefix(FROM_COMMIT)}"
        if "subdirectory" in origin:
            line += f"#subdirectory={origin['subdirectory']}"
        lines.append(f"{line}\n")
    return "".join(lines)


def _commit_of(origin: Mapping[str, Any]) -> str:
    repository = origin.get("vcs_info")
    commit = str(repository.get("commit_id")) if isinstance(repository, dict) else ""
    return commit if re.fullmatch(r"[0-9a-f]{1,64}", commit) else ""


def _distributions(venv: Path) -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yield the normalized name, the version and the direct_url.json of each package. Source: PEP 376 and PEP 610."""
    for pattern in ("*.dist-info/METADATA", "*.egg-info/PKG-INFO"):
        for path in sorted(venv.glob(f"lib/*/site-packages/{pattern}")):
            file = path.relative_to(venv)
            metadata = read_source_file(venv, str(file)) or ""
            name, version = _NAME.search(metadata), _VERSION.search(metadata)
            if name is None or version is None:
                continue
            try:
                origin = json.loads(read_source_file(venv, str(file.with_name("direct_url.json"))) or "{}")
            except ValueError, RecursionError:
                origin = {}  # pip treats it as a package from an index too
            yield re.sub(r"[-_.]+", "-", name[1]).lower(), version[1], origin if isinstance(origin, dict) else {}
