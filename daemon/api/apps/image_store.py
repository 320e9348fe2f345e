"""The API routes of the mesh's image store. The code behind them is imported at the first request."""

from __future__ import annotations

from functools import partial
from typing import Any

from daemon.api.operations import ARCHIVE, LazyHandler, Operation
from daemon.documents.image_store import ImageBlob, ImagesPruned, StoredImages
from daemon.web.answers import CONTENT
from daemon.web.validation import schema

BLOB = "/v1/backup/blobs/{digest}"

_handler = partial(LazyHandler, "daemon.api.apps.image_store_handlers")


OPERATIONS: tuple[Operation[Any], ...] = (
    Operation("GET", "/v1/images", "read", "List the stored images", _handler("list_images"), StoredImages),
    Operation("POST", "/v1/images/prune", "admin", "Delete the unused images", _handler("prune_images"), ImagesPruned),
    Operation(
        "GET",
        BLOB,
        "admin",
        "Download a blob of an image over the local socket",
        _handler("read_blob"),
        ImageBlob,
        media_type=CONTENT,
    ),
    Operation(
        "PUT",
        BLOB,
        "admin",
        "Restore a blob of an image over the local socket",
        _handler("restore_blob"),
        ImageBlob,
        ARCHIVE,
        adds_data=True,
        query=schema((), size_bytes="integer", manifest="boolean"),
    ),
)
