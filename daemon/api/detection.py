"""Detection for clients that cannot run it themselves, such as a browser. The node stores nothing."""

from __future__ import annotations

from functools import partial

import trio

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation, schema
from daemon.api.string_maps import strings_of
from daemon.documents.detection import Detection

DETECT = schema(
    ("folder", "files"),
    folder="string",
    files="string[]",
    texts="object",
    name="string",
    process="string",
    database="boolean",
)


async def detect_app(call: Call) -> Detection:
    from daemon.detection.detect import detect  # loaded on first use, to keep an idle node small

    request = await json_of(call, DETECT)
    work = partial(
        detect,
        request["folder"],
        request["files"],
        strings_of(request, "texts"),
        name=request.get("name") or "",
        process=request.get("process") or "",
        database=request.get("database") is not False,
    )
    return await trio.to_thread.run_sync(work)  # parsing large files would stall the event loop


OPERATIONS = (
    Operation("POST", "/v1/apps/detect", "deploy", "Choose a manifest for a project", detect_app, Detection, DETECT),
)
