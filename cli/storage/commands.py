"""`freecloud storage`: files go in through any node, and come back through any other."""

from __future__ import annotations

import argparse
import sys
from base64 import b64encode
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, duration_ms, verb, verbs
from cli.storage import buckets
from daemon.client import Client, segment
from mesh.errors import MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import ObjectContent
    from daemon.documents.files import (
        Buckets,
        FilesStatus,
        GroupState,
        ObjectPage,
        ObjectRemoved,
        Share,
        StoredObject,
    )

BUCKET = "files"
"""Where what is put somewhere without a word goes; it is made when it is needed."""

NO_BUCKETS = "no buckets; see `freecloud storage upload`"
KEPT_VERSIONS = {"never": "-", "on": "{}", "off": "{}, no more"}
RESTORE_EXAMPLE = "freecloud storage restore notes.txt --version 00000000002a"


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud storage upload photos")
    put = _in_bucket(place, "upload", "put files and folders in", upload, "freecloud storage upload photos notes.txt")
    put.add_argument("paths", nargs="+", metavar="PATH", help="a folder with all that is in it, or a file")
    put.add_argument("--force", action="store_true", help="also send what seems to be there")
    get = _in_bucket(place, "download", "get files and folders back", download, "freecloud storage download photos")
    about(get, "keys", "object", nargs="+", metavar="KEY", help="of an object, or of a folder of them")
    get.add_argument("--to", default=".", metavar="DIR", help="where to (here)")
    show = _in_bucket(place, "ls", "what is there", list_objects, "freecloud storage ls photos/")
    about(show, "prefix", "object", nargs="?", default="", metavar="PREFIX", help="only keys that begin so")
    show.add_argument("-r", "--recursive", action="store_true", help="all of it, not folder by folder")
    both = _in_bucket(place, "sync", "make a folder here and one there the same", sync, "freecloud storage sync photos")
    both.add_argument("folder", metavar="DIR", help="on this machine")
    both.add_argument("--prefix", metavar="KEY", help="of the folder in the bucket; / for all (the name of DIR)")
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
    remove.add_argument("-r", "--recursive", action="store_true", help="folders too, with all that is in them")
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
    parser = verb(place, "check", "count all copies now, and name what is lost", check, "freecloud storage check")
    parser.add_argument("--read", action="store_true", help="have each node read its copies, which finds rot")


def _in_bucket(place: Any, name: str, summary: str, run: Any, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, example)
    about(parser, "--bucket", "bucket", default=BUCKET, metavar="BUCKET", help=f"which one ({BUCKET})")
    return parser


def path_of(bucket: str, key: str) -> str:
    """Of an object; a slash in its key is one in the path."""
    return f"/v1/buckets/{segment(bucket)}/{segment(key).replace('%2F', '/')}"


# --- in and out -----------------------------------------------------------------------------------------------


def upload(options: argparse.Namespace) -> int:
    from cli.storage.transfers import upload

    return upload(options)


def download(options: argparse.Namespace) -> int:
    from cli.storage.transfers import download

    return download(options)


def sync(options: argparse.Namespace) -> int:
    from cli.storage.sync import run

    return run(options)


def check(options: argparse.Namespace) -> int:
    from cli.storage.check import run

    return run(options)


def show_versions(options: argparse.Namespace) -> int:
    from cli.storage.versions import show

    return show(options)


def restore(options: argparse.Namespace) -> int:
    from cli.storage.versions import restore

    return restore(options)


