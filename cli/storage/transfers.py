"""`freecloud storage upload` and `download`: run again, each goes on where it stopped.

An upload does so by the file, a download by the byte. What is on the other side already is known by its size and its
MD5, which an object's tag is; nothing else is remembered.
"""

from __future__ import annotations

import argparse
import hashlib
import mimetypes
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from functools import cache
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, BinaryIO

from cli import output
from cli.options import client_of
from cli.storage import buckets, file_names, partials, paths
from cli.storage.parallel import Reached, in_parallel
from daemon.client import Client, segment
from mesh.errors import ConflictError, DamagedError, FailedError, FreecloudError, MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import Downloaded
    from daemon.documents.files import ObjectPage, StoredObject

READ_BYTES = 1024 * 1024

TRIES = 3
"""For an object that is another one each time it is asked for."""


# --- in -------------------------------------------------------------------------------------------------------


def upload(options: argparse.Namespace) -> int:
    client = client_of(options)
    files = [pair for path in options.paths for pair in _files_under(Path(path))]
    check_apart((key, str(path)) for path, key in files)
    if options.bucket == paths.BUCKET:
        paths.make_if_missing(client)
    expiring = _expiring_in(client, options.bucket)

    def put(pair: tuple[Path, str], reached: Reached) -> StoredObject:
        path, key = pair
        there = None if options.force or key.startswith(expiring) else _object_at(client, options.bucket, key)
        # What a node without a leader knows may be gone long since, and whoever is told "done" removes his own copy.
        if there and not client.was_stale and there["content_type"] == _kind_of(path) and is_same(path, there):
            return there
        return put_file(client, options.bucket, path, key, reached)

    sizes = [_size_of(path) for path, _ in files]
    keys = [key for _, key in files]
    return in_parallel(files, put, "uploaded", lambda stored: paths.tell(options, stored, stored["key"]), sizes, keys)


def _expiring_in(client: Client, bucket: str) -> tuple[str, ...]:
    """Prefixes of objects that go after some time: who uploads one again must have all of that time anew."""
    return tuple(rule["prefix"] for rule in buckets.expiry_of(client, bucket) if rule["after_s"] is not None)


def put_file(client: Client, bucket: str, path: Path, key: str, reached: Reached) -> StoredObject:
    """Store a file of this machine under a key."""
    place = paths.path_of(bucket, key)
    try:
        with path.open("rb") as content:
            stored: StoredObject = client.send_file("PUT", place, content, kind=_kind_of(path), on_sent=reached)
    except OSError as error:
        raise UsageError(f"cannot read {path}", why=error.strerror or "") from error
    return stored


def _kind_of(path: Path) -> str:
    return mimetypes.guess_type(path.name)[0] or "application/octet-stream"


