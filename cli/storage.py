"""`freecloud storage`: files go in through any node, and come back through any other."""

from __future__ import annotations

import argparse
import mimetypes
import os
import sys
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path, PurePosixPath
from secrets import token_hex
from threading import Lock
from typing import TYPE_CHECKING, Any

from cli import buckets, output
from cli.options import about, client_of, duration_ms, verb, verbs
from daemon.client import Client, segment
from mesh.errors import FailedError, FreecloudError, MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import Downloaded, ObjectContent
    from daemon.documents.files import (
        Buckets,
        FilesStatus,
        ObjectPage,
        ObjectRemoved,
        Share,
        StoredObject,
    )

BUCKET = "files"
"""Where what is put somewhere without a word goes; it is made when it is needed."""

AT_ONCE = 4
"""Files on their way."""

NO_BUCKETS = "no buckets; see `freecloud storage upload`"
KEPT_VERSIONS = {"never": "-", "on": "{}", "off": "{}, no more"}
RESTORE_EXAMPLE = "freecloud storage restore notes.txt --version 00000000002a"


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud storage upload photos")
    put = _in_bucket(place, "upload", "put files and folders in", upload, "freecloud storage upload photos notes.txt")
    put.add_argument("paths", nargs="+", metavar="PATH", help="a folder with all that is in it, or a file")
    get = _in_bucket(place, "download", "get files and folders back", download, "freecloud storage download photos")
    about(get, "keys", "object", nargs="+", metavar="KEY", help="of an object, or of a folder of them")
    get.add_argument("--to", default=".", metavar="DIR", help="where to (here)")
    show = _in_bucket(place, "ls", "what is there", list_objects, "freecloud storage ls photos/")
    about(show, "prefix", "object", nargs="?", default="", metavar="PREFIX", help="only keys that begin so")
    show.add_argument("-r", "--recursive", action="store_true", help="all of it, not folder by folder")
    both = _in_bucket(place, "sync", "make a folder here and one there the same", sync, "freecloud storage sync photos")
    both.add_argument("folder", metavar="DIR", help="on this machine")
    both.add_argument("--prefix", metavar="KEY", help="of the folder in the bucket (the name of DIR)")
    both.add_argument("--down", action="store_true", help="make DIR as the bucket is, not the bucket as DIR is")
    both.add_argument("--delete", action="store_true", help="remove what the other side does not have")
    both.add_argument("--dry-run", action="store_true", help="print what it would do, and do nothing")
    cat = _in_bucket(place, "cat", "write an object to stdout", cat_object, "freecloud storage cat notes.txt")
    about(cat, "key", "object", metavar="KEY", help="of the object")
    cat.add_argument("--version", metavar="VERSION", help="what it was then (what it is)")
    link = _in_bucket(place, "share", "a link that lets others read an object", share, "freecloud storage share a.jpg")
    about(link, "key", "object", metavar="KEY", help="of the object")
    link.add_argument("--expires", default="1d", metavar="TIME", help="how long it is good, such as 1h (1d)")
    remove = _in_bucket(place, "rm", "remove objects", remove_objects, "freecloud storage rm notes.txt")
    about(remove, "keys", "object", nargs="+", metavar="KEY", help="of an object")
    which = remove.add_mutually_exclusive_group()
    which.add_argument("--version", metavar="V", help="only what it was then, for good")
    which.add_argument("--all-versions", action="store_true", help="all that it was, too, for good")
    old = _in_bucket(place, "versions", "what objects were", show_versions, "freecloud storage versions notes.txt")
    about(old, "prefix", "object", nargs="?", default="", metavar="PREFIX", help="only keys that begin so")
    back = _in_bucket(place, "restore", "have an object be what it was", restore, RESTORE_EXAMPLE)
    about(back, "key", "object", metavar="KEY", help="of the object")
    back.add_argument("--version", required=True, metavar="VERSION", help="as `storage versions` tells it")
    buckets.configure(place)
    verb(place, "buckets", "every bucket", list_buckets, "freecloud storage buckets")
    verb(place, "status", "how well files are kept", show_status, "freecloud storage status")