def make_if_missing(client: Client) -> None:
    """The bucket for what is put somewhere without a word."""
    if buckets.find(client, BUCKET) is None:
        client.call("PUT", f"/v1/buckets/{BUCKET}")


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
            bucket.get("id", "-"),
        ]
        for bucket in answer["buckets"]
    ]
    output.table(
        ["bucket", "objects", "size", "quota", "old versions", "expires", "made", "id"],
        rows,
        empty=NO_BUCKETS,
    )
    if stale := [each["name"] for each in answer["buckets"] if each.get("group") in answer.get("stale_groups", [])]:
        output.note(f"! as this node last knew them: {', '.join(stale)}")
    buckets.note_unavailable(answer)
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
    missing = [f"{each['missing']} copies on {each['node']}" for each in status["holders"] if each.get("missing")]
    missing += [
        f"a copy of {each['partitions']} partitions on {each['node']}, which does not answer"
        for each in status["holders"]
        if each["partitions"] and not each.get("answers", True)
    ]
    left_s = status.get("done_in_s")  # a daemon that was not restarted since an upgrade tells none of these
    short = len(status["holders"]) < status["copies"]
    old = status["under_old_keys"]
    output.fields(
        {
            "copies": f"{status['copies']} of each piece" + (", as soon as there are as many nodes" if short else ""),
            "holders": holders or "-",
            "index": _groups_text(status.get("groups", [])),
            "here": f"{status['pieces_here']} pieces, {size(status['bytes_here'])}",
            "moving": "; ".join(moves) or "nothing",
            "missing": "; ".join(missing) or "0",
            "done in": "not known" if left_s is None else f"about {output.age(left_s)}" if left_s else "-",
            "on guests": f"{status['on_guests']} more copies, on nodes that are not trusted",
            "damaged": f"{status['damaged']} pieces were found so here, and set aside" if status["damaged"] else "0",
            "under old keys": f"{old} objects; see `freecloud storage rekey --help`" if old else "0",
        }
    )
    if lost := status.get("lost"):
        output.note(f"! {lost} objects could not be read at the last count; `freecloud storage check` names them")
    buckets.note_unavailable(status)
    return 0


def _groups_text(groups: Sequence[GroupState]) -> str:
    """How many agree on which objects there are, and what is out of the ordinary about them."""
    leaders = Counter(group["leader"] for group in groups if group["leader"])
    told = [f"{len(groups)} of 16 groups in use, {sum(group['asleep'] for group in groups)} asleep"]
    if leaders:
        told.append("led by " + ", ".join(f"{name} ({count})" for name, count in sorted(leaders.items())))
    for group in groups:
        voters = ", ".join(group["voters"])
        if not (group["leader"] or group["asleep"]):
            told.append(f"group {group['group']} has no leader among {voters}")
        elif group["moving"]:
            told.append(f"group {group['group']} moves on from {voters}")
    return "; ".join(told)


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
    from cli.storage.parallel import Reached, in_parallel

    client = client_of(options)

    def remove(key: str, reached: Reached) -> ObjectRemoved:
        removed: ObjectRemoved
        if options.all_versions:
            from cli.storage.versions import of_one

            # The newest last: without it the object would be again what it was, and stay so if this ends too soon.
            for version in reversed(of_one(client, options.bucket, key)):
                removed = client.delete(path_of(options.bucket, key), version=version)
        else:
            removed = client.delete(path_of(options.bucket, key), version=options.version)
        return removed

    def tell_removed(removed: ObjectRemoved) -> None:
        tell(options, removed, f"{removed['key']} was removed")

    keys = list(options.keys)
    if options.recursive:
        keys = list(dict.fromkeys(each for key in keys for each in _keys_under(client, options, key)))
    return in_parallel(keys, remove, "removed", tell_removed, names=keys)


def _keys_under(client: Client, options: argparse.Namespace, key: str) -> list[str]:
    """The object of this key, and those in the folder of this name; for --all-versions also those that were."""
    from cli.storage import versions

    if options.version is not None:
        raise UsageError("a version is of one object", hint="leave --recursive out, or use --all-versions")
    if not key.strip("/"):  # what a script makes of an empty variable
        raise UsageError(f"{key!r} names no folder", hint="name each that is to go")
    if options.all_versions:
        keys = (each["key"] for page in versions.listed(client, options.bucket, key) for each in page["versions"])
    else:
        keys = (each["key"] for each in listed(client, options.bucket, key))
    found = [each for each in keys if each == key or each.startswith(key.removesuffix("/") + "/")]
    if not found:
        raise MissingError(f"no object or folder {key!r} in {options.bucket}", hint="see `freecloud storage ls`")
    return found


def tell(options: argparse.Namespace, document: Any, text: str) -> None:
    """One thing that was done, for a program or for a person."""
    if options.json:
        output.result(document)
    else:
        output.line(text)
