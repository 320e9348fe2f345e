"""`freecloud storage`: the commands for objects and buckets."""

from __future__ import annotations

import argparse
import sys
from base64 import b64encode
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from cli import confirmation, output
from cli.options import about, client_of, duration_ms, verb, verbose, verbs
from cli.storage import buckets, cdn, keys, links, public, remotes
from cli.storage.paths import BUCKET, MANY, listed, tell
from daemon.base.sizes import format_size
from daemon.client import Client, segment
from daemon.files.object_paths import path_of
from mesh.errors import MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import ObjectContent
    from daemon.documents.files import (
        Buckets,
        FilesStatus,
        GroupState,
        ObjectPage,
        ObjectRemoved,
        PartTimeCopies,
        Share,
    )


NO_BUCKETS = "no buckets yet; create one with `freecloud storage mb` or `freecloud storage upload`"
ROOM_TEXTS = {"second": "takes no third copies", "required": "takes only required copies", "none": "takes no copies"}
KEPT_VERSIONS = {"never": "-", "on": "{}", "off": "{} (versioning off)"}
DELETE_HELP = "delete the objects that DIR lacks; with --down, permanently delete the local files that the bucket lacks"
EXCLUDE_HELP = "leave alone what matches this .gitignore pattern, such as '*.tmp' or cache/ (repeatable)"
STALE_HELP = "without a quorum, read this node's copy, which may be out of date"
RESTORE_EXAMPLE = "freecloud storage restore photos"
PURGE_EXAMPLE = "freecloud storage purge-old secrets.txt"
SINCE_HELP = "undo the deletions and replacements of this period, such as 2h, and no earlier ones"


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud storage upload photos")
    put = _in_bucket(place, "upload", "upload files and folders", upload, "freecloud storage upload photos notes.txt")
    put.add_argument("paths", nargs="+", metavar="PATH", help="file or folder to upload")
    put.add_argument("--force", action="store_true", help="upload files even if the bucket has identical copies")
    get = _configure_download(place)
    show = _in_bucket(place, "ls", "list objects", list_objects, "freecloud storage ls photos/")
    about(show, "prefix", "object", nargs="?", default="", metavar="PREFIX", help="list only keys with this prefix")
    show.add_argument("-r", "--recursive", action="store_true", help="also list the contents of folders")
    both = _in_bucket(place, "sync", "sync a local folder to or from a bucket", sync, "freecloud storage sync photos")
    both.add_argument("folder", metavar="DIR", help="local folder")
    both.add_argument("--prefix", metavar="KEY", help="folder in the bucket, or / for all (default: name of DIR)")
    both.add_argument("--down", action="store_true", help="sync from the bucket to DIR")
    both.add_argument("--delete", action="store_true", help=DELETE_HELP)
    both.add_argument("--dry-run", action="store_true", help="show the changes without making them")
    confirmation.add_flags(both, "deleting", yes_help="do not ask, even before local changes are discarded")
    for transfer in (put, get, both):
        transfer.add_argument("--exclude", action="append", default=[], metavar="PATTERN", help=EXCLUDE_HELP)
    cat = _in_bucket(place, "cat", "write an object to stdout", cat_object, "freecloud storage cat notes.txt")
    about(cat, "key", "object", metavar="KEY", help="key of the object")
    cat.add_argument("--version", metavar="VERSION", help="version to read (default: the current one)")
    link = _in_bucket(place, "share", "create a temporary download link", share, "freecloud storage share a.jpg")
    about(link, "key", "object", metavar="KEY", help="key of the object")
    link.add_argument("--expires", default="1d", metavar="TIME", help="lifetime of the link, such as 1h (default: 1d)")
    link.add_argument("--version", metavar="VERSION", help="version to share (default: whichever is current)")
    links.configure(place)
    move = _in_bucket(
        place, "mv", "rename or move objects and folders", move_objects, "freecloud storage mv a.txt old/"
    )
    about(move, "keys", "object", nargs="+", metavar="KEY", help="object or folder to move")
    about(move, "target", "object", metavar="TARGET", help="new name, or FOLDER/ to move into it; / is the top")
    remove = _in_bucket(place, "rm", "remove objects", remove_objects, "freecloud storage rm notes.txt")
    about(remove, "keys", "object", nargs="+", metavar="KEY", help="object or folder to remove")
    remove.add_argument("-r", "--recursive", action="store_true", help="remove folders and their contents")
    which = remove.add_mutually_exclusive_group()
    which.add_argument("--version", metavar="ID", help="permanently remove only this version")
    which.add_argument("--all-versions", action="store_true", help="permanently remove every version and old copy")
    confirmation.add_terminal_flags(remove)
    old = _in_bucket(
        place, "versions", "list versions and old copies", show_versions, "freecloud storage versions notes.txt"
    )
    about(old, "prefix", "object", nargs="?", default="", metavar="PREFIX", help="list only keys with this prefix")
    for read in (get, show, cat, old):
        read.add_argument("--stale", action="store_const", const="true", help=STALE_HELP)
    _configure_restore(place)
    open_ = _in_bucket(place, "uploads", "list or abort incomplete S3 uploads", uploads, "freecloud storage uploads")
    which = open_.add_mutually_exclusive_group()
    which.add_argument("--abort", metavar="ID", help="abort this upload and delete its parts")
    which.add_argument("--abort-all", action="store_true", help="abort every upload, including running ones")
    buckets.configure(place)
    keys.configure(place)
    public.configure(place)
    cdn.configure(place)
    remotes.configure(place)
    verb(place, "buckets", "list buckets", list_buckets, "freecloud storage buckets")
    verbose(verb(place, "status", "show replication status", show_status, "freecloud storage status"))
    parser = verb(place, "check", "check all copies and list lost objects", check, "freecloud storage check")
    parser.add_argument("--read", action="store_true", help="also read every copy to detect corruption")


