"""The `freecloud storage` commands that create and remove buckets, and manage their quotas and encryption keys."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import confirmation, output
from cli.options import about, client_of, duration_ms, size_bytes, verb
from daemon.base.sizes import format_size
from daemon.client import Client, segment
from mesh.errors import MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import BucketExpiry
    from daemon.documents.files import Bucket, BucketChanged, Buckets, Expiry, FilesStatus, OldCopies, Rekeying

NO_QUOTA = "none"
REMOVAL_S = 600.0
EXPIRE_EXAMPLE = "freecloud storage expire backups --after 30d"
COPIES_EXAMPLE = "freecloud storage min-copies films 1"
OLD_COPIES_EXAMPLE = "freecloud storage old-copies cache off"
VERSIONING_EXAMPLE = "freecloud storage versioning backups on"


def configure(place: Any) -> None:
    """Add these verbs."""
    make = verb(place, "mb", "create a bucket", make_bucket, "freecloud storage mb backups --quota 10Gi")
    about(make, "bucket", "bucket", metavar="BUCKET", help="bucket name")
    make.add_argument("--quota", default=NO_QUOTA, metavar="SIZE", help="size limit, such as 10GB (default: none)")
    quota = verb(place, "quota", "set the size limit of a bucket", set_quota, "freecloud storage quota backups 20Gi")
    about(quota, "bucket", "bucket", metavar="BUCKET", help="bucket name")
    quota.add_argument("quota", metavar="SIZE", help="total size limit, such as 10GB or 10Gi, or `none`")
    keep = verb(place, "versioning", "turn object versioning on or off", set_versioning, VERSIONING_EXAMPLE)
    about(keep, "bucket", "bucket", metavar="BUCKET", help="bucket name")
    keep.add_argument("versioning", choices=["on", "off"], help="turning it off keeps existing old versions")
    old = verb(place, "old-copies", "keep deleted and replaced files, or not", set_old_copies, OLD_COPIES_EXAMPLE)
    about(old, "bucket", "bucket", metavar="BUCKET", help="bucket name")
    old.add_argument("state", choices=["on", "off"], help="turning it off keeps the existing old copies for their time")
    copies = verb(place, "min-copies", "allow or forbid one copy when room is short", set_min_copies, COPIES_EXAMPLE)
    about(copies, "bucket", "bucket", metavar="BUCKET", help="bucket name, or a system bucket such as _volumes")
    copies.add_argument("copies", choices=["1", "2"], help="1 accepts files that have no room for a second copy")
    expire = verb(place, "expire", "show or set expiry rules (applied hourly)", show_or_set_expiry, EXPIRE_EXAMPLE)
    about(
        expire,
        "bucket",
        "bucket",
        nargs="?",
        metavar="BUCKET",
        help="bucket name (default with --resume: all)",
    )
    expire.add_argument("--prefix", default="", metavar="KEY", help="apply the rule only to keys with this prefix")
    expire.add_argument("--after", metavar="TIME", help="delete objects this long after upload, such as 30d")
    expire.add_argument("--old-after", metavar="TIME", help="delete old versions this long after they were replaced")
    expire.add_argument(
        "--keep", type=int, metavar="N", help="keep the N newest old versions; without --old-after, delete the rest"
    )
    expire.add_argument("--off", action="store_true", help="remove the rule for this prefix")
    expire.add_argument("--resume", action="store_true", help="resume the rules that a restore has paused")
    confirmation.add_terminal_flags(expire)
    remove = verb(place, "rb", "remove an empty bucket", remove_bucket, "freecloud storage rb backups")
    remove.add_argument(
        "--old-versions", action="store_const", const="true", help="permanently delete its old versions"
    )
    about(remove, "bucket", "bucket", metavar="BUCKET", help="bucket name")
    anew = verb(place, "rekey", "re-encrypt objects after a node was removed", rekey, "freecloud storage rekey")
    about(anew, "bucket", "bucket", nargs="?", metavar="BUCKET", help="bucket to re-encrypt (default: all)")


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
    if answer["unavailable_groups"]:
        output.warn("some buckets are not included because this node cannot read their metadata; try another node")


def make_bucket(options: argparse.Namespace) -> int:
    quota = {"quota_bytes": _quota_of(options)}
    answer: BucketChanged = client_of(options).call("PUT", path_of(options.bucket), query=quota)
    return _tell(options, answer, "is ready")


def set_quota(options: argparse.Namespace) -> int:
    quota = _quota_of(options)
    answer: BucketChanged = client_of(options).call("PATCH", path_of(options.bucket), body={"quota_bytes": quota})
    return _tell(options, answer, f"now has a quota of {options.quota}" if quota else "now has no quota")


def set_versioning(options: argparse.Namespace) -> int:
    wanted = {"versioning": options.versioning}
    answer: BucketChanged = client_of(options).call("PATCH", path_of(options.bucket), body=wanted)
    return _tell(options, answer, f"now has versioning {options.versioning}")


def set_old_copies(options: argparse.Namespace) -> int:
    wanted = {"keeps_old_copies": options.state == "on"}
    answer: BucketChanged = client_of(options).call("PATCH", path_of(options.bucket), body=wanted)
    if options.state == "on":
        return _tell(options, answer, "now keeps deleted and replaced files for 7 days")
    purge = f"freecloud storage purge-old --bucket {options.bucket} /"
    return _tell(options, answer, f"now keeps no new old copies; to delete those that it has, run `{purge}`")


def old_copies_text(name: str, kept: OldCopies) -> str:
    text = f"{name} has {output.count(kept['count'], 'old copy', 'old copies')} ({format_size(kept['size_bytes'])})"
    if not kept["enabled"]:
        text += ", and keeps no new ones"
    if kept["dropped_early_at"]:
        text += f"; some were deleted early for lack of room, last at {kept['dropped_early_at']}"
    return text


def fate_of_deleted(client: Client, name: str) -> str:
    """Describe what a bucket does with deleted files, for a question."""
    bucket = find(client, name)
    if bucket is not None and bucket["versioning"] == "on":
        return "which keeps their versions"
    if bucket is not None and "old_copies" in bucket and bucket["old_copies"]["enabled"]:
        return "which keeps them for 7 days"
    return "permanently"


def set_min_copies(options: argparse.Namespace) -> int:
    wanted = {"min_copies": int(options.copies)}
    answer: BucketChanged = client_of(options).call("PATCH", path_of(options.bucket), body=wanted)
    if options.copies == "2":
        return _tell(options, answer, "now needs two copies; files that have one get a second when there is room")
    return _tell(
        options, answer, "now allows one copy when there is no room for two; such a file is lost with its disk"
    )


def show_or_set_expiry(options: argparse.Namespace) -> int:
    """Show the rules; or set or remove that of one prefix, and those of others stay."""
    client, rule = client_of(options), _rule_of(options)
    if rule is not None and options.off:
        raise UsageError("--off cannot be used with --after, --old-after or --keep")
    if options.resume and (rule is not None or options.off or options.prefix):
        raise UsageError("--resume cannot be used with --prefix, --after, --old-after, --keep or --off")
    if options.bucket is None:
        return _resume_all(options, client)
    bucket = find(client, options.bucket)
    if bucket is None:
        raise MissingError(f"no bucket {options.bucket!r}", hint="see `freecloud storage buckets`")
    if options.resume:
        _confirm_due(options, client, bucket, _paused_rules(bucket))
        _resume(client, bucket)
    if rule is not None:
        _confirm_due(options, client, bucket, [rule])
    rules = bucket["expiry"]
    if rule is not None or options.off:
        _set_rule(
            client, bucket, rule or {"prefix": options.prefix, "after_s": None, "old_after_s": None, "old_kept": 0}
        )
        rules = expiry_of(client, options.bucket)
    if options.json:
        told: BucketExpiry = {"name": options.bucket, "expiry": rules}
        output.result(told)
        return 0
    for each in bucket["expiry"]:
        if each not in rules and each["prefix"] == options.prefix:
            output.note(f"removed the rule for {_in_words(each)}")
    for each in rules:
        output.line(_in_words(each))
    if not rules:
        output.note(f"bucket {options.bucket} has no expiry rules")
    return 0


def _paused_rules(bucket: Bucket) -> list[Expiry]:
    return [rule for rule in bucket["expiry"] if rule.get("paused")]


def _confirm_due(options: argparse.Namespace, client: Client, bucket: Bucket, rules: list[Expiry]) -> None:
    """Ask before rules take effect that would delete something at once."""
    if rules and confirmation.is_due(options):
        from cli.storage.due import confirm_due

        confirm_due(client, bucket, rules)


def _resume_all(options: argparse.Namespace, client: Client) -> int:
    if options.json or not options.resume:
        raise UsageError(
            "--json needs a bucket" if options.resume else "name a bucket", hint="see `freecloud storage buckets`"
        )
    found: Buckets = client.get("/v1/buckets")
    for bucket in found["buckets"]:
        _confirm_due(options, client, bucket, _paused_rules(bucket))
    resumed = [bucket["name"] for bucket in found["buckets"] if _resume(client, bucket)]
    output.note(f"resumed the expiry rules of {', '.join(resumed)}" if resumed else "no expiry rule is paused")
    note_unavailable(found)
    return 0


def _resume(client: Client, bucket: Bucket) -> bool:
    """Resume a bucket's rules, also in this document of it. Return whether any was paused."""
    were_paused = [rule.pop("paused", False) for rule in bucket["expiry"]]
    if any(were_paused):
        client.call("PATCH", path_of(bucket["name"]), body={"expiry": bucket["expiry"]})
    return any(were_paused)


