"""How files are spoken of in events and jobs: those lie on the disk in the clear, and the scope `read` sees them."""

from __future__ import annotations

from mesh.errors import FreecloudError, Kind

ID_CHARACTERS = 8


def short_id(bucket_id: str) -> str:
    """What stands for a bucket's name; who may list buckets is told both."""
    return bucket_id[:ID_CHARACTERS]


def without_names(error: FreecloudError) -> str:
    """What went wrong. Trouble with nodes and disks names no bucket and no key; what an index answers does."""
    return str(error) if error.kind in (Kind.UNAVAILABLE, Kind.FAILED) else error.stable_code