def _configure_download(place: Any) -> argparse.ArgumentParser:
    get = _in_bucket(place, "download", "download objects and folders", download, "freecloud storage download photos")
    about(get, "keys", "object", nargs="+", metavar="KEY", help="object or folder to download")
    get.add_argument("--to", default=".", metavar="DIR", help="destination folder (default: the current folder)")
    get.add_argument("-y", "--yes", action="store_true", help="replace newer local files without asking")
    get.set_defaults(confirm=False)
    return get


def _configure_restore(place: Any) -> None:
    back = _in_bucket(place, "restore", "bring back a file, a folder or a bucket", restore, RESTORE_EXAMPLE)
    about(back, "key", "object", metavar="KEY", help="file or folder to restore, or / for the whole bucket")
    back.add_argument("--version", metavar="VERSION", help="ID from `storage versions` (default: the previous one)")
    back.add_argument("--since", metavar="TIME", help=SINCE_HELP)
    back.add_argument("--dry-run", action="store_true", help="count the files without restoring them")
    final = _in_bucket(place, "purge-old", "permanently delete old copies", purge, PURGE_EXAMPLE)
    about(final, "key", "object", metavar="KEY", help="file or folder, or / for the whole bucket")
    confirmation.add_terminal_flags(final)


def _in_bucket(place: Any, name: str, summary: str, run: Any, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, example)
    about(parser, "--bucket", "bucket", default=BUCKET, metavar="BUCKET", help=f"bucket to use (default: {BUCKET})")
    return parser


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


def move_objects(options: argparse.Namespace) -> int:
    from cli.storage.moving import run

    return run(options)


def check(options: argparse.Namespace) -> int:
    from cli.storage.check import run

    return run(options)


def uploads(options: argparse.Namespace) -> int:
    from cli.storage.uploads import run

    return run(options)


def show_versions(options: argparse.Namespace) -> int:
    from cli.storage.versions import show

    return show(options)


def restore(options: argparse.Namespace) -> int:
    from cli.storage.versions import restore

    return restore(options)


def purge(options: argparse.Namespace) -> int:
    from cli.storage.versions import purge

    return purge(options)


def cat_object(options: argparse.Namespace) -> int:
    pieces = client_of(options).content(
        "GET", path_of(options.bucket, options.key), version=options.version, stale=options.stale
    )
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
    if options.version is not None:
        wanted["version"] = options.version
    answer: Share = client_of(options).post("/v1/shares", wanted)
    if options.json:
        output.result(answer)
    else:
        output.line(answer["url"])
        output.note(f"anyone with this link can read {options.key} until {answer['expires_at']} or a node is removed")
        if answer["url"].startswith(public.LOOPBACK_URLS):
            output.note("the link works only on the node's machine, because the node's `--http` is on loopback")
        if answer.get("id"):
            output.note(f"to end it sooner, run `freecloud storage unshare {answer['id']}`")
    return 0


# --- looking --------------------------------------------------------------------------------------------------