def _set_rule(client: Client, bucket: Bucket, rule: Expiry) -> None:
    """Send one rule, so that a concurrent change of another prefix stays. A rule without an age removes it."""
    try:
        client.call("PATCH", path_of(bucket["name"]), body={"expiry_rule": rule})
    except UsageError:
        if client.get("/v1/status")["node"]["feature_level"] >= 31:
            raise
        rules = [each for each in bucket["expiry"] if each["prefix"] != rule["prefix"]]  # 0.3.0 takes only all rules
        if rule["after_s"] is not None or rule["old_after_s"] is not None:
            rules.append(rule)
        client.call("PATCH", path_of(bucket["name"]), body={"expiry": rules})


def _rule_of(options: argparse.Namespace) -> Expiry | None:
    old_after_s = 0 if options.keep is not None and options.old_after is None else _seconds(options.old_after)
    after_s = _seconds(options.after)
    if after_s is None and old_after_s is None:
        return None
    return {"prefix": options.prefix, "after_s": after_s, "old_after_s": old_after_s, "old_kept": options.keep or 0}


def _in_words(rule: Expiry) -> str:
    whose = f"keys with prefix {rule['prefix']}" if rule["prefix"] else "all keys"
    kept = f", except the newest {rule['old_kept']}" if rule["old_kept"] else ""
    if rule.get("paused"):
        whose += " (paused until --resume)"
    return f"{whose}: objects {_fate(rule['after_s'])}; old versions {_fate(rule['old_after_s'])}{kept}"


