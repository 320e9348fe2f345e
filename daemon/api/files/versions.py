"""Routes that list, restore, export and import object versions. The object download route serves their content."""

from __future__ import annotations

from functools import partial

from daemon.api.body import json_of
from daemon.api.files.buckets import limit_of
from daemon.api.operations import ARCHIVE, Call, LazyHandler, Operation
from daemon.base.clock import when
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.files import ExportPage, ObjectRestored, ObjectVersion, VersionImported, VersionPage
from daemon.web.validation import schema
from storage.index.index_entries import StoredObject, Version
from storage.index.index_rules import version_name
from storage.objects.conditions import refuse_conditions

PLACE = "/v1/versions/{bucket}"
BACKUP = "/v1/backup/files/{bucket}"

LIST = schema((), prefix="string", after="string", limit="integer")
LIST_VERSIONS = schema((), prefix="string", after="string", limit="integer", stale="boolean")
RESTORE = schema(("key", "version"), key="string", version="string")


async def list_versions(call: Call) -> VersionPage:
    limit = limit_of(call)
    await call.refresh_bucket(call.path("bucket"))
    found, after = call.services.versions.page(
        call.path("bucket"), prefix=call.query("prefix"), after=call.query("after"), limit=limit
    )
    return {"versions": [_document(each) for each in found], "after": after}


def _document(version: Version) -> ObjectVersion:
    stored = version.record if isinstance(version.record, StoredObject) else None
    return {
        "key": version.record.key,
        "version": version_name(version.number),
        "is_newest": version.is_newest,
        "size_bytes": None if stored is None else stored.content.size_bytes,
        "etag": None if stored is None else stored.etag,
        "modified_at": when(version.record.modified_ms),
    }


async def restore_version(call: Call) -> ObjectRestored:
    refuse_conditions(call.headers, "restoring a version")
    services, wanted = call.services, await json_of(call, RESTORE)
    await services.files.refresh(call.path("bucket"))
    bucket, key, version = call.path("bucket"), wanted["key"], wanted["version"]
    await services.versions.restore(bucket, key, version, deadline=change_deadline(services))
    return {"bucket": bucket, "key": key, "version": version}


_transfer = partial(LazyHandler, "daemon.api.files.version_transfer")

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
        "GET", PLACE, "data", "List the object versions in a bucket", list_versions, VersionPage, query=LIST_VERSIONS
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
)
