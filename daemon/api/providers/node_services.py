"""Routes for the mesh's records of the container services that run its nodes at hosting providers.

The client, `daemon.providers.nodes`, calls the provider itself and records each step through these routes.
"""

from __future__ import annotations

from typing import Literal

import trio

from consensus.ledger.features.hosted import SetListed, for_hosted
from consensus.ledger.features.services import (
    BeginDelete,
    ForgetService,
    NodeSource,
    RememberSource,
    ServiceChange,
    ServiceRecord,
    for_services,
)
from consensus.ledger.records import MemberStatus
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.base.clock import wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.hosted import NodeService, NodeServices, ServiceLock, ServiceReserved
from daemon.edge.hosted.services import admit_service, reserve_service, service_prefix
from daemon.edge.hosted.variables import decode_members
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from mesh.errors import ConflictError, MissingError, UsageError
from mesh.names import NodeId
from mesh.security.validation import labels_of
from scheduler.providers.catalog import find_provider

LOCK_S = 600.0
"""The longest time that a client holds the lock, and that it waits for the lock."""

TEXT_CHARS_MAX = 512
TEXTS = ("workspace", "owner", "image", "repo", "ref", "region", "plan", "zone")

LIST = schema((), linearizable="boolean")
RESERVE = schema(
    ("provider", "name"),
    provider="string",
    name="string",
    revision="integer",
    labels="string[]",
    sleeps="boolean",
    name_given="boolean",
    source_given="boolean",
    upload="boolean",
    **dict.fromkeys(TEXTS, "string"),
)
ADMIT = schema(("id", "service_id", "url"), id="string", service_id="string", url="string")
REFRESHED = schema(("members",), members="string")

_lock: trio.lowlevel.RunVar[trio.Lock | None] = trio.lowlevel.RunVar("service lock", None)


async def list_services(call: Call) -> NodeServices:
    if call.is_set("linearizable"):
        await call.services.ledger.read_barrier(deadline=change_deadline(call.services))
    return _all(call.services)


async def hold_lock(call: Call) -> Lines[ServiceLock]:
    return Lines(lambda emit: _hold(emit))


async def _hold(emit: Emit[ServiceLock]) -> None:
    """Hold this node's lock until the client disconnects, so that a killed command frees it at once."""
    _lock.set(lock := _lock.get() or trio.Lock())
    if lock.locked():
        await emit({"held": False})
    with trio.move_on_after(LOCK_S) as waiting:
        await lock.acquire()
    if waiting.cancelled_caught:
        raise ConflictError("another command is adding or removing a node", hint="try again", code="service.busy")
    try:
        with trio.move_on_after(LOCK_S):
            await emit({"held": True})
            await trio.sleep_forever()
    finally:
        lock.release()


async def reserve(call: Call) -> ServiceReserved:
    services, body = call.services, await json_of(call, RESERVE)
    services.headroom.check_ledger()
    state, name = services.ledger.state, body["name"]
    texts = {key: _text(key, body.get(key) or "") for key in TEXTS}
    source = NodeSource(texts.pop("image"), texts.pop("repo"), texts.pop("ref"))
    if sum(map(bool, (source.image, source.repo, body.get("upload")))) != 1:
        raise UsageError("a service needs either an image or a repository, or `upload`")
    known = next((each for each in state.services.records.values() if each.name == name), None)
    wanted = ServiceRecord(
        service_name=known.service_name if known else service_prefix(state) + name,
        name=name,
        provider=find_provider(body["provider"], "nodes").name,
        workspace=texts["workspace"],
        owner=texts["owner"],
        node_id=NodeId(""),
        certificate=b"",
        listed=(),
        source=source,
        is_source_given=bool(body.get("source_given")),
        is_name_given=bool(body.get("name_given")),
        region=texts["region"],
        plan=texts["plan"],
        zone=texts["zone"],
        labels=tuple(sorted(labels_of(body.get("labels") or []).items())),
        sleeps=bool(body.get("sleeps")),
        revision=min(max(0, body.get("revision") or 0), 1 << 62),
    )
    me, deadline = services.identity.node_id, change_deadline(services)
    variables = await reserve_service(services.ledger, me, wanted, deadline=deadline)
    return {"service": _document(services, _find(services, wanted.service_name)), "variables": variables}


async def admit(call: Call) -> NodeService:
    services, body = call.services, await json_of(call, ADMIT)
    record = _find(services, call.path("name"))
    if record.node_id != body["id"]:
        what = f"another command changed {record.name} meanwhile"
        raise ConflictError(what, hint="run this command again", code="service.busy")
    service_id = _text("service_id", body["service_id"])
    await admit_service(services.ledger, record, service_id, body["url"], deadline=change_deadline(services))
    return _document(services, _find(services, record.service_name))


