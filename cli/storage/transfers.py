"""`freecloud storage upload` and `download`. Either command continues an interrupted run when it is repeated.

An upload resumes at a file, or at a part of a large one, and a download at a byte. Neither needs any state for
that: they compare sizes and checksums.
"""

from __future__ import annotations

import argparse
import stat
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from cli.options import client_of
from cli.storage import buckets, file_names, file_uploads, local_tree, partials, paths, public
from cli.storage.attributes import Attributes, is_folder
from cli.storage.excludes import Excludes
from cli.storage.file_downloads import Downloads, missing_error, place_of
from cli.storage.file_uploads import Source
from cli.storage.local_work import LocalWork
from cli.storage.object_store import ObjectStore, content_type
from cli.storage.parallel import Reached, try_each
from cli.storage.summary import Outcome, Summary
from mesh.errors import UsageError

if TYPE_CHECKING:
    from cli.documents import Downloaded
    from daemon.documents.files import StoredObject


def upload(options: argparse.Namespace) -> int:
    store, summary = ObjectStore(client_of(options), options.bucket), Summary()
    files, folders = _named_paths(options, summary)
    if options.bucket == paths.BUCKET:
        paths.make_if_missing(store.client)
    sources, objects = list(files), dict[str, "StoredObject"]()
    for folder in folders:
        name = local_tree.name_of(folder)
        prefix = f"{name}/" if name else ""
        tree = file_uploads.scan(folder, Excludes(options.exclude, (str(folder), name)), summary)
        objects |= store.listing(prefix)
        sources += file_uploads.sources_in(folder, tree, prefix, objects)
    sources = _without_repeats(sources)
    named, stored_keys = {source.key for source in files}, set[str]()
    # An object that will expire is uploaded again, so that it gets its whole lifetime.
    rules = buckets.expiry_of(store.client, options.bucket)
    expiring = tuple(rule["prefix"] for rule in rules if rule["after_s"] is not None)

    def put(source: Source, reached: Reached) -> tuple[StoredObject, Outcome]:
        stored = store.find(source.key) if source.key in named else objects.get(source.key)
        is_retyped = stored is not None and not source.is_folder and stored["content_type"] != content_type(source.path)
        is_forced = options.force or is_retyped or source.key.startswith(expiring)
        difference = "content" if is_forced else file_uploads.compare(store, source, stored)
        return file_uploads.send(store, source, stored, difference, reached)

    def report(result: tuple[StoredObject, Outcome]) -> None:
        stored, outcome = result
        stored_keys.add(stored["key"])
        summary.add(outcome, stored["size_bytes"])
        paths.tell(options, {name: value for name, value in stored.items() if name != "metadata"}, stored["key"])

    def put_all(some: list[Source]) -> None:
        sizes, keys = [source.size_bytes for source in some], [source.key for source in some]
        summary.errors += try_each(some, put, "uploaded", report, sizes, keys)

    # Markers go first, so that an interrupted upload leaves no file without the marker of its private folder.
    put_all([source for source in sources if source.is_folder])
    unmarked = file_uploads.held_back(sources, stored_keys)
    put_all([source for source in sources if not source.is_folder and not source.key.startswith(unmarked)])
    public.warn_of_withheld_uploads(store.client, options.bucket, stored_keys)
    return summary.finish("uploaded", is_json=options.json)


def _named_paths(options: argparse.Namespace, summary: Summary) -> tuple[list[Source], list[Path]]:
    """Sort the command's arguments into files and folders. Raises UsageError if one is neither."""
    files: list[Source] = []
    folders: list[Path] = []
    for typed in options.paths:
        if not typed:  # an unset variable in a script
            raise UsageError("PATH is empty", hint="use `.` for the current folder")
        path = Path(typed)
        excludes = Excludes(options.exclude, [str(path.parent)])
        try:
            status = path.stat()
        except (FileNotFoundError, NotADirectoryError) as error:
            raise UsageError(f"cannot upload {path}", why="no such file or folder") from error
        except OSError as error:
            summary.errors.append(local_tree.read_error(path, error))
            continue
        is_dir = stat.S_ISDIR(status.st_mode)
        if _is_argument_excluded(excludes, path.name, is_dir=is_dir, arguments=len(options.paths)):
            summary.add("excluded")
        elif is_dir:
            folders.append(path)
        elif not stat.S_ISREG(status.st_mode):
            raise UsageError(f"cannot upload {path}", why="it is not a regular file or a folder")
        elif partials.is_partial(path.name):
            local_tree.skip(path, file_uploads.UNFINISHED, summary)
        else:
            files.append(Source(path, path.name, status.st_size, Attributes.of_file(status)))
    return files, folders


