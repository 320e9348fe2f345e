"""The routes for buckets, their listings and the status of the file store."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from math import ceil
from typing import Any, Literal

from consensus.layout.table import COPIES, PARTITIONS, Layout
from consensus.proposals.refusal_texts import plain
from daemon.api.body import json_of
from daemon.api.cluster.groups import group_states
from daemon.api.files import objects
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.base.clock import when
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.system_objects import SYSTEM_BUCKETS, set_min_copies
from daemon.documents.files import (
    BucketChanged,
    Buckets,
    FilesStatus,
    HolderState,
    ObjectPage,
    OldCopies,
    PartTimeCopies,
    Rekeying,
)
from daemon.documents.files import Expiry as ExpiryDocument
from daemon.files.part_time import file_lag
from daemon.files.room import one_copy_buckets, room_view
from daemon.web.validation import check, schema
from mesh.errors import MissingError, UsageError
from mesh.levels import GATE
from mesh.names import NodeId
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import ChangeBucket, Expiry, Versioning
from storage.index.index_expiry import expiry_problem, with_rule
from storage.index.index_rules import is_system_bucket
from storage.index.index_tables import KEYS_MAX
from storage.index.indexes import slot_of
from storage.objects.conditions import (
    refuse_conditions,
)
from storage.objects.redact import short_id
from storage.replication.chunk_calls import NodeBacklog
from storage.replication.placement import part_time_in
from storage.replication.room import CopyKind

BUCKET = "/v1/buckets/{bucket}"

LIST = schema(
    (), prefix="string", delimiter="string", after="string", limit="integer", metadata="boolean", stale="boolean"
)

NAMED = schema((), name="string")
REMOVE = schema((), old_versions="boolean")
MAKE = schema((), quota_bytes="integer")
SETTINGS = schema(
    (),
    quota_bytes="integer",
    versioning="string",
    expiry="object[]",
    expiry_rule="object",
    min_copies="integer",
    keeps_old_copies="boolean",
)
EXPIRY = schema((), prefix="string", after_s="integer", old_after_s="integer", old_kept="integer", paused="boolean")
SETTINGS["properties"]["expiry"]["items"] = EXPIRY
SETTINGS["properties"]["expiry_rule"] |= EXPIRY
REKEY = schema((), bucket="string")

ROOM_FOR: dict[CopyKind | None, Literal["all", "second", "required", "none"]] = {
    None: "all",
    CopyKind.THIRD: "second",
    CopyKind.SECOND: "required",
    CopyKind.REQUIRED: "none",
}
"""By the most important kind of copy that a node refuses."""


async def _refresh(call: Call, name: str | None) -> list[int]:
    """This bucket, or all; returns the groups whose copies here stay old."""
    files = call.services.files
    if name:
        age_s = await files.refresh(name, allow_stale=True)
        ages = {slot_of(name): age_s} if age_s else {}
    else:
        ages = await files.indexes.refresh_all()
    call.note_age(max(ages.values(), default=0.0))
    return sorted(ages)


async def list_buckets(call: Call) -> Buckets:
    """All, or the one that is named, if there is one: no other group is woken or waited for then."""
    files, name = call.services.files, call.query("name")
    stale = await _refresh(call, name)
    listed = _named(call.services, name) if name else files.indexes.available_buckets(or_removed=True)
    found = [bucket for bucket in listed if not is_system_bucket(bucket.name) and not bucket.removed_ms]
    return {
        "buckets": [
            {
                "name": bucket.name,
                "id": short_id(bucket.bucket_id),
                "created_at": when(bucket.created_ms),
                "group": slot_of(bucket.name),
                "objects": bucket.objects,
                "old_versions": bucket.old_versions,
                "versioning": bucket.settings.versioning.value,
                "expiry": [_expiry_document(each) for each in bucket.settings.expiry],
                "size_bytes": bucket.size_bytes,
                "incomplete_uploads": uploads,
                "incomplete_upload_bytes": upload_bytes,
                "quota_bytes": bucket.quota_bytes or None,
                "min_copies": bucket.min_copies,
                "public": call.services.cdn.access(bucket.bucket_id)[0],
                "website": call.services.cdn.access(bucket.bucket_id)[1],
                "old_copies": _old_copies_document(bucket),
            }
            for bucket, (uploads, upload_bytes) in zip(found, map(files.incomplete_uploads, found), strict=True)
        ],
        "removed": [
            {"name": bucket.name, "removed_at": when(bucket.removed_ms), "old_copies": _old_copies_document(bucket)}
            for bucket in listed
            if bucket.removed_ms and bucket.old_copies.count
        ],
        "stale_groups": stale,
        "unavailable_groups": [] if name else files.indexes.unavailable(),
    }


def _named(services: Services, name: str) -> list[BucketFacts]:
    with suppress(MissingError), services.files.index(name) as index:
        if (bucket := index.bucket(name, or_removed=True)) is not None:
            return [bucket]
    return []


def _old_copies_document(bucket: BucketFacts) -> OldCopies:
    kept = bucket.old_copies
    return {
        "enabled": kept.is_on,
        "count": kept.count,
        "size_bytes": kept.size_bytes,
        "dropped_early_at": when(kept.dropped_early_ms) if kept.dropped_early_ms else None,
    }


async def make_bucket(call: Call) -> BucketChanged:
    name, quota = call.path("bucket"), call.query("quota_bytes", "0")
    if not (quota.isascii() and quota.isdigit() and len(quota) < 17):
        raise UsageError(f"quota_bytes must be a whole number of bytes, not {quota!r}")
    if (headers := call.headers).get("content-length", "0") != "0" or "transfer-encoding" in headers:
        raise UsageError(
            "a request to create a bucket cannot have a body",
            hint="to upload an object, add /KEY after the bucket name",
        )
    await call.services.files.make_bucket(name, int(quota), deadline=change_deadline(call.services))
    return {"name": name}


async def change_bucket(call: Call) -> BucketChanged:
    """Change the named settings together. `expiry` replaces all rules, and `expiry_rule` that of one prefix."""
    refuse_conditions(call.headers, "changing a bucket")
    name, services, wanted = call.path("bucket"), call.services, await json_of(call, SETTINGS)
    versioning, expiry, rule = wanted.get("versioning"), wanted.get("expiry"), wanted.get("expiry_rule")
    if versioning not in (None, "on", "off"):
        raise UsageError(f"versioning must be on or off, not {versioning!r}")
    change = ChangeBucket(
        name,
        wanted.get("quota_bytes"),
        None if versioning is None else Versioning(versioning),
        None if expiry is None else tuple(map(_expiry_of, expiry)),
        None if rule is None else _expiry_of(rule),
        wanted.get("min_copies"),
        wanted.get("keeps_old_copies"),
    )
    if change.min_copies not in (None, 1, 2):
        raise UsageError(f"min_copies must be 1 or 2, not {change.min_copies}")
    if change == ChangeBucket(name):
        raise UsageError("no bucket setting was given", why=f"valid fields: {', '.join(SETTINGS['properties'])}")
    if why := expiry_problem(with_rule(change.expiry or (), change.expiry_rule)):
        raise UsageError("invalid expiry rule", why=plain(why))
    if name in SYSTEM_BUCKETS and change.min_copies and change == ChangeBucket(name, min_copies=change.min_copies):
        call.principal.require("admin")
        await set_min_copies(services.files, name, change.min_copies, deadline=change_deadline(services))
        return {"name": name}
    if not GATE.allows(31) and change.min_copies is None and change.keeps_old_copies is None:
        await _change_one_by_one(services, change)
        return {"name": name}
    await services.files.change(name, change, change_deadline(services))
    if expiry is not None or rule is not None:
        services.expirer.request_scan()
    return {"name": name}


async def _change_one_by_one(services: Services, change: ChangeBucket) -> None:
    """Use the entries of level 30, during an upgrade from it."""
    name = change.name
    if change.quota_bytes is not None:
        await services.files.set_quota(name, change.quota_bytes, deadline=change_deadline(services))
    if change.versioning is not None:
        is_on = change.versioning is Versioning.ON
        await services.versions.set_versioning(name, on=is_on, deadline=change_deadline(services))
    if change.expiry is not None or change.expiry_rule is not None:
        await services.files.refresh(name)
        rules = services.files.bucket(name).settings.expiry if change.expiry is None else change.expiry
        await services.expirer.set(name, with_rule(rules, change.expiry_rule), deadline=change_deadline(services))


def _expiry_of(told: dict[str, Any]) -> Expiry:
    check(told, EXPIRY)
    ages = told.get("after_s"), told.get("old_after_s")
    return Expiry(told.get("prefix") or "", *ages, told.get("old_kept") or 0, is_paused=bool(told.get("paused")))


def _expiry_document(rule: Expiry) -> ExpiryDocument:
    document: ExpiryDocument = {
        "prefix": rule.prefix,
        "after_s": rule.after_s,
        "old_after_s": rule.old_after_s,
        "old_kept": rule.old_kept,
    }
    if rule.is_paused:
        document["paused"] = True
    return document


async def remove_bucket(call: Call) -> BucketChanged:
    name = call.path("bucket")
    refuse_conditions(call.headers, "removing a bucket")
    await call.services.files.refresh(name)
    if call.is_set("old_versions"):
        from storage.objects.old_copies import OldCopyRemoval

        await OldCopyRemoval(call.services.files, call.services.files.bucket(name)).delete_old_versions()
    await call.services.files.remove_bucket(name, deadline=change_deadline(call.services))
    return {"name": name}


def limit_of(call: Call) -> int:
    """How much one page may tell."""
    limit = call.query("limit", str(KEYS_MAX))
    if not (limit.isascii() and limit.isdigit() and 1 <= int(limit[:9]) <= KEYS_MAX):
        raise UsageError(f"limit must be a number from 1 to {KEYS_MAX}, not {limit!r}")
    return int(limit)


async def list_objects(call: Call) -> ObjectPage:
    limit, files = limit_of(call), call.services.files
    await call.refresh_bucket(call.path("bucket"))
    page = files.page(
        call.path("bucket"),
        prefix=call.query("prefix"),
        delimiter=call.query("delimiter"),
        after=call.query("after"),
        limit=limit,
    )
    describe = objects.with_metadata if call.is_set("metadata") else objects.document
    found = [describe(each) for each in page.objects]
    return {"objects": found, "prefixes": list(page.prefixes), "after": page.after}


async def rekey(call: Call) -> Rekeying:
    """Of the bucket that is named, or of all."""
    name = (await json_of(call, REKEY)).get("bucket")
    files, work = call.services.files, call.services.rekey
    await _refresh(call, name)
    found = [files.bucket(name)] if name else files.indexes.available_buckets()
    old = [bucket for bucket in found if work.count_outdated([bucket])]
    unavailable = [] if name else files.indexes.unavailable()
    await work.request(old)
    names = [bucket.name for bucket in old if not is_system_bucket(bucket.name)]
    return {"buckets": names, "objects": work.count_outdated(old), "unavailable_groups": unavailable}


async def files_status(call: Call) -> FilesStatus:
    services = call.services
    here, table = services.chunks.statistics(), services.ledger.state.layout.table
    buckets, unavailable = services.files.indexes.available_buckets(), services.files.indexes.unavailable()
    partition_bytes = sum(bucket.size_bytes for bucket in buckets) / PARTITIONS
    part_time = part_time_in(services.ledger.state)
    debts = await services.repair_backlog.of(
        [] if table is None else [each for each in table.nodes if each not in part_time]
    )
    holders = [] if table is None else _holders(table, services, partition_bytes, debts)
    left_s = [each.left_s for each in debts.values() if each.left_s is not None]
    is_known = len(left_s) == len(debts) and all(holder["answers"] for holder in holders)
    return {
        "copies": COPIES,
        "holders": holders,
        "part_time": sorted((_extra_copies(services, each) for each in part_time), key=lambda each: each["node"]),
        "groups": group_states(services),
        "moving": 0 if table is None else len(table.moving()),
        "pieces_here": here.chunks,
        "chunks_here": here.chunks,
        "bytes_here": here.stored_bytes,
        "pending_bytes": await services.reclaim.pending_bytes(),
        "is_short_of_space": services.reclaim.is_short(),
        "missing": sum(holder["missing"] for holder in holders),
        "one_copy": sum(each.one_copy for each in debts.values()),
        "two_copies": sum(each.two_copies for each in debts.values()),
        "one_copy_buckets": one_copy_buckets(services.files),
        "lost": services.replica_audit.lost,
        "done_in_s": ceil(max(left_s, default=0.0)) if is_known else None,
        "on_guests": services.untrusted_copies.held,
        "on_untrusted_nodes": services.untrusted_copies.held,
        "damaged": here.damaged,
        "under_old_keys": services.rekey.count_outdated(buckets),
        "unavailable_groups": unavailable,
    }


def _extra_copies(services: Services, node_id: NodeId) -> PartTimeCopies:
    lag = file_lag(services, node_id)
    return {
        "node": services.ledger.state.members[node_id].name,
        "missing_chunks": lag.missing_chunks,
        "is_full": lag.is_full,
        "synced_at": when(lag.synced_ms) if lag.synced_ms else None,
    }


def _holders(
    table: Layout, services: Services, partition_bytes: float, debts: Mapping[NodeId, NodeBacklog]
) -> list[HolderState]:
    state, refused = services.ledger.state, room_view(services).refused
    owed = [debt for each in debts.values() for debt in each.missing]
    held = Counter(node for place in table.places for node in place.holders)
    found: list[HolderState] = []
    for index, node_id in enumerate(table.nodes):
        awaited = len(state.layout.awaited(node_id))
        if held[index] or awaited or node_id in refused:
            member = state.members[node_id]
            found.append(
                {
                    "node": member.name,
                    "zone": member.zone,
                    "partitions": held[index],
                    "awaited": awaited,
                    "awaited_bytes": round(awaited * partition_bytes),
                    "missing": sum(debt.copies for debt in owed if debt.node_id == node_id),
                    "room_for": ROOM_FOR[refused.get(node_id)],
                    "only_copies": debts[node_id].one_copy if node_id in debts else 0,
                    "answers": node_id in debts or member.is_part_time,
                }
            )
    return sorted(found, key=lambda holder: holder["node"])


OPERATIONS = (
    Operation("GET", "/v1/files", "read", "Show storage status", files_status, FilesStatus),
    Operation(
        "POST",
        "/v1/files/rekey",
        "data",
        "Re-encrypt objects that use old keys",
        rekey,
        Rekeying,
        REKEY,
        adds_data=True,
    ),
    Operation("GET", "/v1/buckets", "data", "List buckets", list_buckets, Buckets, query=NAMED),
    Operation("PUT", BUCKET, "data", "Create a bucket", make_bucket, BucketChanged, adds=True, query=MAKE),
    Operation(
        "PATCH",
        BUCKET,
        "data",
        "Change a bucket's settings",
        change_bucket,
        BucketChanged,
        SETTINGS,
    ),
    Operation("DELETE", BUCKET, "data", "Remove an empty bucket", remove_bucket, BucketChanged, query=REMOVE),
    Operation("GET", BUCKET, "data", "List the objects in a bucket", list_objects, ObjectPage, query=LIST),
    *objects.OPERATIONS,
)
