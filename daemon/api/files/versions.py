"""Routes for object versions and old copies. The object download route serves their content."""

from __future__ import annotations

from functools import partial

from daemon.api.body import json_of
from daemon.api.files.buckets import limit_of
from daemon.api.operations import ARCHIVE, Call, LazyHandler, Operation
from daemon.base.clock import when
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.files import (
    ExportPage,
    ObjectRestored,
    ObjectVersion,
    OldCopiesProgress,
    VersionImported,
    VersionPage,
)
from daemon.web.answers import LINES
from daemon.web.validation import schema
from storage.index.index_entries import StoredObject, Version
from storage.index.index_rules import version_name
from storage.objects.conditions import refuse_conditions

PLACE = "/v1/versions/{bucket}"
BACKUP = "/v1/backup/files/{bucket}"

LIST = schema((), prefix="string", after="string", limit="integer")
LIST_VERSIONS = schema((), prefix="string", after="string", limit="integer", stale="boolean")
RESTORE = schema(("key", "version"), key="string", version="string")
RESTORE_FILES = schema(("path",), path="string", since_s="integer", dry_run="boolean")
PURGE = schema(("path",), path="string", dry_run="boolean")
for _body in (RESTORE_FILES, PURGE):
    _body["properties"]["path"]["description"] = "A key, a folder, or / for the whole bucket"
RESTORE_FILES["properties"]["since_s"]["description"] = "Undo the deletions and replacements of so many past seconds"


async def list_versions(call: Call) -> VersionPage:
    limit = limit_of(call)
    await call.refresh_bucket(call.path("bucket"))
    found, after = call.services.versions.page(
        call.path("bucket"), prefix=call.query("prefix"), after=call.query("after"), limit=limit, with_old_copies=True
    )
    listed = [each for each in found if each.old_copy is None or isinstance(each.record, StoredObject)]
    return {"versions": [_document(each) for each in listed], "after": after}


def _document(version: Version) -> ObjectVersion:
    stored = version.record if isinstance(version.record, StoredObject) else None
    document: ObjectVersion = {
        "key": version.record.key,
        "version": version_name(version.number),
        "is_newest": version.is_newest,
        "size_bytes": None if stored is None else stored.content.size_bytes,
        "etag": None if stored is None else stored.etag,
        "modified_at": when(version.record.modified_ms),
    }
    if copy := version.old_copy:
        document["old_copy"] = {
            "cause": copy.cause.value,
            "ended_at": when(copy.ended_ms),
            "kept_until": when(copy.until_ms),
        }
    return document


async def restore_version(call: Call) -> ObjectRestored:
    refuse_conditions(call.headers, "restoring a version")
    services, wanted = call.services, await json_of(call, RESTORE)
    await services.files.refresh(call.path("bucket"))
    bucket, key, version = call.path("bucket"), wanted["key"], wanted["version"]
    await services.versions.restore(bucket, key, version, deadline=change_deadline(services))
    return {"bucket": bucket, "key": key, "version": version}


_transfer = partial(LazyHandler, "daemon.api.files.version_transfer")
_old_copies = partial(LazyHandler, "daemon.api.files.old_copies")

OPERATIONS = (
    Operation(
        "GET", BACKUP, "admin", "Export object versions for a backup", _transfer("export_page"), ExportPage, query=LIST
    ),
    Operation(
        "POST",
        BACKUP,
        "admin",
        "Import an object version",
        _transfer("import_version"),
        VersionImported,
        ARCHIVE,
        adds_data=True,
    ),
    Operation(
        "GET", PLACE, "data", "List a bucket's versions and old copies", list_versions, VersionPage, query=LIST_VERSIONS
    ),
    Operation(
        "POST",
        PLACE,
        "data",
        "Restore an earlier version of an object",
        restore_version,
        ObjectRestored,
        RESTORE,
        adds=True,
    ),
    Operation(
        "POST",
        "/v1/old-copies/{bucket}/restore",
        "data",
        "Restore a file, a folder or a removed bucket",
        _old_copies("restore"),
        OldCopiesProgress,
        RESTORE_FILES,
        media_type=LINES,
        adds=True,
    ),
    Operation(
        "POST",
        "/v1/old-copies/{bucket}/purge",
        "data",
        "Permanently delete old copies",
        _old_copies("purge"),
        OldCopiesProgress,
        PURGE,
        media_type=LINES,
    ),
)
