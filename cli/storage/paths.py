"""Object paths, listings and formatting shared by the storage commands."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from cli import output
from cli.storage import buckets
from daemon.client import Client, segment

if TYPE_CHECKING:
    from daemon.documents.files import ObjectPage, StoredObject

BUCKET = "files"
"""The default bucket. It is created on first use."""


def path_of(bucket: str, key: str) -> str:
    """Return the API path of an object. Slashes in the key stay slashes."""
    return f"/v1/buckets/{segment(bucket)}/{segment(key).replace('%2F', '/')}"


def make_if_missing(client: Client) -> None:
    """Create the default bucket unless it exists."""
    if buckets.find(client, BUCKET) is None:
        client.call("PUT", f"/v1/buckets/{BUCKET}")


def listed(client: Client, bucket: str, prefix: str) -> Iterator[StoredObject]:
    after: str | None = None
    while after != "":
        page: ObjectPage = client.get(f"/v1/buckets/{segment(bucket)}", prefix=prefix, after=after)
        yield from page["objects"]
        after = page["after"]


def size(size_bytes: int) -> str:
    """Format a size for people: 512 B, 3.4 KiB, 12 MiB."""
    value, unit = float(size_bytes), "B"
    for larger in ("KiB", "MiB", "GiB", "TiB"):
        if value < 1000:
            break
        value, unit = value / 1024, larger
    return f"{value:.0f} {unit}" if unit == "B" or value >= 9.95 else f"{value:.1f} {unit}"


def tell(options: argparse.Namespace, document: Any, text: str) -> None:
    """Print one result, as JSON or as a line of text."""
    if options.json:
        output.result(document)
    else:
        output.line(text)
