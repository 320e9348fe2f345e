"""Refuses a source in which git has left a placeholder: a pointer of Git LFS, or the empty folder of a submodule."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path

from daemon.apps.source.git.repository import configuration, repository_around, submodules, tracked_paths
from mesh.errors import UsageError

POINTER_BYTES_MAX = 1024
EMPTY_SUBMODULE = "git.submodule"

_POINTER = re.compile(rb"version https://(git-lfs|hawser)\.github\.com/spec/v1\r?\n(ext-.*\n)*oid sha256:[0-9a-f]{64}")
"""Source: the Git LFS specification."""


def check_content(entries: Iterable[tuple[Path, Path]], ignore_file: str) -> None:
    """Raise UsageError for the first placeholder.

    Args:
        entries: Files and folders, each as the user sees it and without symbolic links.
        ignore_file: The file in which the user can leave an entry out.
    """
    unneeded = f"if the app does not need it, list it in {ignore_file}"
    tracked: dict[Path, set[bytes]] = {}
    for shown, real in entries:
        if real.is_dir():
            if not any(real.iterdir()) and _is_submodule(real.resolve(), tracked):
                hint = f"run `git submodule update --init --recursive` in a clone, and deploy that; {unneeded}"
                why = "it is a submodule that is not checked out"
                raise UsageError(f"cannot deploy {shown}", why=why, hint=hint, code=EMPTY_SUBMODULE)
        elif real.stat().st_size < POINTER_BYTES_MAX and _POINTER.match(real.read_bytes()):
            hint = f"run `git lfs pull` in a clone, and deploy that; {unneeded}"
            why = "it is a pointer of Git LFS, and not the file itself"
            raise UsageError(f"cannot deploy {shown}", why=why, hint=hint, code="git.lfs")


def _is_submodule(folder: Path, tracked: dict[Path, set[bytes]]) -> bool:
    """Look an empty folder up in git's index, or in .gitmodules if the project was downloaded without its repository.

    Args:
        tracked: The paths in the indexes that were read so far, by the top of their work tree.
    """
    repository = repository_around(folder)
    if repository is None:
        return any(folder.relative_to(top).as_posix() in submodules(top) for top in folder.parents)
    if repository.top not in tracked:
        tracked[repository.top] = tracked_paths(repository, configuration(repository))
    return os.fsencode(folder.relative_to(repository.top).as_posix()) in tracked[repository.top]
