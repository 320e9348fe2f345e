"""The files of a static site: which ones are public, and how long browsers may cache them."""

# ruff: noqa: PTH118
# The server avoids `pathlib`, which is slow for work that every request does.

from __future__ import annotations

import errno
import os
import re
import stat

from mesh.secret_files import holds_private_key, is_secret_path, may_hold_private_key

INDEX = "index.html"
NOT_FOUND_PAGE = "404.html"

REVALIDATE = "no-cache"
IMMUTABLE = "public, max-age=31536000, immutable"

_MISSING = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG, errno.EACCES)

_HASHED_DIRECTORY = re.compile(r"(^|/)(_next/static|_app/immutable|_astro)/")
_HEX_HASH = re.compile(r"[.-](?=[0-9]*[a-f])(?=[a-f]*[0-9])[0-9a-f]{8,64}(\.chunk|\.min)?\.(m?js|css|woff2?|wasm)$")
_VITE_HASH = re.compile(r"(^|/)assets/.*-((?=[^.]*[A-Z])(?=[^.]*[a-z])[\w-]{8})\.(m?js|css)$")
_WORDS = re.compile(r"([A-Z]?[a-z]{2,}[_-]?)+([A-Z]{2,}|[A-Z]?[0-9]*)")


class File:
    """An open regular file of the site. The caller must close it."""

    def __init__(self, path: str, fd: int, status: os.stat_result) -> None:
        self.path = path  # below the root, as requested
        self.fd = fd
        self.size = status.st_size
        self.version = (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)

    def close(self) -> None:
        os.close(self.fd)


class Site:
    """The files below a static site's root directory that may be served to visitors."""

    def __init__(self, root: str) -> None:
        self._prefix = os.path.join(os.path.realpath(root), "")

    def open(self, path: str) -> File | None:
        """Open a file by its path below the root. Return None if it is missing, private or not a regular file."""
        if is_secret_path(path):
            return None
        try:
            # Checked first, because most lookups are for files that do not exist and `realpath` costs more.
            if not stat.S_ISREG(os.stat(self._prefix + path).st_mode):  # noqa: PTH116
                return None
            real = os.path.realpath(self._prefix + path)
            if not real.startswith(self._prefix) or is_secret_path(real[len(self._prefix) :]):
                return None
            fd = os.open(real, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        except OSError as error:
            if error.errno in _MISSING:
                return None
            raise
        file = File(path, fd, os.fstat(fd))
        if may_hold_private_key(real, file.size) and holds_private_key(os.pread(fd, file.size, 0)):
            file.close()
            return None
        return file


def cache_control(path: str) -> str:
    """Return the Cache-Control value of a file: a year if a bundler put a content hash in its name.

    The patterns are narrow, because a file that is wrongly cached for a year cannot be updated.
    """
    vite = _VITE_HASH.search(path)
    hashed = _HASHED_DIRECTORY.search(path) or _HEX_HASH.search(path) or (vite and not _WORDS.fullmatch(vite[2]))
    return IMMUTABLE if hashed and not path.endswith(".html") else REVALIDATE
