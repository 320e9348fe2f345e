"""The names of the public buckets' records, and the RPC for the counts of purges."""

from __future__ import annotations

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec

PREFIX = "public:"
"""Followed by a bucket's id, the name of the secret with its settings. The colon keeps it from apps and the API."""

CDN = Codec()


@CDN.message("cdn.counts")
@dataclass(frozen=True, slots=True)
class Counts:
    bucket_id: str
    document: str = ""  # in the response: a JSON array of `PurgeCounts`


COUNTS = Method("cdn.counts", Counts, Counts, CDN, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