async def remember_source(call: Call) -> NodeServices:
    source = _find(call.services, call.path("name")).source
    if not source.image and not source.repo:
        raise UsageError("an uploaded source cannot be the default for other services")
    await _propose(call.services, RememberSource(source))
    return _all(call.services)


async def note_refreshed(call: Call) -> NodeService:
    """Record the list before the container reports it, because a sleeping one may not connect for days."""
    services, body = call.services, await json_of(call, REFRESHED)
    record = _find(services, call.path("name"))
    given = {member.node_id for member in decode_members(body["members"]).members}
    entry = SetListed(record.node_id, tuple(sorted(given & services.ledger.state.members.keys())))
    await services.ledger.propose(for_hosted(entry), deadline=change_deadline(services))
    return _document(services, record)


async def begin_delete(call: Call) -> NodeService:
    record = _find(call.services, call.path("name"))
    await _propose(call.services, BeginDelete(record.service_name))
    return _document(call.services, _find(call.services, record.service_name))


async def forget(call: Call) -> NodeServices:
    record = _find(call.services, call.path("name"))
    if not record.is_deleting:
        hint = f"run `freecloud nodes remove {record.name}`"
        raise ConflictError(f"the service {record.service_name} is not being deleted", hint=hint, code="service.busy")
    await _propose(call.services, ForgetService(record.service_name))
    return _all(call.services)


async def _propose(services: Services, change: ServiceChange) -> None:
    """Propose a change of a record. That the record exists shows that all nodes know this part."""
    await services.ledger.propose(for_services(change), deadline=change_deadline(services))


def _text(field: str, text: str) -> str:
    if len(text) > TEXT_CHARS_MAX or not text.isprintable():
        raise UsageError(f"field {field!r} must be at most {TEXT_CHARS_MAX} printable characters")
    return text


def _find(services: Services, service_name: str) -> ServiceRecord:
    record = services.ledger.state.services.records.get(service_name)
    if record is None:
        raise MissingError(f"the mesh has no record of a service named {service_name[:80]!r}")
    return record


def _all(services: Services) -> NodeServices:
    state = services.ledger.state
    records = sorted(state.services.records.values(), key=lambda record: record.name)
    return {
        "services": [_document(services, record) for record in records],
        "sources": [{"image": each.image, "repo": each.repo, "ref": each.ref} for each in state.services.sources],
        "prefix": service_prefix(state),
        "uploads": True,
    }


def _document(services: Services, record: ServiceRecord) -> NodeService:
    ledger = services.ledger.state
    member, hello = ledger.members.get(record.node_id), services.peers.hello_of(record.node_id)
    state: Literal["creating", "deploying", "connected", "orphaned"] = "orphaned" if record.is_deleting else "creating"
    is_outdated = False
    if member is not None and member.status is MemberStatus.REMOVED:
        state = "orphaned"
    elif member is not None and ledger.mesh is not None:
        state = "connected" if member.seen_alive else "deploying"
        is_outdated = (hello or member).feature_level < ledger.mesh.feature_level
    return {
        "name": record.name,
        "id": record.node_id,
        "state": state,
        "provider": record.provider,
        "workspace": record.workspace,
        "owner": record.owner,
        "service_name": record.service_name,
        "service_id": record.service_id,
        "url": record.url,
        "source": {"image": record.source.image, "repo": record.source.repo, "ref": record.source.ref},
        "source_given": record.is_source_given,
        "name_given": record.is_name_given,
        "region": record.region,
        "plan": record.plan,
        "zone": record.zone,
        "labels": [f"{key}={value}" for key, value in record.labels],
        "sleeps": record.sleeps,
        "outdated": is_outdated,
        "revision": record.revision,
        "age_s": max(0, wall_ms() - record.changed_ms) / 1000,
    }


ONE = "/v1/services/{name}"

OPERATIONS = (
    Operation("GET", "/v1/services", "read", "List the services at providers", list_services, NodeServices, query=LIST),
    Operation(
        "POST", "/v1/services", "admin", "Record a service before creating it", reserve, ServiceReserved, RESERVE
    ),
    Operation(
        "POST",
        "/v1/services/lock",
        "admin",
        "Hold this node's lock on services until the client disconnects",
        hold_lock,
        ServiceLock,
        media_type=LINES,
    ),
    Operation("POST", f"{ONE}/admit", "admin", "Admit the node of a created service", admit, NodeService, ADMIT),
    Operation("POST", f"{ONE}/source", "admin", "Make a service's source the default", remember_source, NodeServices),
    Operation(
        "POST",
        f"{ONE}/refreshed",
        "admin",
        "Record the FREECLOUD_MEMBERS that a service was given",
        note_refreshed,
        NodeService,
        REFRESHED,
    ),
    Operation("POST", f"{ONE}/deleting", "admin", "Record that a service is being deleted", begin_delete, NodeService),
    Operation("DELETE", ONE, "admin", "Drop the record of a deleted service", forget, NodeServices),
)
