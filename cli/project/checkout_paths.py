"""Keeps a deploy from a fetched repository inside its checkout, which holds files that someone else wrote."""

from __future__ import annotations

import os
from pathlib import Path, PurePosixPath

LINKS_FOLLOWED_MAX = 40


def stays_inside(top: Path, path: str | Path) -> bool:
    """Return whether every step of a path relative to `top`, through its links, is in the work tree.

    Unlike a comparison of resolved paths, this does not depend on anything outside, such as /proc.
    """
    pending, links = [*reversed(PurePosixPath(path).parts)], 0
    place: list[str] = []
    while pending:
        part = pending.pop()
        if part.startswith("/") or part.lower() == ".git" or (part == ".." and not place):
            return False
        if part == "..":
            place.pop()
        elif os.path.islink(entry := top.joinpath(*place, part)):  # noqa: PTH114 (Path.is_symlink raises for a long name)
            if (links := links + 1) > LINKS_FOLLOWED_MAX:
                return False
            pending += reversed(PurePosixPath(entry.readlink()).parts)
        else:
            place.append(part)
    return True


def remove_escaping_links(top: Path) -> list[Path]:
    """Delete the symbolic links that leave the work tree or loop, and return their relative paths."""
    links = []
    for folder, folders, files in os.walk(top):
        links += [path.relative_to(top) for name in (*folders, *files) if (path := Path(folder, name)).is_symlink()]
    escaping = sorted(link for link in links if not stays_inside(top, link))
    for link in escaping:
        (top / link).unlink()
    return escaping