def _size_of(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError:  # told when its turn comes, and the others go on
        return 0


def _files_under(path: Path) -> Iterator[tuple[Path, str]]:
    """Each file and its key: a folder's own name stands before what is in it."""
    if path.is_file():
        if partials.is_partial(path.name):
            _leave_out(path)
        else:
            yield path, path.name
        return
    if not path.is_dir():
        raise UsageError(f"cannot upload {path}", why="no such file or folder")
    top = path.resolve()
    for file in files_in(top):
        yield file, PurePosixPath(top.name, *file.relative_to(top).parts).as_posix()


def _leave_out(partial: Path) -> None:
    output.warn(f"skipped {output.one_line(str(partial))}: it is an unfinished download")


# --- both ways ------------------------------------------------------------------------------------------------


def files_in(
    top: Path, on_partial: Callable[[Path], None] = _leave_out, on_other: Callable[[Path], None] = lambda path: None
) -> Iterator[Path]:
    """All files below a folder; what else is there is told.

    Raises:
        UsageError: A folder cannot be read. To take it for an empty one would leave files out, or remove them.
    """

    def refuse(error: OSError) -> None:
        raise UsageError(f"cannot read {error.filename}", why=error.strerror or "") from error

    for folder, folders, names in os.walk(top, onerror=refuse):
        folders.sort()
        links = [name for name in folders if Path(folder, name).is_symlink()]
        for name in sorted([*names, *links]):
            file = Path(folder, name)
            if partials.is_partial(name):
                on_partial(file)
            elif file.is_file():
                yield file
            else:
                output.warn(
                    f"skipped {output.one_line(str(file))}: it is a special file, a broken link or a link to a folder"
                )
                on_other(file)


def check_apart(pairs: Iterable[tuple[str, str]], fold: Callable[[str], str] = str) -> None:
    """Raises UsageError if two things would go to one place: one would replace the other, and both be told."""
    known: dict[str, str] = {}
    for place, source in pairs:
        if (first := known.setdefault(fold(place), source)) != source:
            raise UsageError(
                f"{first} and {source} would both be saved as {place}", hint="transfer them to separate destinations"
            )


def is_same(path: Path, there: StoredObject) -> bool:
    """Whether a file here has the bytes of an object; its size tells most that have not."""
    try:
        if path.stat().st_size != there["size_bytes"]:
            return False
        digest = hashlib.md5(usedforsecurity=False)
        with path.open("rb") as file:
            while piece := file.read(READ_BYTES):
                digest.update(piece)
    except OSError as error:
        raise UsageError(f"cannot read {path}", why=error.strerror or "") from error
    return digest.hexdigest() == there["etag"]


def _object_at(client: Client, bucket: str, key: str) -> StoredObject | None:
    """Of all keys that begin with a key it is the first itself, so one is listed however many there are."""
    page: ObjectPage = client.get(f"/v1/buckets/{segment(bucket)}", prefix=key, limit=1)
    return next((each for each in page["objects"] if each["key"] == key), None)


# --- out ------------------------------------------------------------------------------------------------------


def download(options: argparse.Namespace) -> int:
    client, top = client_of(options), Path(options.to)
    found = (pair for key in options.keys for pair in _objects_under(client, options.bucket, key))
    wanted = {(there["key"], place): there for there, place in found}
    check_apart(((place, key) for key, place in wanted), file_names.folded)
    downloads = Downloads(client, options.bucket, top)

    def get(pair: tuple[str, str], reached: Reached) -> Downloaded:
        key, place = pair
        downloads.get(wanted[pair], top / place, reached, unless_same=True)
        return {"key": key, "path": str(top / place)}

    sizes = [there["size_bytes"] for there in wanted.values()]
    keys = [key for key, _ in wanted]
    return in_parallel(
        list(wanted), get, "downloaded", lambda done: paths.tell(options, done, done["path"]), sizes, keys
    )


class Downloads:
    """Those of one command, from one bucket to places below one folder."""

    def __init__(self, client: Client, bucket: str, top: Path) -> None:
        self._client = client
        self._bucket = bucket
        self._top = top
        self._partials_in = cache(partials.found_in)  # or a folder of many files would be read once for each

    def get(self, there: StoredObject, path: Path, reached: Reached, *, unless_same: bool = False) -> None:
        """Write an object to this machine; until all of it is there and is right, nothing has the file's name."""
        try:
            self._make_way(path)
            if is_folder(there):
                path.mkdir(exist_ok=True)
                return
            if unless_same and path.is_file() and os.access(path, os.R_OK) and is_same(path, there):
                self._tidy(path)
                return
            for _ in range(TRIES):
                self._tidy(path, but=partials.path_for(path, there["etag"]))
                if self._fetch(there, path, reached):
                    return
                now = _object_at(self._client, self._bucket, there["key"])
                if now is None:
                    raise _missing(self._bucket, there["key"])
                there = now
        except OSError as error:
            raise FailedError(f"cannot write {path}", why=error.strerror or "") from error
        raise ConflictError(f"{there['key']!r} was replaced during each of {TRIES} downloads", hint="try again later")

    def _make_way(self, path: Path) -> None:
        """The folder that was named may be a link; one below it would let a key choose a place outside."""
        for above in path.relative_to(self._top).parents[:-1]:
            if (link := self._top / above).is_symlink():
                raise FailedError(
                    f"cannot write {path}", why=f"{link} is a symbolic link", hint="download to its target instead"
                )
        path.parent.mkdir(parents=True, exist_ok=True)

    def _tidy(self, path: Path, *, but: Path | None = None) -> None:
        """Remove what was begun for this file of objects that are others by now."""
        stem = partials.stem_of(path)
        for partial in self._partials_in(path.parent):
            if partial != but and partials.stem_in(partial) == stem:
                partials.remove_unused(partial)

    def _fetch(self, there: StoredObject, path: Path, reached: Reached) -> bool:
        """False if the object is another one by now."""
        with partials.held(path, there["etag"]) as (partial, file):
            was_begun = os.fstat(file.fileno()).st_size > 0
            mode = path.stat().st_mode & 0o777 if path.is_file() else None
            if mode is not None:
                _set_mode(file, mode | 0o600)  # what was private is so on its way, too
            try:
                # What lay here may have been damaged, so that deserves a second try; what came in one go does not.
                if not (self._fill(there, file, reached) or (was_begun and self._fill(there, file, reached))):
                    why = f"its MD5 checksum does not match {there['etag']}"
                    raise DamagedError(f"the download of {there['key']!r} is corrupt", why=why, hint="try again")
            except FreecloudError as error:
                if error.stable_code != "precondition":
                    raise
                file.truncate(0)
                return False
            if mode is not None:
                _set_mode(file, mode)
                os.fsync(file.fileno())  # or a power cut may leave neither the old bytes nor the new
            partials.finish(partial, file, path)
        return True

    def _fill(self, there: StoredObject, file: BinaryIO, reached: Reached) -> bool:
        """Add what it lacks. Returns whether it has the object's bytes then; if not, it is emptied."""
        digest = hashlib.md5(usedforsecurity=False)
        while piece := file.read(READ_BYTES):
            digest.update(piece)
            reached(file.tell())
        if file.tell() < there["size_bytes"]:
            place = paths.path_of(self._bucket, there["key"])
            with closing(self._client.rest(place, there["etag"], file.tell())) as pieces:
                for piece in pieces:
                    file.write(piece)
                    file.flush()  # a command that is killed has no time for it
                    digest.update(piece)
                    reached(file.tell())
        if digest.hexdigest() == there["etag"]:
            return True
        file.seek(0)
        file.truncate()
        return False


def _set_mode(file: BinaryIO, mode: int) -> None:
    # Windows has no modes, and file systems without them refuse any change.
    if file_names.SYSTEM != "win32" and hasattr(os, "fchmod") and os.fstat(file.fileno()).st_mode & 0o777 != mode:
        os.fchmod(file.fileno(), mode)


def _objects_under(client: Client, bucket: str, key: str) -> Iterator[tuple[StoredObject, str]]:
    """Objects and where each goes: one by its name, those of a folder under the folder's."""
    folder = key.rstrip("/")
    before = folder.rpartition("/")[0]
    found = False
    for each in paths.listed(client, bucket, folder):
        if each["key"] == key or each["key"].startswith(folder + "/"):
            found = True
            yield each, str(place_of(each, before))
    if not found:
        raise _missing(bucket, key)


def _missing(bucket: str, key: str) -> MissingError:
    return MissingError(f"no object {key!r} in bucket {bucket}", hint=f"see `freecloud storage ls --bucket {bucket}`")


def is_folder(there: StoredObject) -> bool:
    """Whether it only says that there is a folder, as other programs leave them."""
    return there["key"].endswith("/") and not there["size_bytes"]


def place_of(there: StoredObject, prefix: str) -> PurePosixPath:
    """Where an object goes below a folder. Keys are names and may say anything; a path out of it they are not,
    and no partial file either."""
    key = there["key"]
    place = PurePosixPath(key.removeprefix(prefix).lstrip("/"))
    is_valid = all(map(file_names.is_valid, place.parts)) and "\0" not in key and not partials.is_partial(place.name)
    if not is_valid or not (place.parts or is_folder(there)):
        raise UsageError(
            f"key {key!r} is not a safe file path on this system",
            hint="save it with `freecloud storage cat KEY > FILE`",
        )
    return place
