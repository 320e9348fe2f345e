"""Validation rules and rejection messages of the object index. They must be identical on every node."""

from __future__ import annotations

import re

from consensus.ledger.ledger_entries import Refused
from consensus.ledger.ledger_facts import conflict, usage
from mesh.errors import Kind
from storage.index.index_entries import BucketSettings, ImportedSettings, StoredObject, Versioning, VersionRecord

PART = "files"
"""The index's name in the cluster state. An index group appends its slot (`part_of`)."""

BUCKET_NAME = re.compile(r"[a-z0-9][a-z0-9-]{1,61}[a-z0-9]")
"""The names that every S3 client accepts, without dots, which break wildcard certificates."""

SYSTEM_PREFIX = "_"
"""Starts the name of a system bucket, which holds the mesh's own data, such as the snapshots of volumes."""

SYSTEM_BUCKET_NAME = re.compile(SYSTEM_PREFIX + BUCKET_NAME.pattern)

KEY_BYTES_MAX = 1024
"""The same limit as in S3."""

WEIGHT_MAX = 1024 * 1024 * 1024
"""The limit on the records of one group, as `weight_of` counts them: about four million small files."""

OBJECT_OVERHEAD_BYTES = 200

NULL_VERSION = "null"
"""S3's id for a version that was written while versioning was off."""

VERSION_NAME = re.compile(r"[0-9a-f]{12}")

SIZE_MAX = 2**63 - 1
"""The limit on a bucket's total size: the largest integer that SQLite stores."""

IMPORTED_NUMBER_MAX = 2**48
"""Leaves half of the 12-digit version ids for later versions."""


OLD_COPY_BASE = 2**56
"""An old copy's number is that of the entry that discarded it, less this. It is listed after the key's versions."""

OLD_COPY_NAME = re.compile(r"old-[0-9a-f]{12}")


def part_of(slot: int) -> str:
    """Return the name of a group's index, in its log and on disk."""
    return f"{PART}.{slot}"


def is_system_bucket(name: str) -> bool:
    return name.startswith(SYSTEM_PREFIX)


def no_bucket(name: str) -> Refused:
    return Refused("bucket.missing", Kind.MISSING.value, f"no bucket {name!r}", "", "see `freecloud storage buckets`")


def not_empty(name: str, objects: int, old_versions: int) -> Refused:
    why, hint = f"{objects} objects are in it", ""
    if old_versions:
        why += f", and {old_versions} old versions"
        hint = f"see `freecloud storage versions --bucket {name}`; `freecloud storage rm --all-versions` removes them"
    return Refused("bucket.not-empty", Kind.CONFLICT.value, f"the bucket {name} is not empty", why, hint)


def invalid_bucket_name(name: str) -> Refused:
    return usage(f"{name!r} cannot be a bucket's name", "3 to 63 of a-z, 0-9 and -, with no - at its ends")


def too_many(weight_max: int) -> Refused:
    why = f"their names and places may take {weight_max >> 20} MiB"
    return Refused("limit.objects", Kind.EXHAUSTED.value, "the index of this bucket holds too many objects", why, "")


def over_quota(name: str, quota_bytes: int) -> Refused:
    why = f"its quota is {amount(quota_bytes)}"
    hint = f"remove something, old versions too, or see `freecloud storage quota {name} --help`"
    return Refused("limit.quota", Kind.EXHAUSTED.value, f"the bucket {name} has no room for this", why, hint)


def size_of(record: VersionRecord | None) -> int:
    """Return the size of a version's contents."""
    return record.content.size_bytes if isinstance(record, StoredObject) else 0


def is_over_quota(quota_bytes: int, held_bytes: int, replaced: VersionRecord | None, size_bytes: int) -> bool:
    """Return whether an object of this size exceeds the quota of a bucket that holds `held_bytes`.

    `held_bytes` includes `replaced`. A write that shrinks the bucket is allowed even if the bucket is over its quota.
    """
    grown = size_bytes - size_of(replaced)
    return 0 < quota_bytes < held_bytes + grown and grown > 0


def quota_problem(quota_bytes: int) -> str:
    """Return why a quota is invalid, or "" if it is valid."""
    return "" if 0 <= quota_bytes <= SIZE_MAX else f"it is 0 to {SIZE_MAX} bytes"


def object_changed(key: str) -> Refused:
    return conflict(f"the object {key!r} was not sealed anew", "it was changed meanwhile")


def source_changed() -> Refused:
    return Refused("object.changed", Kind.CONFLICT.value, "the object changed while it was being renamed", "", "")