def _in_bucket(place: Any, name: str, summary: str, run: Any, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, example)
    about(parser, "--bucket", "bucket", default=BUCKET, metavar="BUCKET", help=f"which one ({BUCKET})")
    return parser


def path_of(bucket: str, key: str) -> str:
    """Of an object; a slash in its key is one in the path."""
    return f"/v1/buckets/{segment(bucket)}/{segment(key).replace('%2F', '/')}"


# --- in -------------------------------------------------------------------------------------------------------


def upload(options: argparse.Namespace) -> int:
    client = client_of(options)
    files = [pair for path in options.paths for pair in _files_under(Path(path))]
    check_apart((key, str(path)) for path, key in files)
    if options.bucket == BUCKET:
        make_if_missing(client)

    def put(pair: tuple[Path, str]) -> StoredObject:
        return put_file(client, options.bucket, *pair)

    return in_parallel(options, files, put, "uploaded", lambda stored: _tell(options, stored, stored["key"]))


def put_file(client: Client, bucket: str, path: Path, key: str) -> StoredObject:
    """Store a file of this machine under a key."""
    kind = mimetypes.guess_type(path.name)[0] or "application/octet-stream"
    try:
        with path.open("rb") as content:
            stored: StoredObject = client.send_file("PUT", path_of(bucket, key), content, kind=kind)
    except OSError as error:
        raise UsageError(f"cannot read {path}", why=error.strerror or "") from error
    return stored


def sync(options: argparse.Namespace) -> int:
    from cli.sync import run

    return run(options)


def show_versions(options: argparse.Namespace) -> int:
    from cli.versions import show

    return show(options)


def restore(options: argparse.Namespace) -> int:
    from cli.versions import restore

    return restore(options)


def _files_under(path: Path) -> Iterator[tuple[Path, str]]:
    """Each file and its key: a folder's own name stands before what is in it."""
    if path.is_file():
        yield path, path.name
        return
    if not path.is_dir():
        raise UsageError(f"there is no {path}", hint="name files and folders of this machine")
    top = path.resolve()
    for file in files_in(top):
        yield file, PurePosixPath(top.name, *file.relative_to(top).parts).as_posix()


def files_in(top: Path) -> Iterator[Path]:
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
            if file.is_file():
                yield file
            else:
                output.note(f"{file} was left out: it is no file, and no folder of its own")


def check_apart(pairs: Iterable[tuple[str, str]]) -> None:
    """Raises UsageError if two things would go to one place: one would replace the other, and both be told."""
    known: dict[str, str] = {}
    for place, source in pairs:
        if known.setdefault(place, source) != source:
            raise UsageError(f"{known[place]} and {source} would both become {place}", hint="one command for each")


def make_if_missing(client: Client) -> None:
    """The bucket for what is put somewhere without a word."""
    buckets: Buckets = client.get("/v1/buckets")
    if all(bucket["name"] != BUCKET for bucket in buckets["buckets"]):
        client.call("PUT", f"/v1/buckets/{BUCKET}")


def in_parallel(
    options: argparse.Namespace,
    items: list[Any],
    act: Callable[[Any], Any],
    done: str,
    tell: Callable[[Any], None],
) -> int:
    """Do it to each, some at once; what fails does not stop the others, and is told."""
    progress, lock = output.Progress(), Lock()
    count = 0

    def one(item: Any) -> Any:
        nonlocal count
        try:
            result = act(item)
        except FreecloudError as error:
            return error
        with lock:
            count += 1
            if len(items) > 1 and sys.stderr.isatty():
                progress.show(f"{count} of {len(items)} {done}")
        return result

    errors: list[FreecloudError] = []
    with ThreadPoolExecutor(AT_ONCE) as pool:
        for result in pool.map(one, items):
            if isinstance(result, FreecloudError):
                errors.append(result)
            else:
                tell(result)
    progress.end()
    for error in errors[:-1]:
        output.fail(error)
    if errors:
        raise errors[-1]
    return 0


