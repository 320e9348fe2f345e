"""Writing objects to local files and folders, with their modes and times.

Nothing private is ever open to other users: a partial file and a folder are created with their narrow mode, and an
existing folder is narrowed before anything is written into it.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, BinaryIO

from cli import output
from cli.storage import file_names, partials
from cli.storage.attributes import PERMISSIONS, Attributes, has_modes, is_folder
from cli.storage.etags import Checksum
from cli.storage.local_work import LocalWork
from cli.storage.object_store import READ_BYTES, ObjectStore
from cli.storage.parallel import Reached
from cli.storage.summary import Outcome, Summary
from mesh.errors import ConflictError, DamagedError, FailedError, FreecloudError, MissingError, UsageError

if TYPE_CHECKING:
    from daemon.documents.files import StoredObject

TRIES = 3
"""The limit for an object that is replaced during every download."""

READABLE_BY_OTHERS = 0o044


class Downloads:
    """Downloads objects into one local folder tree, and restores their permissions and modification times.

    Args:
        markers: The empty objects that represent folders, by local path.
    """

    def __init__(self, store: ObjectStore, top: Path, markers: Mapping[Path, StoredObject], work: LocalWork) -> None:
        self._store = store
        self._work = work
        self._top = top
        self._folders = {path: Attributes.of_object(marker) for path, marker in sorted(markers.items())}
        self._outcomes: dict[Path, Outcome] = {}
        self._failures: dict[Path, FailedError] = {}
        self._not_restored: dict[Path, str] = {}
        self._partials_in = cache(partials.found_in)  # or a folder would be listed once for each of its files

    # --- folders ----------------------------------------------------------------------------------------------

    @contextmanager
    def folders_prepared(self, summary: Summary) -> Iterator[None]:
        """Keep the marked folders writable for their owner, and give them their final modes and times afterwards."""
        try:
            self.prepare_folders()
            yield
        finally:
            for path in sorted(self._outcomes, reverse=True):
                try:
                    if path == self._top or not path.is_symlink():
                        self._restore(path, path, self._folders[path])
                except OSError as error:
                    summary.errors.append(_write_error(path, error))
            if self._not_restored:
                path, why = min(self._not_restored.items())
                more = f" and {len(self._not_restored) - 1} more" * (len(self._not_restored) > 1)
                output.warn(f"cannot set the mode or time of {path}{more}: {why}")

    def prepare_folders(self) -> None:
        """Create or narrow the marked folders that are not ready yet. `get` reports those that fail."""
        self._failures.clear()
        for path, attributes in self._folders.items():
            if path not in self._outcomes:
                try:
                    self._make_parents(path)
                    self._outcomes[path] = self._prepare(path, attributes)
                except OSError as error:
                    self._failures[path] = _write_error(path, error)
                except FailedError as error:
                    self._failures[path] = error

    def _prepare(self, path: Path, attributes: Attributes) -> Outcome:
        working = None if attributes.mode is None else attributes.mode | stat.S_IRWXU
        is_new = not path.is_dir()
        if is_new:
            path.mkdir(PERMISSIONS if working is None or not has_modes() else working, exist_ok=True)
        elif path != self._top and path.is_symlink():
            return "unchanged"
        status = path.stat()
        if working is not None:
            self._restore(path, path, Attributes(working & (status.st_mode | stat.S_IRWXU)))
        return "folder" if is_new else "updated" if attributes.differ(status) else "unchanged"

    def _make_parents(self, path: Path) -> None:
        """Create a path's folders. Only the top may be a link: a link below it would let a key write elsewhere."""
        for parent in path.relative_to(self._top).parents[:-1]:
            if (link := self._top / parent).is_symlink():
                raise FailedError(
                    f"cannot write {path}", why=f"{link} is a symbolic link", hint="download to its target instead"
                )
        for parent in path.parents if self._failures else ():
            if failure := self._failures.get(parent):  # the folder may be more open than its files should be
                raise FailedError(f"cannot write {path}", why=f"{parent}: {failure.why}")
        path.parent.mkdir(parents=True, exist_ok=True)

    # --- files ------------------------------------------------------------------------------------------------

    def get(self, stored: StoredObject, path: Path, reached: Reached, *, is_same: bool | None = None) -> Outcome:
        """Write an object to a path. A file gets its name only when it is complete and verified.

        Args:
            is_same: Whether the file already has the object's bytes, if the caller knows.
        """
        if is_folder(stored):
            if path in self._failures:
                raise self._failures[path]
            return self._outcomes.get(path, "unchanged")
        try:
            self._make_parents(path)
            if is_same is None:
                is_same = path.is_file() and os.access(path, os.R_OK) and self._store.has_content_of(stored, path)
            if is_same:
                self._remove_partials(path)
                if not needs_attributes(stored, path):
                    return "unchanged"
                self._restore(path, path, Attributes.of_object(stored))
                return "updated"
            for _ in range(TRIES):
                self._remove_partials(path, keep=partials.path_for(path, stored["etag"]))
                if self._fetch(stored, path, reached):
                    return "file"
                current = self._store.find(stored["key"])
                if current is None:
                    raise missing_error(self._store.bucket, stored["key"])
                stored = current
        except OSError as error:
            raise _write_error(path, error) from error
        raise ConflictError(f"{stored['key']!r} was replaced during each of {TRIES} downloads", hint="try again later")

    def _remove_partials(self, path: Path, *, keep: Path | None = None) -> None:
        """Remove this file's unfinished downloads of other objects."""
        stem = partials.stem_of(path)
        for partial in self._partials_in(path.parent):
            if partial != keep and partials.stem_in(partial) == stem:
                partials.remove_unused(partial)

    def _fetch(self, stored: StoredObject, path: Path, reached: Reached) -> bool:
        """Download a file. Returns False if the object has been replaced."""
        is_replacing = path.is_file()
        attributes = Attributes.of_object(stored)
        if is_replacing:
            attributes = attributes.or_else(Attributes(path.stat().st_mode & PERMISSIONS))
        working = None if attributes.mode is None else attributes.mode & READABLE_BY_OTHERS | 0o600
        with partials.held(path, stored["etag"], 0o666 if working is None else working) as (partial, file):
            is_resumed = os.fstat(file.fileno()).st_size > 0
            target = file.fileno() if has_modes() else partial
            self._restore(target, path, Attributes(working))
            try:
                # The bytes from an earlier run may be damaged, so a resumed download gets a second try.
                if not (self._fill(stored, file, reached) or (is_resumed and self._fill(stored, file, reached))):
                    why = f"its MD5 checksum does not match {stored['etag']}"
                    raise DamagedError(f"the download of {stored['key']!r} is corrupt", why=why, hint="try again")
            except FreecloudError as error:
                if error.stable_code != "precondition":
                    raise
                file.truncate(0)
                return False
            self._restore(target, path, attributes)
            if is_replacing:
                os.fsync(file.fileno())  # or a power cut may leave neither the old bytes nor the new
            self._work.require_unchanged(path, stored)
            partials.finish(partial, file, path)
        if not has_modes():  # Windows may set the time again when the file is closed
            self._restore(path, path, attributes)
        self._store.record.add(path, stored["etag"], path.stat(), is_download=True)
        return True

    def _fill(self, stored: StoredObject, file: BinaryIO, reached: Reached) -> bool:
        """Append the missing bytes. Returns whether the file then matches the object, and empties it if not."""
        checksum = Checksum(stored["etag"], stored["size_bytes"])
        while data := file.read(READ_BYTES):
            checksum.update(data)
            reached(file.tell())
        if file.tell() < stored["size_bytes"]:
            with self._store.read(stored, file.tell()) as stream:
                for data in stream:
                    file.write(data)
                    file.flush()  # a command that is killed cannot flush
                    checksum.update(data)
                    reached(file.tell())
        if self._store.verify(stored, file, checksum):
            return True
        file.seek(0)
        file.truncate()
        return False

    def _restore(self, target: Path | int, path: Path, attributes: Attributes) -> None:
        """Set a mode and a time through a path or a descriptor.

        Some file systems refuse both, and so does another user's file. That is only a warning, unless it leaves
        something private readable by others.
        """
        status = os.stat(target)  # noqa: PTH116 (it may be a descriptor)
        if attributes.mode is not None and attributes.mode_differs(status):
            # A shared folder keeps the setgid and sticky bits that it has.
            kept = status.st_mode & (stat.S_ISGID | stat.S_ISVTX) if stat.S_ISDIR(status.st_mode) else 0
            try:
                os.chmod(target, attributes.mode | kept)  # noqa: PTH101
            except OSError as error:
                if status.st_mode & ~attributes.mode & READABLE_BY_OTHERS:
                    why = f"cannot restrict it to mode {attributes.mode:04o}: {error.strerror}"
                    raise OSError(error.errno, why) from error
                self._not_restored[path] = error.strerror or ""
        if attributes.mtime_ns is not None and attributes.time_differs(status):
            try:
                os.utime(target, ns=(status.st_atime_ns, attributes.mtime_ns))
            except (OSError, OverflowError) as error:
                self._not_restored[path] = getattr(error, "strerror", None) or str(error)


def needs_attributes(stored: StoredObject, path: Path) -> bool:
    """Return whether a local path lacks the object's mode or time. The target of a link is never changed."""
    return not path.is_symlink() and Attributes.of_object(stored).differ(path.stat())


def _write_error(path: Path, error: OSError) -> FailedError:
    return FailedError(f"cannot write {path}", why=error.strerror or "")


def missing_error(bucket: str, key: str) -> MissingError:
    return MissingError(f"no object {key!r} in bucket {bucket}", hint=f"see `freecloud storage ls --bucket {bucket}`")


def place_of(stored: StoredObject, prefix: str) -> PurePosixPath:
    """Return an object's path below a folder.

    Raises:
        UsageError: The key leads out of the folder, is not a valid path here, or names a partial file.
    """
    key = stored["key"]
    place = PurePosixPath(key.removeprefix(prefix).lstrip("/"))
    is_valid = all(map(file_names.is_valid, place.parts)) and "\0" not in key and not partials.is_partial(place.name)
    if not is_valid or not (place.parts or is_folder(stored)):
        raise UsageError(
            f"key {key!r} is not a safe file path on this system",
            hint="save it with `freecloud storage cat KEY > FILE`, and leave it out with --exclude",
        )
    return place
