"""The places that a backup archive is written to and read from, and those of them that are local files and folders."""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Protocol

from mesh.dataclass import dataclass
from mesh.errors import ConflictError, MissingError, UsageError

Write = Callable[[bytes], object]

S3 = "s3://"
PART_NAME_CHARS = 56
"""An unfinished file shows this much of its final name: all of a generated one, and never more than a name can hold."""


class Location(Protocol):
    @property
    def name(self) -> str: ...

    def create(self) -> AbstractContextManager[Write]:
        """Write an archive, which gets its name only if the block ends without an error."""

    def open(self) -> AbstractContextManager[BinaryIO]: ...


class Directory(Protocol):
    """The interface to a place that holds backup archives: a local folder, or a prefix in an S3 bucket."""

    @property
    def name(self) -> str: ...

    def at(self, file_name: str) -> Location: ...

    def files(self) -> dict[str, int]:
        """Return the size of each file by its name, without those in subfolders."""

    def has(self, file_name: str) -> bool: ...

    def subdirectory(self, name: str) -> Directory: ...

    def for_restic(self) -> AbstractContextManager[tuple[list[str], dict[str, str]]]:
        """Yield the options and the environment variables with which restic uses this place as its repository."""

    def delete(self, file_name: str) -> None: ...

    def discard_hidden(self) -> None:
        """Free the space of the files that another program has deleted, which a bucket with versioning keeps."""

    def deletion_warning(self) -> str:
        """Return a warning if a file that was deleted still takes up space, or else ""."""

    def discard_unfinished(self, is_abandoned: Callable[[str], bool]) -> None:
        """Delete the leftovers of killed writers. `is_abandoned` gets the name that the archive would have had."""


@dataclass(frozen=True, slots=True)
class Folder:
    path: Path

    @property
    def name(self) -> str:
        return str(self.path)

    def at(self, file_name: str) -> Location:
        return File(self.path / file_name)

    def files(self) -> dict[str, int]:
        sizes = {}
        for path in self._paths():
            with suppress(FileNotFoundError):  # deleted meanwhile
                if path.is_file():
                    sizes[path.name] = path.stat().st_size
        return sizes

    def has(self, file_name: str) -> bool:
        return (self.path / file_name).exists()

    def subdirectory(self, name: str) -> Directory:
        return Folder(self.path / name)

    @contextmanager
    def for_restic(self) -> Iterator[tuple[list[str], dict[str, str]]]:
        yield [], {"RESTIC_REPOSITORY": f"local:{self.path.absolute()}"}

    def delete(self, file_name: str) -> None:
        (self.path / file_name).unlink(missing_ok=True)

    def discard_hidden(self) -> None:
        """Do nothing: a folder hides no files."""

    def deletion_warning(self) -> str:
        return ""

    def discard_unfinished(self, is_abandoned: Callable[[str], bool]) -> None:
        for path in self._paths():
            if (part := re.fullmatch(r"\.(.+)\.\w+\.part", path.name)) and is_abandoned(part[1]):
                path.unlink(missing_ok=True)

    def _paths(self) -> list[Path]:
        try:
            return list(self.path.iterdir())
        except FileNotFoundError as error:
            raise MissingError(f"folder {self.path} does not exist") from error
        except NotADirectoryError as error:
            raise UsageError(f"{self.path} is not a folder") from error


@dataclass(frozen=True, slots=True)
class File:
    path: Path

    @property
    def name(self) -> str:
        return str(self.path)

    @contextmanager
    def create(self) -> Iterator[Write]:
        with self.create_file() as file:
            yield file.write

    @contextmanager
    def create_file(self) -> Iterator[BinaryIO]:
        self._require_absent()
        if not self.path.parent.is_dir():
            raise MissingError(f"folder {self.path.parent} does not exist")
        descriptor, unfinished = tempfile.mkstemp(".part", f".{self.path.name[:PART_NAME_CHARS]}.", self.path.parent)
        try:
            with os.fdopen(descriptor, "wb") as file:
                yield file
                file.flush()
                os.fsync(descriptor)
            self._require_absent()  # another program may have created it meanwhile
            Path(unfinished).rename(self.path)
        finally:
            Path(unfinished).unlink(missing_ok=True)
        if os.name == "nt":  # it cannot open a folder
            return
        folder = os.open(self.path.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)

    def _require_absent(self) -> None:
        if os.path.lexists(self.path):
            raise ConflictError(f"{self.path} already exists", hint="choose another name, or name a folder")

    def open(self) -> BinaryIO:
        try:
            return self.path.open("rb")
        except FileNotFoundError as error:
            raise MissingError(f"{self.path} does not exist") from error