# --- out ------------------------------------------------------------------------------------------------------


def download(options: argparse.Namespace) -> int:
    client, target = client_of(options), Path(options.to)
    wanted = list(dict.fromkeys(pair for key in options.keys for pair in _objects_under(client, options.bucket, key)))
    check_apart((place, key) for key, place in wanted)

    def get(pair: tuple[str, str]) -> Downloaded:
        key, place = pair
        get_file(client, options.bucket, key, target / place)
        return {"key": key, "path": str(target / place)}

    return in_parallel(options, wanted, get, "downloaded", lambda done: _tell(options, done, done["path"]))


def get_file(client: Client, bucket: str, key: str, path: Path) -> None:
    """Write an object to this machine; until all of it is there, nothing has the file's name."""
    partial = path.with_name(f".{token_hex(8)}.part")  # nobody's, whatever else lies there or comes
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        try:
            with partial.open("xb") as file:
                for piece in client.content("GET", path_of(bucket, key)):
                    file.write(piece)
            partial.replace(path)
        finally:
            partial.unlink(missing_ok=True)
    except OSError as error:
        raise FailedError(f"cannot write {path}", why=error.strerror or "") from error


def _objects_under(client: Client, bucket: str, key: str) -> Iterator[tuple[str, str]]:
    """Objects and where each goes: one by its name, those of a folder under the folder's."""
    folder = key.rstrip("/")
    before = folder.rpartition("/")[0]
    found = False
    for each in listed(client, bucket, folder):
        if each["key"] == key or each["key"].startswith(folder + "/"):
            found = True
            yield each["key"], str(place_of(each["key"][len(before) :]))
    if not found:
        raise MissingError(f"no object {key!r} in {bucket}", hint=f"see `freecloud storage ls --bucket {bucket}`")


def place_of(key: str) -> PurePosixPath:
    """Where an object goes below a folder. Keys are names and may say anything; a path out of it they are not."""
    place = PurePosixPath(key.lstrip("/"))
    if ".." in place.parts or not place.parts or "\0" in key:
        raise UsageError(f"{key!r} is no path for this machine", hint="write it with `storage cat`")
    return place


def listed(client: Client, bucket: str, prefix: str) -> Iterator[StoredObject]:
    after: str | None = None
    while after != "":
        page: ObjectPage = client.get(f"/v1/buckets/{segment(bucket)}", prefix=prefix, after=after)
        yield from page["objects"]
        after = page["after"]


def cat_object(options: argparse.Namespace) -> int:
    pieces = client_of(options).content("GET", path_of(options.bucket, options.key), version=options.version)
    if options.json:
        told: ObjectContent = {"key": options.key, "content": b64encode(b"".join(pieces)).decode()}
        output.result(told)
        return 0
    for piece in pieces:
        sys.stdout.buffer.write(piece)
    sys.stdout.buffer.flush()
    return 0


def share(options: argparse.Namespace) -> int:
    wanted = {"bucket": options.bucket, "key": options.key, "life_ms": duration_ms(options.expires)}
    answer: Share = client_of(options).post("/v1/shares", wanted)
    if options.json:
        output.result(answer)
    else:
        output.line(answer["url"])
        output.note(f"whoever has it can read {options.key} until {answer['expires_at']}, or until a node is removed")
    return 0


# --- looking --------------------------------------------------------------------------------------------------


def list_objects(options: argparse.Namespace) -> int:
    client, after = client_of(options), None
    delimiter = None if options.recursive else "/"
    rows: list[list[str]] = []
    while after != "":
        path = f"/v1/buckets/{segment(options.bucket)}"
        page: ObjectPage = client.get(path, prefix=options.prefix, delimiter=delimiter, after=after)
        after = page["after"]
        if options.json:
            output.result(page)
            continue
        found = [[prefix, "-", "-"] for prefix in page["prefixes"]]
        found += [[each["key"], size(each["size_bytes"]), each["modified_at"]] for each in page["objects"]]
        rows += sorted(found)
    if not options.json:
        output.table(["key", "size", "modified"], rows, empty="nothing")
    return 0


