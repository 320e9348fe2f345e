"""Adding a node at a provider.

1. The mesh records the service's name and a new public key.
2. The provider creates the service with the private key, or updates it if an earlier attempt created it.
3. The mesh admits the key at the service's URL.
4. The node connects.

A repeated command starts at step 1 if step 3 did not happen or the deployment failed, and otherwise only waits.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict, replace

from daemon.client import Client
from daemon.documents.hosted import NodeAdded, NodeService, ServiceReserved
from daemon.edge.hosted import IDENTITY, MEMBERS
from daemon.providers.build_context import pack_context
from daemon.providers.nodes_deploy import CONNECT_S, await_node
from daemon.providers.nodes_records import (
    Owner,
    check_owner,
    host_of,
    list_services,
    locked,
    owner_of,
    path_of,
    service_of,
)
from daemon.providers.nodes_request import NodeRequest, changed_flags, checked, completed, earlier_add, free_name
from daemon.providers.session import Progress, Session
from daemon.providers.source import Source
from mesh.errors import ConflictError, FreecloudError, MissingError, RefusedError, UsageError, rebuild
from scheduler.providers.adapter import ServiceSpec
from scheduler.providers.catalog import PROVIDERS

WAIT_S = 1800.0

REJECTIONS = (
    "usage",
    *(f"provider.{cause}" for cause in ("invalid", "payment", "forbidden", "not-found", "capacity")),
)
"""Codes with which a provider turns a service down, so that trying the same again would not help."""


def add_node(
    client: Client,
    session: Session,
    request: NodeRequest,
    *,
    progress: Progress,
    accept_cost: Callable[[str], bool],
    wait_s: float = WAIT_S,
) -> NodeAdded:
    """Create a node's service, or finish creating it, and wait until the node is in the mesh.

    Args:
        accept_cost: Gets a sentence on what the service may cost, before anything is changed.
        wait_s: The longest wait for the node. With 0, return once the provider has accepted the service.
    """
    request = checked(request)
    if existing := existing_node(client, request):
        return existing
    owner, accepted = owner_of(session), ""
    while True:
        with locked(client, progress):
            record, wanted, spec = _plan(client, session, request, owner)
            if record and spec is None:
                progress(f"{record['name']} was created before, as {record['service_name']}")
                break
            assert spec is not None
            if wanted.source == Source():
                spec = replace(spec, context=pack_context())
            if (cost := host_of(session).check(spec)) in ("", accepted):
                settings = _settings(session, request, wanted, record, is_free=not cost)
                settings |= {"workspace": owner.workspace, "owner": owner.label}
                record = _create(client, session, spec, settings, progress)
                break
        if not accept_cost(accepted := cost):  # without the lock, because the answer may take any time
            raise RefusedError(f"{wanted.name} was not added", why="its cost was not accepted", code="service.cost")
    if wait_s:
        record = await_node(client, session, record, progress, wait_s)
    return _added(client, record, existed=False)


def existing_node(client: Client, request: NodeRequest) -> NodeAdded | None:
    """Check a request against the mesh, without a login. Return its node if that has joined the mesh already."""
    request, known, members = checked(request), list_services(client, linearizable=True), _member_names(client)
    record = earlier_add(request, known)
    if record is None or record["state"] != "connected":
        completed(request, known, members)
        return None
    if flags := changed_flags(request, record):
        raise ConflictError(
            f"{record['name']} already exists at {record['url']}",
            why=f"it was added with another {' and '.join(flags)}",
            hint=f"to add another node, pass --name {free_name(request.provider, known, members)}; "
            f"to replace this one, first run `freecloud nodes remove {record['name']}`",
            code="hosted.exists",
        )
    return _added(client, record, existed=True)


def next_name(client: Client, provider: str) -> str:
    """Return a free name for another node at a provider."""
    return free_name(provider, list_services(client, linearizable=True), _member_names(client))


def _member_names(client: Client) -> set[str]:
    return {node["name"] for node in client.get("/v1/nodes")["nodes"]}


def _plan(
    client: Client, session: Session, request: NodeRequest, owner: Owner
) -> tuple[NodeService | None, NodeRequest, ServiceSpec | None]:
    """Return the earlier record, the complete request, and the service to create unless waiting is enough."""
    known = list_services(client, linearizable=True)
    record, wanted = earlier_add(request, known), completed(request, known, _member_names(client))
    name = record["service_name"] if record else known["prefix"] + wanted.name
    variables = dict.fromkeys((IDENTITY, MEMBERS), "")
    spec = ServiceSpec(name, variables, wanted.image, wanted.repo, wanted.ref, wanted.region, wanted.plan)
    if record is None:
        if host_of(session).find(name):  # left by `nodes remove --keep-service`; a failed add would delete it
            what = f"a service named {name} already exists at {session.provider.title}"
            hint = "choose another --name, or delete that service"
            raise ConflictError(what, why="this mesh does not manage it", hint=hint, code="hosted.exists")
        return None, wanted, spec
    check_owner(session, record, owner, "finish")
    spec = replace(spec, service_id=record["service_id"])
    if record["state"] == "connected":
        return record, wanted, None
    flags = changed_flags(request, record)
    if "--region" in flags and host_of(session).find(name):
        hint = f"omit --region, or first run `freecloud nodes remove {record['name']}`"
        raise UsageError(f"cannot move the service {name} to another region", hint=hint)
    is_under_way = record["state"] == "deploying" and not flags and _is_under_way(session, record)
    return record, wanted, None if is_under_way else spec


def _is_under_way(session: Session, record: NodeService) -> bool:
    """Check whether the service's deployment may still bring the node into the mesh."""
    try:
        state = host_of(session).deployment(service_of(record)).state
    except MissingError:
        return False
    return state in ("queued", "building", "starting") or (state == "live" and record["age_s"] < CONNECT_S)


