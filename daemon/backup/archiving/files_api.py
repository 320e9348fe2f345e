"""The daemon API helpers and archive entry types shared by the backup and the restore of buckets."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from daemon.client import Client, segment
from mesh.errors import FreecloudError, Kind, OutcomeUnknown, UnavailableError, rebuild

if TYPE_CHECKING:
    from daemon.documents.files import Bucket, Buckets

BUCKET, OBJECT, MARKER = "bucket", "object", "delete-marker"
DIGEST_BYTES = 16

PAUSES_S = (0.5, 2.0, 5.0)
"""Between the attempts of a request. With the daemon's own waits, they outlast an election."""


def versions_path(bucket: str) -> str:
    return f"/v1/backup/files/{segment(bucket)}"


def version_line(header: Mapping[str, Any]) -> bytes:
    """Return the line that precedes a version's content on its way to the node."""
    return json.dumps({name: value for name, value in header.items() if name != "bucket"}).encode() + b"\n"


def is_transient(error: FreecloudError) -> bool:
    return error.kind is Kind.UNAVAILABLE or error.stable_code == OutcomeUnknown.code


def with_retries[T](request: Callable[[], T]) -> T:
    """Run an idempotent request, and repeat it while the mesh is briefly unavailable."""
    for pause_s in PAUSES_S:
        try:
            return request()
        except FreecloudError as error:
            if not is_transient(error):
                raise
        time.sleep(pause_s)
    return request()


def list_buckets(client: Client, name: str | None = None) -> list[Bucket]:
    """Return all buckets, or the named one if it exists. Raises UnavailableError if the list may be incomplete."""

    def request() -> list[Bucket]:
        found: Buckets = client.get("/v1/buckets", name=name)
        if groups := sorted({*found["stale_groups"], *found["unavailable_groups"]}):
            why = f"this node has no up-to-date copy of the index groups {', '.join(map(str, groups))}"
            raise UnavailableError("cannot list the buckets", why=why, hint="see `freecloud storage status`")
        return found["buckets"]

    return with_retries(request)


def naming(error: FreecloudError, what: str) -> FreecloudError:
    """Return an error with the same code that says which operation failed."""
    why = f"{error.what}: {error.why}" if error.why else error.what
    return rebuild(error.stable_code, error.kind, what, why, error.hint)
