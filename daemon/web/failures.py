"""Redacts bucket and object names from the log when a storage request hits a bug. The stack frames are kept."""

from __future__ import annotations

import logging
import traceback
from urllib.parse import unquote

from mesh.http.connection import logger
from mesh.rpc.failures import leaves_of

ABOUT_FILES = (
    "/v1/buckets",
    "/v1/versions",
    "/v1/old-copies",
    "/v1/renames",
    "/v1/uploads",
    "/v1/shared",
    "/v1/shares",
    "/v1/files",
)

NAMES_FILES = "raised on the S3 port"
"""The note on an exception of the S3 port, where every path names a bucket."""


def keep_names_out_of_the_log() -> None:
    """From now on, in this process."""
    logger.addFilter(_strike_names)


def _strike_names(record: logging.LogRecord) -> bool:
    """The path names the bucket and the key, and an exception's text may quote anything."""
    match record.args, record.exc_info:
        case (method, bytes(path)), (_, BaseException() as error, _):
            port = "S3" if NAMES_FILES in getattr(error, "__notes__", ()) else None
            if noun := port or next((each for each in ABOUT_FILES if unquote(path).startswith(each)), None):
                record.args, record.exc_info = (method, noun), None
                record.exc_text = "\n".join(map(_where, leaves_of(error)))
    return True


def _where(error: BaseException) -> str:
    frames = "".join(traceback.format_tb(error.__traceback__))
    return f"Traceback (most recent call last):\n{frames}{type(error).__name__}"