def list_buckets(options: argparse.Namespace) -> int:
    answer: Buckets = client_of(options).get("/v1/buckets")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            bucket["name"],
            str(bucket["objects"]),
            size(bucket["size_bytes"]),
            "-" if bucket["quota_bytes"] is None else size(bucket["quota_bytes"]),
            KEPT_VERSIONS[bucket["versioning"]].format(bucket["old_versions"]),
            ", ".join(each["prefix"] or "all" for each in bucket["expiry"]) or "-",
            bucket["created_at"],
        ]
        for bucket in answer["buckets"]
    ]
    output.table(
        ["bucket", "objects", "size", "quota", "old versions", "expires", "made"],
        rows,
        empty=NO_BUCKETS,
    )
    return 0


def show_status(options: argparse.Namespace) -> int:
    status: FilesStatus = client_of(options).get("/v1/files")
    if options.json:
        output.result(status)
        return 0
    holders = ", ".join(f"{holder['node']} ({holder['zone'] or 'no zone'})" for holder in status["holders"])
    moves = [
        f"{holder['awaited']} partitions to {holder['node']}, about {size(holder['awaited_bytes'])}"
        for holder in status["holders"]
        if holder["awaited"]
    ]
    missing = [f"{each['missing']} copies on {each['node']}" for each in status["holders"] if each["missing"]]
    missing += [
        f"a copy of {each['partitions']} partitions on {each['node']}, which does not answer"
        for each in status["holders"]
        if each["partitions"] and not each["answers"]
    ]
    left_s = status["done_in_s"]
    short = len(status["holders"]) < status["copies"]
    old = status["under_old_keys"]
    output.fields(
        {
            "copies": f"{status['copies']} of each piece" + (", as soon as there are as many nodes" if short else ""),
            "holders": holders or "-",
            "here": f"{status['pieces_here']} pieces, {size(status['bytes_here'])}",
            "moving": "; ".join(moves) or "nothing",
            "missing": "; ".join(missing) or "0",
            "done in": "not known" if left_s is None else f"about {output.age(left_s)}" if left_s else "-",
            "on guests": f"{status['on_guests']} more copies, on nodes that are not trusted",
            "damaged": str(status["damaged"]),
            "under old keys": f"{old} objects; see `freecloud storage rekey --help`" if old else "0",
        }
    )
    return 0


def size(size_bytes: int) -> str:
    """Bytes for people: 512 B, 3.4 KiB, 12 MiB."""
    value, unit = float(size_bytes), "B"
    for larger in ("KiB", "MiB", "GiB", "TiB"):
        if value < 1000:
            break
        value, unit = value / 1024, larger
    return f"{value:.0f} {unit}" if unit == "B" or value >= 9.95 else f"{value:.1f} {unit}"


# --- changing -------------------------------------------------------------------------------------------------


def remove_objects(options: argparse.Namespace) -> int:
    client = client_of(options)

    def remove(key: str) -> ObjectRemoved:
        removed: ObjectRemoved
        if options.all_versions:
            from cli.versions import of_one

            # The newest last: without it the object would be again what it was, and stay so if this ends too soon.
            for version in reversed(of_one(client, options.bucket, key)):
                removed = client.delete(path_of(options.bucket, key), version=version)
        else:
            removed = client.delete(path_of(options.bucket, key), version=options.version)
        return removed

    def tell(removed: ObjectRemoved) -> None:
        _tell(options, removed, f"{removed['key']} was removed")

    return in_parallel(options, list(options.keys), remove, "removed", tell)


def _tell(options: argparse.Namespace, document: Any, text: str) -> None:
    if options.json:
        output.result(document)
    else:
        output.line(text)
