"""Keeps bucket names and object keys out of events and jobs, which are unencrypted and visible to `read` tokens."""

from __future__ import annotations

from mesh.errors import FreecloudError, Kind

ID_CHARACTERS = 8


def short_id(bucket_id: str) -> str:
    """What stands for a bucket's name; who may list buckets is told both."""
    return bucket_id[:ID_CHARACTERS]


def without_names(error: FreecloudError) -> str:
    """What went wrong. Trouble with nodes and disks names no bucket and no key; what an index answers does."""
    return str(error) if error.kind in (Kind.UNAVAILABLE, Kind.FAILED) else error.stable_code