def list_objects(options: argparse.Namespace) -> int:
    client, after = client_of(options), None
    delimiter = None if options.recursive else "/"
    rows: list[list[str]] = []
    while after != "":
        path = f"/v1/buckets/{segment(options.bucket)}"
        page: ObjectPage = client.get(
            path, prefix=options.prefix, delimiter=delimiter, after=after, stale=options.stale
        )
        after = page["after"]
        if options.json:
            output.result(page)
            continue
        found = [[prefix, "-", "-"] for prefix in page["prefixes"]]
        found += [[each["key"], format_size(each["size_bytes"]), each["modified_at"]] for each in page["objects"]]
        rows += sorted(found)
    if not options.json:
        output.table(["key", "size", "modified"], rows, empty="no objects found")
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
            format_size(bucket["size_bytes"]),
            "-" if bucket["quota_bytes"] is None else format_size(bucket["quota_bytes"]),
            KEPT_VERSIONS[bucket["versioning"]].format(bucket["old_versions"]),
            ", ".join(each["prefix"] or "all" for each in bucket["expiry"]) or "-",
            public.access_text(bucket),
            bucket["created_at"],
            bucket["id"],
        ]
        for bucket in answer["buckets"]
    ]
    output.table(
        ["bucket", "objects", "size", "quota", "old versions", "expires", "access", "created", "id"],
        rows,
        empty=NO_BUCKETS,
    )
    for bucket in answer["buckets"]:
        if count := bucket["incomplete_uploads"]:
            name, taken = bucket["name"], format_size(bucket["incomplete_upload_bytes"])
            what = f"{name} includes {taken} in {output.count(count, 'incomplete upload')}"
            output.note(f"{what}; see `freecloud storage uploads --bucket {name}`")
    _note_old_copies(answer)
    if stale := [each["name"] for each in answer["buckets"] if each["group"] in answer["stale_groups"]]:
        output.warn(f"no quorum; the figures for these buckets may be out of date: {', '.join(stale)}")
    buckets.note_unavailable(answer)
    return 0


def _note_old_copies(answer: Buckets) -> None:
    """Describe the old copies. A node of 0.3.0 has none."""
    for bucket in answer["buckets"]:
        kept = bucket.get("old_copies")
        if kept and (kept["count"] or kept["dropped_early_at"] or not kept["enabled"]):
            output.note(buckets.old_copies_text(bucket["name"], kept))
    for removed in answer.get("removed", ()):
        name, size = removed["name"], format_size(removed["old_copies"]["size_bytes"])
        command = f"freecloud storage restore --bucket {name} /"
        output.note(f"{name} was removed at {removed['removed_at']}, and keeps {size}; to undo that, run `{command}`")


def show_status(options: argparse.Namespace) -> int:
    status: FilesStatus = client_of(options).get("/v1/files")
    if options.json:
        output.result(status)
        return 0
    output.fields(_status_fields(status, is_verbose=options.verbose))
    if lost := status["lost"]:
        output.warn(f"the last check found {output.count(lost, 'unreadable object')}; run `freecloud storage check`")
    if any(not (group["leader"] or group["asleep"]) for group in status["groups"]):
        output.warn("some buckets have no leader and cannot accept writes; use --verbose for details")
    buckets.note_unavailable(status)
    return 0


def _status_fields(status: FilesStatus, *, is_verbose: bool) -> dict[str, str]:
    holders = status["holders"]
    moves = [
        f"about {format_size(each['awaited_bytes'])} to {each['node']}"
        + f" ({each['awaited']} partitions)" * is_verbose
        for each in holders
        if each["awaited"]
    ]
    missing = [f"{each['missing']} on {each['node']}" for each in holders if each["missing"]]
    missing += [
        f"all on {each['node']}, which is not responding" + f" ({each['partitions']} partitions)" * is_verbose
        for each in holders
        if each["partitions"] and not each["answers"]
    ]
    left_s = status["done_in_s"]
    part_time = status["part_time"]
    kind = "always-on" if part_time else "trusted"
    short = f" once there are {status['copies']} {kind} nodes" if len(holders) < status["copies"] else ""
    old, damaged = status["under_old_keys"], status["damaged"]
    fields = {
        "copies": f"{status['copies']} of each chunk{short}",
        "nodes": ", ".join(f"{each['node']} ({each['zone'] or 'no zone'})" for each in holders) or "-",
        "on this node": f"{output.count(status['pieces_here'], 'chunk')}, {format_size(status['bytes_here'])}",
        "to be freed": _pending_text(status),
        "rebalancing": "; ".join(moves) or "no",
        "missing copies": "; ".join(missing) or "0",
        "time remaining": "unknown" if left_s is None else f"about {output.age(left_s)}" if left_s else "-",
        "extra copies": f"{status['on_guests']} on untrusted nodes",
        "corrupt": f"{output.count(damaged, 'chunk')} found on this node and quarantined" if damaged else "0",
        "using old keys": f"{output.count(old, 'object')}; see `freecloud storage rekey --help`" if old else "0",
    }
    fields |= _room_fields(status)
    if part_time:
        fields["part-time nodes"] = "; ".join(map(_part_time_text, part_time))
    if is_verbose:
        fields["index"] = _groups_text(status["groups"])
    return fields