def amount(size_bytes: int) -> str:
    """Format a size exactly, in the largest unit that divides it."""
    for shift, unit in ((40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")):
        if size_bytes and not size_bytes % (1 << shift):
            return f"{size_bytes >> shift} {unit}"
    return f"{size_bytes} bytes"


def key_problem(key: str) -> str:
    """Return why a key is invalid, or "" if it is valid. Keys are not paths, so `..` and `//` are literal."""
    size = len(key.encode(errors="surrogatepass"))
    if not 1 <= size <= KEY_BYTES_MAX:
        return f"it has {size} bytes, and may have 1 to {KEY_BYTES_MAX}"
    if any(char < " " or char == "\x7f" for char in key):
        return "it holds a control character"
    return ""


def version_number(versioning: Versioning, index: int) -> int:
    """Return the number of the version that the entry at this log index makes. Later versions have higher numbers.

    An even number is a null version, which has no id of its own. An object has at most one, and the next replaces it.
    """
    return 0 if versioning is Versioning.NEVER else 2 * index + (versioning is Versioning.ON)


def version_offset(settings: BucketSettings) -> int:
    return settings.version_offset if isinstance(settings, ImportedSettings) else 0


def next_version(settings: BucketSettings, index: int) -> int:
    """Return the number of the version that the entry at this log index makes in a bucket."""
    return version_number(settings.versioning, version_offset(settings) + index)


def entry_number(settings: BucketSettings, index: int) -> int:
    """Return the even number that places the entry at this log index among a bucket's versions."""
    return 2 * (version_offset(settings) + index)


def is_old_copy(number: int) -> bool:
    return -OLD_COPY_BASE <= number < -OLD_COPY_BASE // 2


def old_copy_number(name: str) -> int | None:
    """Return the number of the old copy with this id, or None if it is no such id."""
    return 2 * int(name.removeprefix("old-"), 16) - OLD_COPY_BASE if OLD_COPY_NAME.fullmatch(name) else None


def is_null_version(number: int) -> bool:
    return number % 2 == 0


def version_name(number: int) -> str:
    """Return the id of the version with this number. Later ids sort after earlier ones."""
    if is_old_copy(number):
        return f"old-{(number + OLD_COPY_BASE) >> 1:012x}"
    return NULL_VERSION if is_null_version(number) else f"{number >> 1:012x}"


def number_of(name: str) -> int | None:
    """Return the number of the version with this id; None for `NULL_VERSION`, which stands for any even number.

    Raises:
        ValueError: The id is invalid.
    """
    if name == NULL_VERSION:
        return None
    if not VERSION_NAME.fullmatch(name):
        raise ValueError(f"{name!r} is no version")
    return 2 * int(name, 16) + 1


def no_version(key: str, bucket: str) -> Refused:
    hint = f"see `freecloud storage versions --bucket {bucket}`"
    return Refused("version.missing", Kind.MISSING.value, f"no such version of {key!r} in {bucket}", "", hint)


def was_removed(key: str) -> Refused:
    return usage(f"this version of {key!r} has no contents", "it says that the object was removed")


def invalid_versioning() -> Refused:
    return usage("a bucket cannot forget that it kept versions", "it can keep no more of them")


def weight_of(record: VersionRecord | None) -> int:
    """Return the approximate memory that a version's record takes, in bytes."""
    if isinstance(record, StoredObject):
        fields = sum(len(name) + len(value) for name, value in record.fields)
        return OBJECT_OVERHEAD_BYTES + len(record.key) + len(record.content_type) + len(record.content.refs) + fields
    return 0 if record is None else OBJECT_OVERHEAD_BYTES + len(record.key)


def unmet_condition(
    known: StoredObject | None, if_match: tuple[str, ...], if_none_match: tuple[str, ...]
) -> Refused | None:
    """Return the refusal if a write's precondition fails (RFC 9110 13.1.1, 13.1.2)."""
    etag = None if known is None else known.etag
    if if_match and (etag is None or (if_match != ("*",) and etag not in if_match)):
        found = "there is none" if etag is None else f"its tag is {etag}"
        return _precondition("the object is not the one that was expected", found)
    if if_none_match and etag is not None and (if_none_match == ("*",) or etag in if_none_match):
        return _precondition("there is such an object already", f"its tag is {etag}")
    return None


def _precondition(what: str, why: str) -> Refused:
    return Refused("precondition", Kind.CONFLICT.value, what, why, "look again and decide anew")
