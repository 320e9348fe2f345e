"""Deterministic rules for when an object version expires, shared by the expiry scan and the state machine."""

from __future__ import annotations

from collections.abc import Sequence

from storage.index.index_entries import DeleteMarker, Expiry, Past, StoredObject, Version
from storage.index.index_rules import wrong_key

EXPIRIES_MAX = 100
"""Of one bucket: each is looked at for each of its objects."""

OLD_KEPT_MAX = 100
"""As S3 has it. So many newer versions are counted for each old one."""

SECONDS_MAX = 100 * 366 * 24 * 3600


def is_due(
    expiries: Sequence[Expiry], past: Past, following: Past | None, newer: int, now_ms: int, *, is_alone: bool
) -> bool:
    """Whether any of these wants it removed.

    Args:
        expiries: Of its bucket.
        past: What the version is.
        following: The version that took its place. None: it is the newest.
        newer: How many came after it; more than `OLD_KEPT_MAX` need not be counted.
        now_ms: What time it is.
        is_alone: It is the only one that its key has.
    """
    wanted = [each for each in expiries if past.key.startswith(each.prefix)]
    if following is not None:
        kept = newer - 1  # the newest is no old one
        return any(_is_over(each.old_after_s, following, now_ms) and kept >= each.old_kept for each in wanted)
    if isinstance(past, DeleteMarker):  # it tells of nothing any more
        return is_alone and any(_is_over(each.old_after_s, past, now_ms) for each in wanted)
    return any(_is_over(each.after_s, past, now_ms) for each in wanted)


def may_be_due(expiries: Sequence[Expiry], version: Version, now_ms: int) -> bool:
    """Whether it is worth a look at what came after it; as that is younger, nothing is due before this says so."""
    past = version.past
    is_object = version.is_newest and isinstance(past, StoredObject)
    return any(
        past.key.startswith(each.prefix) and _is_over(each.after_s if is_object else each.old_after_s, past, now_ms)
        for each in expiries
    )


def _is_over(after_s: int | None, since: Past, now_ms: int) -> bool:
    return after_s is not None and since.modified_ms + 1000 * after_s <= now_ms


def wrong_expiry(expiries: Sequence[Expiry]) -> str:
    """Why no bucket can have these; "" if it can."""
    if len(expiries) > EXPIRIES_MAX:
        return f"it has {len(expiries)} rules, and may have {EXPIRIES_MAX}"
    if len({each.prefix for each in expiries}) < len(expiries):
        return "two rules are for one prefix"
    for each in expiries:
        if each.prefix and (why := wrong_key(each.prefix)):
            return f"a prefix is the beginning of a key: {why}"
        if each.after_s is not None and not 1 <= each.after_s <= SECONDS_MAX:
            return "an object stays for a second to 100 years"
        if each.old_after_s is not None and not 0 <= each.old_after_s <= SECONDS_MAX:
            return "an old version stays for 0 seconds to 100 years"
        if not 0 <= each.old_kept <= OLD_KEPT_MAX:
            return f"0 to {OLD_KEPT_MAX} old versions are kept"
    return ""