def _room_fields(status: FilesStatus) -> dict[str, str]:
    """Describe the lack of room, if there is any. A node of 0.3.0 sends none of these figures."""
    holders, fields = status["holders"], {}
    short = [each for each in holders if each.get("room_for", "all") != "all"]
    if short:
        fields["short of room"] = "; ".join(f"{each['node']} {ROOM_TEXTS[each['room_for']]}" for each in short)
    if status.get("two_copies"):
        fields["only two copies"] = output.count(status["two_copies"], "chunk")
    if status.get("one_copy"):
        only = [each for each in holders if each["only_copies"]]
        fields["only one copy"] = "; ".join(
            f"{output.count(each['only_copies'], 'chunk')} on {each['node']}" for each in only
        )
    if status.get("one_copy_buckets"):
        fields["one copy allowed"] = ", ".join(status["one_copy_buckets"])
    return fields


def _part_time_text(copies: PartTimeCopies) -> str:
    name, missing, synced_at = copies["node"], copies["missing_chunks"], copies["synced_at"]
    if missing == 0:
        return f"{name} has every file"
    if missing is None:
        return f"{name} has the files up to {synced_at}" if synced_at else f"{name} has not reported yet"
    text = f"{name} lacks {output.count(missing, 'chunk')}" + " because its disk is full" * copies["is_full"]
    return f"{text}, and has the files up to {synced_at}" if synced_at else text


def _pending_text(status: FilesStatus) -> str:
    pending = status["pending_bytes"]
    if not pending:
        return "unknown" if pending is None else "0"
    if status["is_short_of_space"]:
        when = "once running uploads have ended and every node responds (up to 30 minutes after a node restarts)"
        return f"{format_size(pending)} of removed files; the disk is short, so this is freed {when}"
    return f"{format_size(pending)} of removed files, within 2 hours"


def _groups_text(groups: Sequence[GroupState]) -> str:
    """Describe the index groups: their number, their leaders, and any that are not in their normal state."""
    leaders = Counter(group["leader"] for group in groups if group["leader"])
    told = [f"{len(groups)} of 16 groups in use, {sum(group['asleep'] for group in groups)} idle"]
    if leaders:
        told.append("led by " + ", ".join(f"{name} ({count})" for name, count in sorted(leaders.items())))
    for group in groups:
        voters = ", ".join(group["voters"])
        if not (group["leader"] or group["asleep"]):
            told.append(f"group {group['group']} has no leader among {voters}")
        elif group["moving"]:
            told.append(f"group {group['group']} is changing its voters (now {voters})")
    return "; ".join(told)


# --- changing -------------------------------------------------------------------------------------------------


def remove_objects(options: argparse.Namespace) -> int:
    from cli.storage.parallel import Reached, in_parallel

    client = client_of(options)

    def remove(key: str, reached: Reached) -> ObjectRemoved:
        removed: ObjectRemoved
        if options.all_versions:
            from cli.storage.versions import of_one

            # Remove the newest last, or an interrupted command would leave an old version as the current one.
            for version in reversed(of_one(client, options.bucket, key)):
                removed = client.delete(path_of(options.bucket, key), version=version)
        else:
            removed = client.delete(path_of(options.bucket, key), version=options.version)
        return removed

    def tell_removed(removed: ObjectRemoved) -> None:
        tell(options, removed, f"removed {removed['key']}")

    keys = list(options.keys)
    if options.recursive:
        keys = list(dict.fromkeys(each for key in keys for each in _keys_under(client, options, key)))
    is_final = options.all_versions or options.version is not None
    if (len(keys) >= MANY or options.confirm) and confirmation.is_due(options):
        fate = "permanently" if is_final else buckets.fate_of_deleted(client, options.bucket)
        confirmation.require(f"Delete {output.count(len(keys), 'file')} from bucket {options.bucket}, {fate}?")
    return in_parallel(keys, remove, "removed", tell_removed, names=keys)


def _keys_under(client: Client, options: argparse.Namespace, key: str) -> list[str]:
    """Return this key and the keys in the folder of this name. With --all-versions, include removed objects."""
    from cli.storage import versions

    if options.version is not None:
        raise UsageError("--version cannot be used with --recursive", hint="omit --recursive, or use --all-versions")
    if not key.strip("/"):  # an unset variable in a script
        raise UsageError(f"refusing to remove the whole bucket ({key!r})", hint="name each folder to remove")
    if options.all_versions:
        keys = (each["key"] for page in versions.listed(client, options.bucket, key) for each in page["versions"])
    else:
        keys = (each["key"] for each in listed(client, options.bucket, key))
    found = [each for each in keys if each == key or each.startswith(key.removesuffix("/") + "/")]
    if not found:
        raise MissingError(f"no object or folder {key!r} in bucket {options.bucket}", hint="see `freecloud storage ls`")
    return found
