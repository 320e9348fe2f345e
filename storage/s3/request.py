"""The head of one S3 request, and the access key that signs it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class RequestHead:
    method: str
    raw_path: bytes  # as it was sent
    raw_query: bytes  # as it was sent
    headers: Mapping[str, str]  # lower-case names; Latin-1 values; repeated headers are joined with a comma
    query: Mapping[str, str]  # decoded; a parameter without a value is ""
    bucket: str  # decoded; "" for the service itself
    key: str  # decoded; "" for the bucket itself


@dataclass(frozen=True, slots=True)
class AccessKey:
    access_key_id: str
    secret: str = field(repr=False)
    buckets: frozenset[str] | None  # None: all buckets
    read_only: bool

    def covers(self, bucket: str) -> bool:
        return self.buckets is None or bucket in self.buckets
