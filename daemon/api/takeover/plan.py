"""The plan of a takeover: what this node has of each kind of data, and when it was last in sync. It needs no quorum."""

from __future__ import annotations

import hashlib

import trio

from consensus.fsm.parts import StoredPart
from consensus.ledger.features.volume_records import AppVolumes
from consensus.ledger.records import Member
from daemon.api.cluster.takeover import answers
from daemon.api.replacement.copies import AUDIT_S
from daemon.api.replacement.plan import listed
from daemon.api.services import Services
from daemon.api.takeover import stores, volumes
from daemon.api.takeover.apps import find_obstacles
from daemon.api.takeover.files import IncompleteFiles, find_incomplete_files
from daemon.backup.schedule.store import read_record
from daemon.base.clock import when
from daemon.cluster.member_status import live_members
from daemon.documents.recovery import TakeoverData, TakeoverPlan
from mesh.errors import FreecloudError

RESUMED = "resumed"
"""The id of the plan for the rest of an unfinished takeover."""


def plan_id(services: Services) -> str:
    """Return a digest of the ends of this node's Raft logs, which change only if the other node comes back."""
    groups = sorted(services.groups.hosted.items())
    ends = [services.ledger.status().last_index, *(each.group.log.last_entry() for _, each in groups)]
    return hashlib.sha256(repr(ends).encode()).hexdigest()[:16]


def volumes_on(services: Services, lost: Member) -> list[AppVolumes]:
    """List the volumes to take over. A node that has returned during the takeover keeps those that it still has."""
    if answers(services, lost.node_id):
        return []
    return [each for _, each in sorted(services.ledger.state.volumes.apps.items()) if each.node == lost.node_id]


def unfetched(services: Services) -> list[str]:
    """Name the state files that this node was still fetching."""
    fetching = ["the SQL database"] if not services.ledger.state.is_complete else []
    if services.files.indexes.unavailable():
        fetching.append("the object index")
    return fetching


async def make_plan(services: Services, lost: Member, *, is_resumed: bool) -> TakeoverPlan:
    state, id_ = services.ledger.state, RESUMED if is_resumed else plan_id(services)
    assert state.mesh is not None, "the caller has found a member"
    data = [] if is_resumed else [await _state(services), await _files(services)]
    if state.postgres.server is not None and not (is_resumed and state.postgres.server.member_on(lost.node_id) is None):
        from daemon.api.takeover import postgres

        data.append((await postgres.choose(services, state.postgres.server)).describe())
    down, notes = await find_obstacles(services, lost), list[str]()
    for app in stores.apps_shared_with(services, lost):
        if (record := state.volumes.apps[app]).node != lost.node_id:
            data += stores.describe(services, record)
    for whole in volumes_on(services, lost):
        record, choice = whole, await stores.choose(services, whole)
        if choice is not None and choice.member is not None:
            data += stores.describe(services, whole, choice)
            record = stores.plain_part(whole)
        elif choice is not None:
            notes.append(f"the volumes of {record.app} cannot continue from a store, because {choice.text}")
        if not record.volumes:
            continue
        if services.files.indexes.unavailable():
            data += _unchecked_volumes(record)
            continue
        found = await volumes.survey(services, record)
        data += volumes.describe(found, why_not := volumes.obstacle(services, found))
        if why_not and record.app in state.apps:
            down.setdefault(record.app, f"its volumes stay on {lost.name}")
    return {
        "mesh_id": state.mesh.mesh_id,
        "id": id_,
        "node": lost.name,
        "resumed": is_resumed,
        "data": data,
        "unfetched": unfetched(services),
        "warnings": [
            *(f"{app} stays down: {why}" for app, why in down.items()),
            *notes,
            *_backup_warnings(services, lost),
        ],
    }


def _from_files(services: Services, parts: list[StoredPart], synced_ms: int, subject: str) -> tuple[int, str]:
    """Return the time that these state files reach, and a sentence if one of them is still being fetched."""
    fetching = [each for each in parts if each.required_entry is not None]
    if not fetching:
        return synced_ms, ""
    at_ms = services.sync_times.time_of(fetching, synced_ms)
    left = "an older copy" if all(each.applied for each in fetching) else "no copy"
    return at_ms, f"this node was still fetching {subject}, and has {left} of it"


async def _state(services: Services) -> TakeoverData:
    parts = list(services.ledger.state.stored_parts.values())
    at_ms, fetching = _from_files(services, parts, services.sync_times.synced.state_ms, "the SQL database")
    text = fetching or "continue from this node's copy"
    if shards := await services.shards.preview_recovery(live_members(services)):
        at_ms, text = 0, f"{text}; {shards}"
    return {"kind": "state", "name": "", "in_sync_at": when(at_ms) or None, "taken_over": True, "text": text}


async def _files(services: Services) -> TakeoverData:
    parts: list[StoredPart] = [each.part for each in services.groups.hosted.values()]
    at_ms, text = _from_files(services, parts, services.sync_times.synced.index_ms, "the object index")
    if text:
        at_ms = 0  # the chunks cannot be checked without the index
    elif (found := await _check_chunks(services)) is None:
        at_ms, text = 0, f"checking their chunks took over {AUDIT_S:g} s; run `freecloud storage check` afterwards"
    elif found.count:
        at_ms = min(at_ms, found.earliest_ms)
        text = f"these have not arrived completely, and cannot be read: {listed(found.named, found.count)}"
    text = text or "continue from this node's copies"
    return {"kind": "files", "name": "", "in_sync_at": when(at_ms) or None, "taken_over": True, "text": text}


async def _check_chunks(services: Services) -> IncompleteFiles | None:
    with trio.move_on_after(AUDIT_S):
        found = await find_incomplete_files(services)
        if found.count or found.has_system_objects:
            count = await services.replica_audit.audit()  # it fetches chunks from other nodes and from remotes
            if count.rescued or count.returned or count.restored:
                found = await find_incomplete_files(services)
        return found
    return None


def _unchecked_volumes(record: AppVolumes) -> list[TakeoverData]:
    text = "continues from its last complete snapshot, which is not known without the object index"
    return [
        {"kind": "volume", "name": f"{record.app}/{each.name}", "in_sync_at": None, "taken_over": True, "text": text}
        for each in record.volumes
    ]


def _backup_warnings(services: Services, lost: Member) -> list[str]:
    try:
        record = read_record(services)
    except FreecloudError as error:  # which must not prevent the takeover
        return [f"cannot tell whether {lost.name} makes the scheduled backups: {error}"]
    if record is None or record.schedule.node != lost.node_id:
        return []
    return [f"only {lost.name} makes the scheduled backups; run `freecloud backup schedule set` here to change that"]
