"""Buckets themselves, as `freecloud storage` changes them: made and removed, how much they hold, under which keys."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, duration_ms, size_bytes, verb
from daemon.client import Client, segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.files import Bucket, BucketChanged, Buckets, Expiry, FilesStatus, Rekeying

NO_QUOTA = "none"
EXPIRE_EXAMPLE = "freecloud storage expire backups --after 30d"
VERSIONING_EXAMPLE = "freecloud storage versioning backups on"


def configure(place: Any) -> None:
    """Add these verbs."""
    make = verb(place, "mb", "make a bucket", make_bucket, "freecloud storage mb backups --quota 10Gi")
    about(make, "bucket", "bucket", metavar="BUCKET", help="its name")
    make.add_argument("--quota", default=NO_QUOTA, metavar="SIZE", help="how much it may hold, such as 10Gi (none)")
    quota = verb(place, "quota", "change how much a bucket may hold", set_quota, "freecloud storage quota backups 20Gi")
    about(quota, "bucket", "bucket", metavar="BUCKET", help="its name")
    quota.add_argument("quota", metavar="SIZE", help="of all its objects together, such as 10Gi; or none")
    keep = verb(place, "versioning", "keep what objects were, or no more", set_versioning, VERSIONING_EXAMPLE)
    about(keep, "bucket", "bucket", metavar="BUCKET", help="its name")
    keep.add_argument("versioning", choices=["on", "off"], help="off leaves the old versions that there are")
    expire = verb(place, "expire", "have objects go by themselves", set_expiry, EXPIRE_EXAMPLE)
    about(expire, "bucket", "bucket", metavar="BUCKET", help="its name")
    expire.add_argument("--prefix", default="", metavar="KEY", help="only of objects whose keys begin so")
    expire.add_argument("--after", metavar="TIME", help="since they were put, such as 30d (never)")
    expire.add_argument("--old-after", metavar="TIME", help="the same of old versions, since they are that (never)")
    expire.add_argument("--keep", type=int, metavar="N", help="so many old versions of each; alone: and no more")
    remove = verb(place, "rb", "remove an empty bucket", remove_bucket, "freecloud storage rb backups")
    about(remove, "bucket", "bucket", metavar="BUCKET", help="its name")
    anew = verb(place, "rekey", "seal anew what a removed node could open", rekey, "freecloud storage rekey")
    about(anew, "bucket", "bucket", nargs="?", metavar="BUCKET", help="which one (all)")


def path_of(name: str) -> str:
    return f"/v1/buckets/{segment(name)}"


def find(client: Client, name: str) -> Bucket | None:
    """It takes this bucket's group alone."""
    try:
        found: Buckets = client.get("/v1/buckets", name=name)
    except UsageError:  # a daemon that was not restarted since an upgrade tells all or none
        found = client.get("/v1/buckets")
    return next((bucket for bucket in found["buckets"] if bucket["name"] == name), None)


def expiry_of(client: Client, name: str) -> list[Expiry]:
    bucket = find(client, name)
    return [] if bucket is None else bucket["expiry"]


def note_unavailable(answer: Buckets | FilesStatus | Rekeying) -> None:
    for group in answer.get("unavailable_groups", []):
        output.note(f"! the buckets of group {group} are left out: this node has no copy of their index for now")


def make_bucket(options: argparse.Namespace) -> int:
    quota = {"quota_bytes": _quota_of(options)}
    answer: BucketChanged = client_of(options).call("PUT", path_of(options.bucket), query=quota)
    return _tell(options, answer, "is there")


def set_quota(options: argparse.Namespace) -> int:
    quota = _quota_of(options)
    answer: BucketChanged = client_of(options).call("PATCH", path_of(options.bucket), body={"quota_bytes": quota})
    return _tell(options, answer, f"may hold {options.quota}" if quota else "may hold as much as there is room for")


def set_versioning(options: argparse.Namespace) -> int:
    wanted = {"versioning": options.versioning}
    answer: BucketChanged = client_of(options).call("PATCH", path_of(options.bucket), body=wanted)
    return _tell(options, answer, "keeps old versions" if options.versioning == "on" else "keeps no more old versions")


def set_expiry(options: argparse.Namespace) -> int:
    """For this prefix, whatever was set for it; for others it stays."""
    client = client_of(options)
    known = expiry_of(client, options.bucket)
    old_after = 0 if options.keep is not None and options.old_after is None else _seconds(options.old_after)
    now: Expiry = {
        "prefix": options.prefix,
        "after_s": _seconds(options.after),
        "old_after_s": old_after,
        "old_kept": options.keep or 0,
    }
    expires = now["after_s"] is not None or old_after is not None
    wanted = [each for each in known if each["prefix"] != options.prefix] + [now] * expires
    answer: BucketChanged = client.call("PATCH", path_of(options.bucket), body={"expiry": wanted})
    return _tell(options, answer, f"{'lets' if expires else 'does not let'} {_whose(options.prefix)} expire")


def _whose(prefix: str) -> str:
    return f"what begins with {prefix}" if prefix else "its objects"


def _seconds(time: str | None) -> int | None:
    return None if time is None else duration_ms(time) // 1000


def _quota_of(options: argparse.Namespace) -> int:
    """In bytes; 0: none."""
    return 0 if options.quota == NO_QUOTA else size_bytes(options.quota)


def remove_bucket(options: argparse.Namespace) -> int:
    answer: BucketChanged = client_of(options).delete(path_of(options.bucket))
    return _tell(options, answer, "was removed")


def rekey(options: argparse.Namespace) -> int:
    answer: Rekeying = client_of(options).post("/v1/files/rekey", {"bucket": options.bucket})
    if options.json:
        output.result(answer)
    elif answer["objects"]:
        output.note(f"{answer['objects']} objects are sealed anew in the background; see `freecloud jobs`")
    else:
        output.note("everything lies under the newest keys")
    note_unavailable(answer)
    return 0


def _tell(options: argparse.Namespace, answer: BucketChanged, what: str) -> int:
    if options.json:
        output.result(answer)
    else:
        output.note(f"the bucket {answer['name']} {what}")
    return 0
