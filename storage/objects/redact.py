"""Keeps bucket names and object keys out of events and jobs, which are unencrypted and visible to `read` tokens."""

from __future__ import annotations

from mesh.errors import FreecloudError, Kind

ID_CHARACTERS = 8


def short_id(bucket_id: str) -> str:
    """Return the id that stands for a bucket's name in events. Users who may list buckets see both."""
    return bucket_id[:ID_CHARACTERS]


def without_names(error: FreecloudError) -> str:
    """Describe an error without bucket names or keys. Node and disk errors have none; an index's errors do."""
    return str(error) if error.kind in (Kind.UNAVAILABLE, Kind.FAILED) else error.stable_code
