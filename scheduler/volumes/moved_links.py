"""Saves a SQLite database whose link the app has moved, before its old name is deleted or replaced. It blocks."""

from __future__ import annotations

import stat
from pathlib import Path

from scheduler.agent import app_tree, file_kinds
from scheduler.volumes.file_copies import share


def replace_moved_links(work: Path, content: Path, database: str) -> bool:
    """Put a volume's database in place of each link to it, in a run's folder and in the app's other volumes.

    Args:
        database: Its path in `content`.

    Returns:
        Whether there was such a link.
    """
    others = [each for each in content.parent.glob("*.*") if not each.name.startswith(".") and each != content]
    names = app_tree.walk(content, database.rpartition("/")[0] or ".", lambda folder: True)
    suffixes = [suffix for suffix in ("", *file_kinds.JOURNALS) if database + suffix in names]
    is_found = False
    for root in (work, *others):
        for path, status in app_tree.walk(root, ".", file_kinds.is_cache_folder).items():
            if stat.S_ISLNK(status.st_mode) and _target(root, path).endswith(f"/{content.name}/{database}"):
                is_found = True
                for suffix in suffixes:
                    share(content, database + suffix, root, path + suffix)
    return is_found


def _target(root: Path, path: str) -> str:
    with app_tree.UnlessGone(), app_tree.entry(root, path) as link:
        return str(link.readlink())
    return ""
