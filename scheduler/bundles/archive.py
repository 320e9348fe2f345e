"""Safe extraction of untrusted archives: only regular files and folders, within limits, inside the target folder.

Entries are read in sequence, and every path is opened with O_NOFOLLOW relative to a descriptor of its parent folder.
Neither the archive's content (links, `..`, absolute paths) nor a concurrent change on disk can lead outside the target.
CPython's own extraction filters were not enough (CVE-2025-4517). The code blocks, so the daemon runs it in a thread.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, TYPE_CHECKING

from blake3 import blake3

from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, FailedError, UsageError

if TYPE_CHECKING:  # it is loaded with the first archive: its libraries take most of a megabyte
    from scheduler.bundles.archive_entries import Entry

ENTRIES_MAX = 20_000
BYTES_MAX = 1024 * 1024 * 1024
RATIO_MAX = 100
"""Unpacked over packed; below a MiB unpacked nobody is harmed by any ratio."""

RATIO_FREE_BYTES = 1024 * 1024
NAME_BYTES_MAX = 255
DEPTH_MAX = 32

NAMES_BYTES_MAX = 4 * 1024 * 1024
"""Of all paths together, which are kept."""


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on an archive's number of entries, unpacked size and compression ratio."""

    entries_max: int = ENTRIES_MAX
    bytes_max: int = BYTES_MAX
    ratio_max: int = RATIO_MAX


LIMITS = Limits()


def extract(archive: IO[bytes], folder: Path, limits: Limits = LIMITS) -> int:
    """Unpack a .tar.gz or .zip into a folder that does not exist yet; returns the number of files.

    Args:
        archive: Seekable.
        folder: Made here, 0700; its files get 0644, or 0755 where the archive's owner may execute them.

    Raises:
        UsageError: Not such an archive, damaged, or something in it that may not be.
        ExhaustedError: More than the limits.
        FailedError: This disk would not take it. The folder is gone again in each of these cases.
    """
    try:
        packed = os.fstat(archive.fileno()).st_size
        folder.mkdir(mode=0o700)
    except OSError as error:
        raise FailedError(f"cannot create {folder}", why=os.strerror(error.errno or 0)) from error
    root = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        with _told():
            return len(_Writer(root, packed, limits).read(archive))
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    finally:
        os.close(root)


def inspect(archive: IO[bytes], limits: Limits = LIMITS, *, folders: bool = False) -> frozenset[str]:
    """The paths of all files in a .tar.gz or .zip, which is read to its end and unpacked nowhere.

    With `folders`, also those of its entries for folders, each with a final slash.

    Raises:
        UsageError, ExhaustedError: As `extract` would.
    """
    with _told():
        packed = os.fstat(archive.fileno()).st_size
        reader = _Reader(packed, limits)
        return frozenset(reader.read(archive) | reader.folders if folders else reader.read(archive))


def skim(
    archive: IO[bytes], bytes_of: Callable[[str, int], int], limits: Limits = LIMITS
) -> tuple[frozenset[str], dict[str, bytes]]:
    """Return the paths of all files, and the beginnings of some. It raises what `inspect` would.

    Args:
        bytes_of: Takes a file's path and size, and returns how much of it to read; 0 leaves it out.
    """
    with _told():
        skimmer = _Skimmer(os.fstat(archive.fileno()).st_size, limits, bytes_of)
        return frozenset(skimmer.read(archive)), skimmer.contents


def digests(archive: IO[bytes], is_chosen: Callable[[str], bool], limits: Limits = LIMITS) -> dict[str, bytes]:
    """Return the hashes of the chosen files, by their paths. It raises what `inspect` would."""
    with _told():
        hasher = _Hasher(os.fstat(archive.fileno()).st_size, limits, is_chosen)
        hasher.read(archive)
        return hasher.digests


@contextlib.contextmanager
def _told() -> Iterator[None]:
    """What the libraries raise, as errors of ours."""
    from scheduler.bundles.archive_entries import DAMAGED

    try:
        yield
    except DAMAGED as error:
        raise UsageError("the source archive is corrupt", why=str(error)[:200]) from error
    except OSError as error:
        raise FailedError("cannot unpack the source archive", why=os.strerror(error.errno or 0)) from error


