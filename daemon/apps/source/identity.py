"""Identification of a project, so that two folders with the same name do not deploy over each other."""

from __future__ import annotations

import hashlib
import os
import re
from pathlib import Path

from daemon.apps.source.git.repository import configuration, repository_around


def project_ids(folder: Path) -> list[str]:
    """Return the ids that a release of this project may have, starting with the one for a new release.

    Every clone shares the id made from the repository's origin. The id made from the absolute path serves a project
    without an origin, and still matches after it gets one.
    """
    folder = folder.resolve()
    names = [str(folder)]
    repository = repository_around(folder)
    if repository is not None and (origin := configuration(repository).get("remote.origin.url")):
        names.insert(0, f"{_normalized(origin)}\0{folder.relative_to(repository.top).as_posix()}")
    return [hashlib.sha256(os.fsencode(name)).hexdigest()[:16] for name in names]


def with_project(manifest: str, folder: Path) -> str:
    """Add the comment that the node reports as the app's `project`."""
    return f"{manifest}# detected in project {project_ids(folder)[0]}\n"


def _normalized(url: str) -> str:
    """Reduce the SSH and HTTPS URLs of a repository to the same host and path, without credentials."""
    url = re.sub(r"^[\w+]+://(?:[^/]*@)?([^/]*?)(?::\d+)?/|^(?:[^/]*@)?([^/:]+):/?", r"\1\2/", url, count=1)
    return url.lower().rstrip("/").removesuffix(".git")
