"""Routes that upload an object in parts, and list and abort incomplete uploads, including those of S3 clients."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import ARCHIVE, LazyHandler, Operation
from daemon.documents.uploads import ResumableUpload, UploadAborted, UploadedPart, UploadPage, UploadProgress
from daemon.web.answers import LINES
from daemon.web.validation import schema

PLACE = "/v1/uploads/{bucket}"

LIST = schema((), after="string", limit="integer", stale="boolean")
NAMED = schema(("key", "id"), key="string", id="string")
OPEN = schema(("key", "size_bytes"), key="string", size_bytes="integer", content_type="string")
PART = schema(("key", "id", "part"), key="string", id="string", part="integer")
COMPLETE = schema(("parts_etag",), parts_etag="string")
COMPLETE["properties"]["parts_etag"]["description"] = "MD5 of the parts' MD5s, a hyphen and their number, as in S3"


_handler = partial(LazyHandler, "daemon.api.files.uploads_handlers")

OPERATIONS = (
    Operation(
        "GET",
        PLACE,
        "data",
        "List the incomplete uploads in a bucket",
        _handler("list_uploads"),
        UploadPage,
        query=LIST,
    ),
    Operation(
        "DELETE", PLACE, "data", "Abort an incomplete upload", _handler("abort_upload"), UploadAborted, query=NAMED
    ),
    Operation(
        "POST",
        PLACE,
        "data",
        "Start or continue an upload",
        _handler("open_upload"),
        ResumableUpload,
        OPEN,
        adds_data=True,
    ),
    Operation(
        "PUT", PLACE, "data", "Upload a part", _handler("put_part"), UploadedPart, ARCHIVE, adds_data=True, query=PART
    ),
    Operation(
        "POST",
        f"{PLACE}/complete",
        "data",
        "Join the parts of an upload into an object",
        _handler("complete_upload"),
        UploadProgress,
        COMPLETE,
        media_type=LINES,
        adds=True,
        query=NAMED,
    ),
)