def _is_argument_excluded(excludes: Excludes, name: str, *, is_dir: bool, arguments: int) -> bool:
    """Match an argument's own name, as `upload * --exclude tmp` needs. A folder that is named alone is exempt."""
    return bool(name) and (arguments > 1 or not is_dir) and excludes.matches(name, is_folder=is_dir)


def _without_repeats(sources: list[Source]) -> list[Source]:
    """Drop entries that were named twice. Raises UsageError if different files have one key."""
    first: dict[str, Source] = {}
    for source in sources:
        known = first.setdefault(source.key, source)
        if known.path != source.path and known.path.resolve() != source.path.resolve():
            check_apart((each.key, str(each.path)) for each in (known, source))
    return list(first.values())


def check_apart(pairs: Iterable[tuple[str, str]], fold: Callable[[str], str] = str) -> None:
    """Raise UsageError if two sources have one destination, where one would silently replace the other."""
    known: dict[str, str] = {}
    for place, source in pairs:
        if (first := known.setdefault(fold(place), source)) != source:
            raise UsageError(
                f"{first} and {source} would both be saved as {place}", hint="transfer them to separate destinations"
            )


def download(options: argparse.Namespace) -> int:
    store = ObjectStore(client_of(options), options.bucket, allow_stale=bool(options.stale))
    top, summary = Path(options.to), Summary()
    found = (pair for key in options.keys for pair in _objects_under(store, options, key, summary))
    wanted = {(stored["key"], top / place): stored for stored, place in found}
    check_apart(((str(path), key) for key, path in wanted), file_names.folded)
    # A key such as `./` must not change the mode of the folder that --to names.
    markers = {path: stored for (_, path), stored in wanted.items() if is_folder(stored) and path != top}
    work = LocalWork(store, options)
    downloads = Downloads(store, top, markers, work)
    newer = [path for (_, path), stored in wanted.items() if not is_folder(stored) and work.is_at(path, stored)]
    kept = work.ask(replaced=newer)
    wanted = {(key, path): stored for (key, path), stored in wanted.items() if path not in kept}

    def get(pair: tuple[str, Path], reached: Reached) -> tuple[tuple[str, Path], Outcome]:
        return pair, downloads.get(wanted[pair], pair[1], reached)

    def report(result: tuple[tuple[str, Path], Outcome]) -> None:
        (key, path), outcome = result
        summary.add(outcome, wanted[key, path]["size_bytes"])
        document: Downloaded = {"key": key, "path": str(path)}
        paths.tell(options, document, str(path))

    sizes, keys = [stored["size_bytes"] for stored in wanted.values()], [key for key, _ in wanted]
    with downloads.folders_prepared(summary):
        summary.errors += try_each(list(wanted), get, "downloaded", report, sizes, keys)
    work.add_kept_to(summary)
    return summary.finish("downloaded", is_json=options.json)


def _objects_under(
    store: ObjectStore, options: argparse.Namespace, typed: str, summary: Summary
) -> Iterator[tuple[StoredObject, PurePosixPath]]:
    """Yield the object with this key and the objects in the folder of this name, each with its relative path."""
    # The shell completes a local folder as `./photos/`, which is the key `photos` unless objects say otherwise.
    for key in dict.fromkeys((typed, typed.removeprefix("./") or typed)):
        folder = key.rstrip("/")
        found = [each for name, each in store.listing(folder).items() if name == key or name.startswith(folder + "/")]
        if found:
            break
    else:
        raise missing_error(store.bucket, typed)
    parent, _, name = folder.rpartition("/")
    inside, beside = Excludes(options.exclude, (folder, name)), Excludes(options.exclude, [parent])
    for stored in found:
        is_inside = stored["key"].startswith(folder + "/")
        if _is_argument_excluded(beside, name, is_dir=is_inside, arguments=len(options.keys)) or (
            is_inside and inside.covers(stored["key"].removeprefix(folder))
        ):
            summary.add("excluded")
        else:
            yield stored, place_of(stored, parent)
