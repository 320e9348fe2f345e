"""The question before an expiry rule that would delete files at once."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from cli import confirmation, output
from cli.storage import versions
from daemon.client import Client

if TYPE_CHECKING:
    from daemon.documents.files import Bucket, Expiry, ObjectVersion


def confirm_due(client: Client, bucket: Bucket, rules: Sequence[Expiry]) -> None:
    """Raise RefusedError unless nothing is due under these rules, or the user agrees."""
    pages = versions.listed(client, bucket["name"], rules[0]["prefix"] if len(rules) == 1 else "")
    objects, old_versions = count_due((each for page in pages for each in page["versions"]), rules, time.time())
    if objects:
        fate = "permanently"
        if bucket["versioning"] == "on":
            fate = "but keeps their versions"
        elif "old_copies" in bucket and bucket["old_copies"]["enabled"]:
            fate = "and they can be restored for only 24 hours"
        output.note(f"this deletes {output.count(objects, 'file')} from bucket {bucket['name']} now, {fate}")
    if old_versions:
        output.note(f"this deletes {output.count(old_versions, 'old version')} from bucket {bucket['name']} for good")
    if objects or old_versions:
        confirmation.require("Continue?")


def count_due(listing: Iterable[ObjectVersion], rules: Sequence[Expiry], now_s: float) -> tuple[int, int]:
    """Count the objects and the old versions with content that these rules would delete now."""
    objects = old_versions = newer_old = 0
    following_age_s = 0.0
    for version in listing:
        if "old_copy" in version:
            continue
        age_s = now_s - datetime.fromisoformat(version["modified_at"]).timestamp()
        matching = [rule for rule in rules if version["key"].startswith(rule["prefix"])]
        has_content = version["size_bytes"] is not None
        if version["is_newest"]:
            newer_old = 0
            objects += has_content and any(_is_over(rule["after_s"], age_s) for rule in matching)
        elif has_content:
            unprotected = [rule for rule in matching if newer_old >= rule["old_kept"]]
            old_versions += any(_is_over(rule["old_after_s"], following_age_s) for rule in unprotected)
            newer_old += 1
        following_age_s = age_s
    return objects, old_versions


def _is_over(limit_s: int | None, age_s: float) -> bool:
    return limit_s is not None and max(age_s, 0.0) >= limit_s