def _fate(after_s: int | None) -> str:
    if not after_s:
        return "never expire" if after_s is None else "expire immediately"
    return f"expire after {duration_text(after_s)}"


def duration_text(seconds: int) -> str:
    """Format a duration in the largest unit that divides it, such as 90s or 2h."""
    unit, unit_s = next(each for each in (("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1)) if not seconds % each[1])
    return f"{seconds // unit_s}{unit}"


def _seconds(time: str | None) -> int | None:
    return None if time is None else duration_ms(time) // 1000


def _quota_of(options: argparse.Namespace) -> int:
    """In bytes; 0: none."""
    if options.quota == NO_QUOTA:
        return 0
    if not (quota := size_bytes(options.quota)):
        raise UsageError("the quota must be greater than 0", hint=f"use `{NO_QUOTA}` for no limit")
    return quota


def remove_bucket(options: argparse.Namespace) -> int:
    answer: BucketChanged = client_of(options).call(
        "DELETE", path_of(options.bucket), query={"old_versions": options.old_versions}, timeout=REMOVAL_S
    )
    return _tell(options, answer, "was removed")


def rekey(options: argparse.Namespace) -> int:
    answer: Rekeying = client_of(options).post("/v1/files/rekey", {"bucket": options.bucket})
    if options.json:
        output.result(answer)
    elif answer["objects"]:
        output.note(
            f"re-encrypting {output.count(answer['objects'], 'object')} in the background; see `freecloud jobs`"
        )
    else:
        output.note("all objects are already encrypted with the current keys")
    note_unavailable(answer)
    return 0


def _tell(options: argparse.Namespace, answer: BucketChanged, what: str) -> int:
    if options.json:
        output.result(answer)
    else:
        output.note(f"bucket {answer['name']} {what}")
    return 0
