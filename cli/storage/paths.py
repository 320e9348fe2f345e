"""The default bucket, listings and output shared by the storage commands."""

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

MANY = 10
"""On a terminal, a command asks before it deletes this many objects."""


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


def tell(options: argparse.Namespace, document: Any, text: str) -> None:
    """Print one result, as JSON or as a line of text."""
    if options.json:
        output.result(document)
    else:
        output.line(text)
