"""Keeps a deploy from a fetched repository inside its checkout, which holds files that someone else wrote."""

from __future__ import annotations

import os
import stat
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
        elif (is_link := _is_link(entry := top.joinpath(*place, part))) is None:
            return False
        elif is_link:
            if (links := links + 1) > LINKS_FOLLOWED_MAX:
                return False
            pending += reversed(PurePosixPath(entry.readlink()).parts)
        else:
            place.append(part)
    return True


def _is_link(path: Path) -> bool | None:
    """Return None if that is unknown. A path that is too long to examine can still be reached through a link."""
    try:
        return stat.S_ISLNK(path.lstat().st_mode)
    except FileNotFoundError, NotADirectoryError:
        return False
    except OSError:
        return None


def _fail(error: OSError) -> None:
    raise error


def remove_escaping_links(top: Path) -> list[Path]:
    """Delete the symbolic links that leave the work tree or loop, and return their relative paths.

    Raises:
        OSError: A part of the tree cannot be examined, so it may still have such a link.
    """
    links = []
    for folder, folders, files in os.walk(top, onerror=_fail):
        paths = (Path(folder, name) for name in (*folders, *files))
        links += [path.relative_to(top) for path in paths if stat.S_ISLNK(path.lstat().st_mode)]
    escaping = sorted(link for link in links if not stays_inside(top, link))
    for link in escaping:
        (top / link).unlink()
    return escaping