def _settings(
    session: Session, request: NodeRequest, wanted: NodeRequest, record: NodeService | None, *, is_free: bool
) -> dict[str, object]:
    return asdict(wanted) | {
        "revision": record["revision"] if record else 0,
        "name_given": record["name_given"] if record else bool(request.name),
        "source_given": request.source != Source() or bool(record and record["source_given"]),
        "sleeps": session.provider.sleeps and (is_free or wanted.plan in ("", "free")),
        "upload": wanted.source == Source(),
    }


def _create(
    client: Client, session: Session, spec: ServiceSpec, settings: dict[str, object], progress: Progress
) -> NodeService:
    host = host_of(session)
    reserved: ServiceReserved = client.post("/v1/services", settings)
    record, source = reserved["service"], Source(spec.image, spec.repo, spec.ref)
    action = "deploying the service {} again" if settings["revision"] else "creating the service {}"
    progress(f"{action.format(spec.name)} at {session.provider.title} ({record['owner']}) from {source}")
    try:
        service = host.create(replace(spec, variables=reserved["variables"]))
    except FreecloudError as error:
        if error.stable_code in REJECTIONS and not settings["revision"] and _withdraw(client, session, record):
            raise
        unfinished = f"to finish, run the command again; to give up, run `freecloud nodes remove {record['name']}`"
        is_repeated = error.hint.startswith(("try again", "run the command again"))
        hint = "; ".join(filter(None, ("" if is_repeated else error.hint, unfinished)))
        wait = f" ({error.hint})" if error.hint.startswith("try again in") else ""
        raise rebuild(error.stable_code, error.kind, error.what, error.why + wait, hint) from error
    try:
        body = {"id": record["id"], "service_id": service.id, "url": service.url}
        admitted: NodeService = client.post(f"{path_of(record)}/admit", body)
    except MissingError:  # this command outlasted its lock, and another one removed the node
        host.delete(spec.name)
        raise
    return admitted


def _withdraw(client: Client, session: Session, record: NodeService) -> bool:
    """Undo a first attempt that the provider turned down. Return False if the record has to stay."""
    try:
        client.post(f"{path_of(record)}/deleting")
        host_of(session).delete(record["service_name"])
        client.delete(path_of(record))
    except FreecloudError:  # the caller reports the provider's refusal, and that the add is unfinished
        return False
    return True


def _added(client: Client, record: NodeService, *, existed: bool) -> NodeAdded:
    source, name, notices = record["source"], record["name"], []
    if record["outdated"]:
        newer = "with a newer --image or --ref" if any(source.values()) else "again from an upgraded copy of freecloud"
        notices.append(
            f"{name} runs an older version of freecloud than the mesh, from {Source(**source)}, and lacks its newer "
            f"features; to upgrade it, run `freecloud nodes remove {name}` and add it {newer}"
        )
    elif record["source_given"] and _should_remember(client, record, existed=existed):
        client.post(f"{path_of(record)}/source")
    if record["url"].startswith("http://"):
        notices.append(f"{PROVIDERS[record['provider']].title} does not encrypt requests to {record['url']}")
    return {**record, "existed": existed, "notices": notices}


def _should_remember(client: Client, record: NodeService, *, existed: bool) -> bool:
    """Check whether a chosen source is news. Asking about an existing node does not replace a later choice."""
    sources = list_services(client)["sources"]
    return not sources if existed else sources[:1] != [record["source"]]
