"""`freecloud storage versions`, `restore` and `purge-old`: the old versions and old copies of objects."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from itertools import takewhile
from typing import TYPE_CHECKING, Any

from cli import confirmation, output
from cli.options import client_of, duration_ms
from daemon.base.sizes import format_size
from daemon.client import Client, segment
from mesh.errors import MissingError, OutcomeUnknown, UsageError

if TYPE_CHECKING:
    from cli.documents import FilesRestored
    from daemon.documents.files import ObjectRestored, ObjectVersion, OldCopiesProgress, VersionPage

SILENCE_S = 600.0
"""A scan of a large bucket may find nothing to report for a long time."""


def path_of(bucket: str) -> str:
    return f"/v1/versions/{segment(bucket)}"


def listed(client: Client, bucket: str, prefix: str, stale: str | None = None) -> Iterator[VersionPage]:
    after: str | None = None
    while after != "":
        page: VersionPage = client.get(path_of(bucket), prefix=prefix, after=after, stale=stale)
        yield page
        after = page["after"]


def of_one(client: Client, bucket: str, key: str) -> list[str]:
    """The names of all that an object was and is, later ones first.

    Raises:
        MissingError: It was never there, or nothing is left of it.
    """
    each = (version for page in listed(client, bucket, key) for version in page["versions"])
    found = [version["version"] for version in takewhile(lambda version: version["key"] == key, each)]
    if not found:
        raise MissingError(
            f"no current or old version of {key!r} in bucket {bucket}", hint="see `freecloud storage ls`"
        )
    return found


def show(options: argparse.Namespace) -> int:
    rows: list[list[str]] = []
    for page in listed(client_of(options), options.bucket, options.prefix, options.stale):
        if options.json:
            output.result(page)
        else:
            rows += map(_row, page["versions"])
    if not options.json:
        output.table(["key", "version", "size", "modified", ""], rows, empty="no versions found")
    return 0


def _row(version: ObjectVersion) -> list[str]:
    size = "removed" if version["size_bytes"] is None else format_size(version["size_bytes"])
    state = "current" if version["is_newest"] else ""
    if copy := version.get("old_copy"):
        state = f"{copy['cause']} {copy['ended_at']}, kept until {copy['kept_until'][:10]}"
    return [version["key"], version["version"], size, version["modified_at"], state]


def restore(options: argparse.Namespace) -> int:
    if options.version is not None:
        return _restore_version(options)
    body: dict[str, Any] = {"path": options.key, "dry_run": options.dry_run}
    if options.since is not None:
        body["since_s"] = duration_ms(options.since) // 1000
    result = _follow(options, "restore", body)
    if options.json:
        told: FilesRestored = {
            "bucket": options.bucket,
            "key": options.key,
            "files": result["files"],
            "size_bytes": result["size_bytes"],
        }
        output.result(told)
    elif result["files"]:
        output.note(f"{'would restore' if options.dry_run else 'restored'} {_amount(result, 'file')}")
    else:
        output.note(f"nothing to restore in {options.key}")
        if options.since is None:
            output.note("the replaced files of a folder need --since; see also `freecloud storage versions`")
    return 0


def purge(options: argparse.Namespace) -> int:
    if confirmation.is_due(options):
        planned = _follow(options, "purge", {"path": options.key, "dry_run": True})
        if planned["files"]:
            confirmation.require(f"Permanently delete {_amount(planned, 'old copy', 'old copies')}?")
    result = _follow(options, "purge", {"path": options.key})
    if options.json:
        output.result(result)
    else:
        output.note(f"permanently deleted {_amount(result, 'old copy', 'old copies')}")
    return 0


def _amount(result: OldCopiesProgress, *noun: str) -> str:
    return f"{output.count(result['files'], *noun)} ({format_size(result['size_bytes'])})"


def _follow(options: argparse.Namespace, action: str, body: dict[str, Any]) -> OldCopiesProgress:
    """Run a restore or a purge on the node, and return its last line."""
    path = f"/v1/old-copies/{segment(options.bucket)}/{action}"
    lines: Iterator[OldCopiesProgress] = client_of(options).lines("POST", path, body=body, timeout=SILENCE_S)
    for line in lines:
        if line["done"]:
            return line
        if not options.json:
            output.note(f"{_amount(line, 'file')} so far")
    raise OutcomeUnknown(f"the {action} was interrupted", hint="run the command again")


def _restore_version(options: argparse.Namespace) -> int:
    if options.since is not None or options.dry_run:
        raise UsageError("--version cannot be used with --since or --dry-run")
    wanted = {"key": options.key, "version": options.version}
    answer: ObjectRestored = client_of(options).post(path_of(options.bucket), wanted)
    if options.json:
        output.result(answer)
    else:
        output.note(f"restored {answer['key']} to version {options.version}")
    return 0
