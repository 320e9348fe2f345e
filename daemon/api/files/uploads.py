"""Routes that list and abort the incomplete multipart uploads of S3 clients."""

from __future__ import annotations

from daemon.api.files.buckets import limit_of
from daemon.api.operations import Call, Operation
from daemon.base.clock import when
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.uploads import UploadAborted, UploadPage
from daemon.web.validation import schema

PLACE = "/v1/uploads/{bucket}"

LIST = schema((), after="string", limit="integer")
ABORT = schema(("key", "id"), key="string", id="string")


async def list_uploads(call: Call) -> UploadPage:
    from storage.objects.multipart import EXPIRES_AFTER_MS, Multipart

    files, name, limit = call.services.files, call.path("bucket"), limit_of(call)
    upload_id, _, key = call.query("after").partition("/")
    call.note_age(await files.refresh(name, or_old=True))
    found = Multipart(files).uploads(files.bucket(name), after=(key, upload_id), limit=limit)
    return {
        "uploads": [
            {
                "key": upload.start.key,
                "id": upload.upload_id,
                "parts": upload.parts,
                "size_bytes": upload.size_bytes,
                "started_at": when(upload.created_ms),
                "expires_at": when(upload.created_ms + EXPIRES_AFTER_MS),
            }
            for upload in found
        ],
        "after": f"{found[-1].upload_id}/{found[-1].start.key}" if len(found) == limit else "",
    }


async def abort_upload(call: Call) -> UploadAborted:
    from storage.objects.multipart import Multipart, UploadName

    name = UploadName(call.path("bucket"), call.query("key"), call.query("id"))
    await Multipart(call.services.files).abort(name, deadline=change_deadline(call.services))
    return {"bucket": name.bucket, "key": name.key, "id": name.upload_id}


OPERATIONS = (
    Operation("GET", PLACE, "data", "List the incomplete uploads in a bucket", list_uploads, UploadPage, query=LIST),
    Operation("DELETE", PLACE, "data", "Abort an incomplete upload", abort_upload, UploadAborted, query=ABORT),
)
