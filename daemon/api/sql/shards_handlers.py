"""The handlers of the routes in `daemon.api.sql.shards`."""

from __future__ import annotations

from typing import cast

from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.api.sql.shards import FORGET, PIN
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.shards import (
    ExtraCopies,
    ExtraState,
    HolderState,
    Shard,
    ShardHolder,
    ShardPinned,
    Shards,
    ShardsForgotten,
    ShardState,
)
from daemon.sql.shards.cluster import ASK_S
from daemon.sql.shards.operations import ExtraOverview, HolderOverview, ShardOverview, forget, overview, pin
from mesh.errors import UsageError

OID_DIGITS_MAX = 10


async def list_shards(call: Call) -> Shards:
    table = call.query("table", "0")
    if not (table.isascii() and table.isdigit() and len(table) <= OID_DIGITS_MAX):
        raise UsageError(
            "parameter 'table' must be the oid of a table", hint="find it with SELECT 'NAME'::regclass::oid"
        )
    if (found := await overview(call.services.shards, int(table))) is None:
        return {"holders": [], "shards": [], "buffer": None, "warnings": [], "extra_copies": []}
    return {
        "holders": [_holder(holder) for holder in found.holders],
        "shards": [_shard(shard) for shard in sorted(found.shards, key=lambda shard: shard.number)],
        "buffer": {
            "rows": found.buffer_rows,
            "size_bytes": found.buffer_bytes,
            "size_bytes_max": found.buffer_bytes_max,
        },
        "warnings": list(found.warnings),
        "extra_copies": [_extra(extra) for extra in found.extras],
    }


def _extra(extra: ExtraOverview) -> ExtraCopies:
    return {
        "id": extra.id,
        "name": extra.name,
        "state": cast(ExtraState, extra.state),
        "detail": extra.detail,
        "shards": extra.shards,
        "behind": extra.behind,
    }


def _holder(holder: HolderOverview) -> ShardHolder:
    return {
        "id": holder.id,
        "name": holder.name,
        "zone": holder.zone,
        "state": cast(HolderState, holder.state),
        "detail": holder.detail,
        "capacity_bytes": holder.capacity_bytes,
        "shards": holder.shards,
        "incoming": holder.incoming,
        "rows": holder.rows,
        "size_bytes": holder.bytes,
    }


def _shard(shard: ShardOverview) -> Shard:
    return {
        "number": shard.number,
        "name": shard.name,
        "state": cast(ShardState, shard.state),
        "holders": list(shard.holders),
        "incoming": list(shard.incoming),
        "pinned": list(shard.pinned),
        "rows": shard.rows,
        "size_bytes": shard.bytes,
    }


async def pin_shard(call: Call) -> ShardPinned:
    wanted = await json_of(call, PIN)
    names = await pin(
        call.services, call.services.shards, wanted["name"], wanted["holders"], deadline=change_deadline(call.services)
    )
    return {"name": wanted["name"], "pinned": list(names)}


async def forget_shards(call: Call) -> ShardsForgotten:
    wanted = await json_of(call, FORGET)
    if bool(wanted.get("shards")) == bool(wanted.get("lost")):
        raise UsageError("give either a list in `shards`, or `lost: true`")
    deadline = change_deadline(call.services) + ASK_S  # a silent holder is waited for first
    done = await forget(call.services, call.services.shards, wanted.get("shards") or None, deadline=deadline)
    return {"shards": list(done.emptied), "adopted": list(done.adopted)}
