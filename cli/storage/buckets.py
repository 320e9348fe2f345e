"""Buckets themselves, as `freecloud storage` changes them: made and removed, how much they hold, under which keys."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, duration_ms, size_bytes, verb
from daemon.client import Client, segment
from mesh.errors import MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import BucketExpiry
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
    expire = verb(place, "expire", "show or set what goes by itself (hourly)", show_or_set_expiry, EXPIRE_EXAMPLE)
    about(expire, "bucket", "bucket", metavar="BUCKET", help="its name")
    expire.add_argument("--prefix", default="", metavar="KEY", help="only of objects whose keys begin so")
    expire.add_argument("--after", metavar="TIME", help="since they were put, such as 30d (never)")
    expire.add_argument("--old-after", metavar="TIME", help="the same of old versions, since they are that (never)")
    expire.add_argument("--keep", type=int, metavar="N", help="so many old versions of each; alone: and no more")
    expire.add_argument("--off", action="store_true", help="remove the rule of this prefix")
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


def show_or_set_expiry(options: argparse.Namespace) -> int:
    """Show the rules; or set or remove that of one prefix, and those of others stay."""
    client, rule = client_of(options), _rule_of(options)
    if rule is not None and options.off:
        raise UsageError("a rule is set or removed, not both", hint="--off goes with --prefix alone")
    bucket = find(client, options.bucket)
    if bucket is None:
        raise MissingError(f"no bucket {options.bucket!r}", hint="see `freecloud storage buckets`")
    rules = bucket["expiry"]
    if rule is not None or options.off:
        rules = [each for each in rules if each["prefix"] != options.prefix] + ([] if rule is None else [rule])
        client.call("PATCH", path_of(options.bucket), body={"expiry": rules})
    if options.json:
        told: BucketExpiry = {"name": options.bucket, "expiry": rules}
        output.result(told)
        return 0
    for each in bucket["expiry"]:
        if each not in rules:
            output.note(f"no longer in force for {_in_words(each)}")
    for each in rules:
        output.line(_in_words(each))
    if not rules:
        output.note(f"nothing expires in the bucket {options.bucket}")
    return 0


def _rule_of(options: argparse.Namespace) -> Expiry | None:
    old_after_s = 0 if options.keep is not None and options.old_after is None else _seconds(options.old_after)
    after_s = _seconds(options.after)
    if after_s is None and old_after_s is None:
        return None
    return {"prefix": options.prefix, "after_s": after_s, "old_after_s": old_after_s, "old_kept": options.keep or 0}


def _in_words(rule: Expiry) -> str:
    whose = f"keys that begin with {rule['prefix']}" if rule["prefix"] else "all keys"
    kept = f", but for the last {rule['old_kept']} of each" if rule["old_kept"] else ""
    return f"{whose}: objects {_fate(rule['after_s'])}; old versions {_fate(rule['old_after_s'])}{kept}"


def _fate(after_s: int | None) -> str:
    if not after_s:
        return "stay" if after_s is None else "go"
    unit, unit_s = next(each for each in (("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1)) if not after_s % each[1])
    return f"go after {after_s // unit_s}{unit}"


def _seconds(time: str | None) -> int | None:
    return None if time is None else duration_ms(time) // 1000


def _quota_of(options: argparse.Namespace) -> int:
    """In bytes; 0: none."""
    if options.quota == NO_QUOTA:
        return 0
    if not (quota := size_bytes(options.quota)):
        raise UsageError("a quota is more than 0", hint=f"write `{NO_QUOTA}` for no limit")
    return quota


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
