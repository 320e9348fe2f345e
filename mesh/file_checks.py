"""Existence checks that raise when they cannot tell, for decisions that depend on stored state being absent.

`Path.exists` and `Path.is_dir` return False after any error, so a failing disk looks empty.
"""

from __future__ import annotations

import errno
import stat
from pathlib import Path


def exists(path: Path) -> bool:
    """Return whether a path exists, following links. Raise OSError for errors such as EIO and EACCES."""
    return _mode(path) is not None


def is_dir(path: Path) -> bool:
    """Return whether a path is a directory, following links. Raise OSError as `exists` does."""
    return stat.S_ISDIR(_mode(path) or 0)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return None
        raise