class _Reader:
    """Reads an archive and validates its paths and sizes, without writing anything."""

    def __init__(self, packed: int, limits: Limits) -> None:
        self._packed = packed
        self._limits = limits
        self._entries = 0
        self._bytes = 0
        self._names_bytes = 0
        self._seen: set[str] = set()
        self.folders: set[str] = set()

    def read(self, archive: IO[bytes]) -> set[str]:
        """All of it; the files' paths."""
        from scheduler.bundles.archive_entries import entries, too_many

        for entry in entries(archive, self._limits.entries_max):
            self._entries += 1
            if self._entries > self._limits.entries_max:
                raise too_many(self._limits.entries_max)
            self._take(entry)
        return self._seen

    def _take(self, entry: Entry) -> None:
        self._names_bytes += len(os.fsencode(entry.name))
        if self._names_bytes > NAMES_BYTES_MAX:
            why = f"their total length exceeds {NAMES_BYTES_MAX >> 20} MiB"
            raise ExhaustedError("the archive's paths are too long", why=why, code="limit.archive-entries")
        parts = _parts(entry.name)
        if entry.pieces is None:
            self._make(parts)
            return
        if not parts or (path := "/".join(parts)) in self._seen:
            raise UsageError(f"duplicate or empty file name {entry.name[:200]!r} in the archive")
        self._seen.add(path)
        self._write(parts, entry, self._counted(entry.pieces))

    def _make(self, parts: tuple[str, ...]) -> None:
        """A folder."""
        self.folders.add("/".join(parts) + "/")

    def _write(self, parts: tuple[str, ...], entry: Entry, pieces: Iterator[bytes]) -> None:
        """A file."""
        for _ in pieces:
            continue

    def _counted(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        for piece in pieces:
            self._bytes += len(piece)
            if self._bytes > self._limits.bytes_max:
                raise ExhaustedError(
                    f"the archive unpacks to more than {self._limits.bytes_max >> 20} MiB", code="limit.archive-bytes"
                )
            if self._bytes > RATIO_FREE_BYTES and self._bytes > self._packed * self._limits.ratio_max:
                raise ExhaustedError(
                    f"the archive unpacks to more than {self._limits.ratio_max} times its compressed size",
                    code="limit.archive-ratio",
                )
            yield piece


class _Skimmer(_Reader):
    """Validates an archive like `_Reader`, and also keeps the beginnings of some files."""

    def __init__(self, packed: int, limits: Limits, bytes_of: Callable[[str, int], int]) -> None:
        super().__init__(packed, limits)
        self._bytes_of = bytes_of
        self.contents: dict[str, bytes] = {}

    def _write(self, parts: tuple[str, ...], entry: Entry, pieces: Iterator[bytes]) -> None:
        path, content = "/".join(parts), b""
        bytes_max = self._bytes_of(path, entry.size_bytes)
        for piece in pieces:
            content += piece[: bytes_max - len(content)]
        if bytes_max:
            self.contents[path] = content


class _Hasher(_Reader):
    """Validates an archive like `_Reader`, and also hashes some files."""

    def __init__(self, packed: int, limits: Limits, is_chosen: Callable[[str], bool]) -> None:
        super().__init__(packed, limits)
        self._is_chosen = is_chosen
        self.digests: dict[str, bytes] = {}

    def _write(self, parts: tuple[str, ...], entry: Entry, pieces: Iterator[bytes]) -> None:
        path, digest = "/".join(parts), blake3()
        for piece in pieces:
            digest.update(piece)
        if self._is_chosen(path):
            self.digests[path] = digest.digest()


class _Writer(_Reader):
    """Validates an archive like `_Reader`, and also extracts it into a folder."""

    def __init__(self, root: int, packed: int, limits: Limits) -> None:
        super().__init__(packed, limits)
        self._root = root

    def _make(self, parts: tuple[str, ...]) -> None:
        if parts:
            os.close(self._folder(parts))

    def _folder(self, parts: tuple[str, ...]) -> int:
        """A descriptor of this folder, made where it is missing; the caller closes it."""
        current = os.dup(self._root)
        for part in parts:
            with contextlib.suppress(FileExistsError):
                os.mkdir(part, 0o755, dir_fd=current)
            try:
                below = os.open(part, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=current)
            except OSError as error:
                raise UsageError(f"{'/'.join(parts)!r} is both a file and a folder in the archive") from error
            finally:
                os.close(current)
            # mkdir's mode is cut by the umask, and an app's own user must be able to read its source.
            os.fchmod(below, 0o755)
            current = below
        return current

    def _write(self, parts: tuple[str, ...], entry: Entry, pieces: Iterator[bytes]) -> None:
        above = self._folder(parts[:-1])
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        try:
            target = os.open(parts[-1], flags, 0o600, dir_fd=above)
        except OSError as error:
            raise UsageError(f"cannot unpack {entry.name!r}", why=os.strerror(error.errno or 0)) from error
        finally:
            os.close(above)
        with os.fdopen(target, "wb") as file:
            for piece in pieces:
                file.write(piece)
            os.fchmod(file.fileno(), 0o755 if entry.executable else 0o644)


def _parts(name: str) -> tuple[str, ...]:
    """The path's parts; refused if it could mean anything but a path below the folder."""
    if name.startswith("/") or "\\" in name or "\0" in name:
        raise UsageError(
            f"invalid path {name[:200]!r} in the archive", why="paths must be relative and use / as the separator"
        )
    parts = tuple(part for part in name.split("/") if part not in ("", "."))
    if ".." in parts or len(parts) > DEPTH_MAX or any(len(os.fsencode(part)) > NAME_BYTES_MAX for part in parts):
        raise UsageError(
            f"invalid path {name[:200]!r} in the archive",
            why=f"it contains '..', a name over {NAME_BYTES_MAX} bytes or more than {DEPTH_MAX} levels",
        )
    return parts
