"""Maps the files and subfolders of a local folder to objects in a bucket, and uploads them.

A folder gets a marker, an empty object whose key ends in a slash, only if it is empty or has unusual permissions. An
existing marker is updated even if the permissions return to normal, so that a download does not restore the old ones.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from cli import output
from cli.storage import local_tree
from cli.storage.attributes import Attributes, is_folder, is_ordinary_folder
from cli.storage.excludes import Excludes
from cli.storage.local_tree import Tree
from cli.storage.object_store import ObjectStore
from cli.storage.parallel import Reached
from cli.storage.summary import Outcome, Summary

if TYPE_CHECKING:
    from daemon.documents.files import StoredObject

Difference = Literal["content", "attributes", "none"]

UNFINISHED = "it is an unfinished download"


@dataclass(frozen=True, slots=True)
class Source:
    """A local file or folder, and the key that it is stored under."""

    path: Path
    key: str
    size_bytes: int
    attributes: Attributes

    @property
    def is_folder(self) -> bool:
        return self.key.endswith("/")


def scan(top: Path, excludes: Excludes, summary: Summary) -> Tree:
    """List a folder for uploading, and count the entries that are left out."""
    tree = local_tree.scan(top, excludes, summary)
    for path in tree.partials:
        local_tree.skip(path, UNFINISHED, summary)
    for _ in tree.excluded:
        summary.add("excluded")
    return tree


def sources_in(top: Path, tree: Tree, prefix: str, objects: Mapping[str, StoredObject]) -> Iterator[Source]:
    """Yield the folders that need a marker, and then the files."""
    empty = tree.empty_folders()
    for path, status in tree.folders.items():
        key = prefix + "".join(f"{part}/" for part in path.relative_to(top).parts)
        attributes, stored = Attributes.of_file(status), objects.get(key)
        is_marked = stored is not None and is_folder(stored) and Attributes.of_object(stored).mode is not None
        if key and (path in empty or is_marked or not is_ordinary_folder(attributes)):
            yield Source(path, key, 0, attributes)
    for path, status in tree.files.items():
        yield Source(path, prefix + path.relative_to(top).as_posix(), status.st_size, Attributes.of_file(status))


def compare(store: ObjectStore, source: Source, stored: StoredObject | None) -> Difference:
    """Find what an upload would have to send."""
    # A node without a quorum may list an object that is gone, and a user who reads "done" may delete the original.
    if stored is None or store.client.was_stale:
        return "content"
    if not (is_folder(stored) if source.is_folder else store.has_content_of(stored, source.path)):
        return "content"
    known = Attributes.of_object(stored)
    return "attributes" if "metadata" in stored and source.attributes.or_else(known) != known else "none"


def send(
    store: ObjectStore, source: Source, stored: StoredObject | None, difference: Difference, reached: Reached
) -> tuple[StoredObject, Outcome]:
    """Make the object like its source."""
    if stored is not None and difference == "none":
        return stored, "unchanged"
    if stored is not None and difference == "attributes" and (new := store.set_attributes(stored, source.attributes)):
        return new, "updated"
    previous = Attributes() if stored is None else Attributes(Attributes.of_object(stored).mode)
    if source.is_folder:
        return store.put_folder(source.key, source.attributes.or_else(previous)), "folder"
    return store.put_file(source.path, source.key, previous, reached), "file"


def held_back(sources: Sequence[Source], stored_keys: Container[str]) -> tuple[str, ...]:
    """Return the prefixes of private folders whose marker failed. Their files would be downloaded into open folders."""
    failed = [each for each in sources if each.is_folder and each.key not in stored_keys]
    private = [each for each in failed if not is_ordinary_folder(each.attributes)]
    for folder in private:
        output.warn(f"left out the files in {folder.path}, because its mode could not be stored")
    return tuple(folder.key for folder in private)
