"""Removes a node and its container at a hosting provider, and updates such containers' lists of trusted nodes."""

from __future__ import annotations

from collections.abc import Mapping

from daemon.client import Client, segment
from daemon.documents.hosted import HostedVariables, NodeDeleted, NodeService
from daemon.edge.hosted import MEMBERS
from daemon.providers.nodes_records import (
    check_owner,
    find_service,
    host_of,
    list_services,
    locked,
    owner_of,
    path_of,
    reread,
    service_of,
)
from daemon.providers.session import Connect, Progress, Session
from mesh.errors import FreecloudError, MissingError, NoQuorumError, UsageError, rebuild
from scheduler.providers.catalog import PROVIDERS


def removal_notices(client: Client, name: str, record: NodeService | None) -> list[str]:
    """Describe what would end with a node, apart from the service in `record`. Nothing changes."""
    if record is not None and record["state"] not in ("deploying", "connected"):
        return []
    try:
        notices: list[str] = client.get(f"/v1/nodes/{segment(record['id'] if record else name)}/removal")["notices"]
    except MissingError:  # the removal reports a wrong name, and the previous release has no preview
        return []
    return [notice for notice in notices if record is None or record["service_name"] not in notice]


def remove_node(
    client: Client,
    connect: Connect,
    name: str,
    *,
    progress: Progress,
    force: str | None = None,
    keep_service: bool = False,
) -> NodeDeleted:
    """Remove any node. Then delete its service if it has one, or refresh the services that list it.

    Args:
        force: The node's id, to remove it even if that loses quorum or data.
        keep_service: Drop the mesh's record of the service without calling the provider.
    """
    record = find_service(client, name)
    if record is None:
        removed = _remove_member(client, name, force)
        refresh_listing(client, connect, removed, progress=progress)
        return removed
    removed = {"name": record["name"], "id": record["id"], "notices": [], "deleted_service": None, "refreshed": []}
    if record["state"] in ("deploying", "connected"):
        notices = _remove_member(client, record["id"], force)["notices"]
        removed["notices"] = [notice for notice in notices if record["service_name"] not in notice]
        progress(f"removed {record['name']} from the mesh")
    title = PROVIDERS[record["provider"]].title
    try:
        was_found = _delete_service(client, None if keep_service else connect, record, progress)
    except FreecloudError as error:
        for notice in removed["notices"]:  # a repeated command would not know them
            progress(notice)
        again = f"freecloud nodes remove {name}"
        hint = (
            f"to finish, run `{again}` again after logging in, or with --token; "
            f"or delete the service yourself and run `{again} --keep-service`"
        )
        raise rebuild(
            error.stable_code,
            error.kind,
            f"{record['name']} is not in the mesh, but its service {record['service_name']} remains at {title}",
            ": ".join(filter(None, (error.what, error.why))),
            error.hint if error.stable_code in ("service.other-account", "service.busy") else hint,
        ) from error
    if keep_service:
        removed["notices"].insert(
            0, f"the service {record['service_name']} was not deleted; if it exists, delete it at {title} yourself"
        )
    elif not was_found and record["service_id"]:
        gone = f"the service {record['service_name']} was not found at {title}"
        removed["notices"].insert(0, f"{gone}; if you moved it to another account, delete it there yourself")
    else:
        removed["deleted_service"] = record["service_name"]
    return removed


def _remove_member(client: Client, name: str, force: str | None) -> NodeDeleted:
    answer = client.delete(f"/v1/nodes/{segment(name)}", force=force)
    notices = answer["notices"]
    return {"name": answer["name"], "id": answer["id"], "notices": notices, "deleted_service": None, "refreshed": []}


def _delete_service(client: Client, connect: Connect | None, record: NodeService, progress: Progress) -> bool:
    """Delete a service and drop its record. Return False if the provider did not have it."""
    session, was_found = connect(record["provider"]) if connect else None, True
    if session:
        _check_reaches(session, record, "delete")
    with locked(client, progress):
        current = reread(client, record, linearizable=True)
        if current is None:
            return True
        if current["state"] in ("deploying", "connected"):  # an add had the lock, and has admitted the node
            _remove_member(client, current["id"], None)
        client.post(f"{path_of(record)}/deleting")
        if session:
            progress(f"deleting the service {record['service_name']} at {session.provider.title}")
            was_found = host_of(session).delete(record["service_name"], current["service_id"])
        client.delete(path_of(record))
    return was_found


def _check_reaches(session: Session, record: NodeService, action: str) -> None:
    """Raise RefusedError unless the session acts in the service's workspace, or in one that it was moved to."""
    owner = owner_of(session)
    if owner.workspace != record["workspace"]:
        found = host_of(session).find(record["service_name"])
        if found is None or found.id != record["service_id"]:
            check_owner(session, record, owner, action)


def refresh_node(
    client: Client, connect: Connect, name: str, *, progress: Progress, more: Mapping[str, str] | None = None
) -> HostedVariables:
    """Set the current FREECLOUD_MEMBERS and any `more` variables on a node's service, which restarts it."""
    record = find_service(client, name)
    if record is None:
        hint = f"run `freecloud nodes refresh {name[:80]}`, which prints the variable for a manually added node"
        raise UsageError(f"{name[:80]!r} is not a node that freecloud created at a provider", hint=hint)
    name = record["name"]
    if record["state"] not in ("deploying", "connected"):
        hint = f"run `freecloud nodes add --provider {record['provider']} --name {name}`, or remove it"
        raise UsageError(f"cannot refresh {name}", why="it is not a member of the mesh", hint=hint)
    session = connect(record["provider"])
    _check_reaches(session, record, "update")
    answer: HostedVariables = client.get(f"/v1/nodes/{segment(record['id'])}/variables")
    variables = {**answer["variables"], **(more or {})}
    progress(f"setting {' and '.join(variables)} of {name} at {session.provider.title}")
    host_of(session).set_env(service_of(record), variables)
    try:
        client.post(f"{path_of(record)}/refreshed", {"members": answer["variables"][MEMBERS]})
    except NoQuorumError:  # the quorum may depend on this very node
        answer["notices"].append(f"`freecloud status` may call the list stale until {name} has restarted and connected")
    return answer


def refresh_listing(client: Client, connect: Connect, removed: NodeDeleted, *, progress: Progress) -> None:
    """Refresh the services that list a removed node, and drop their warnings from `removed`."""
    records = list_services(client)["services"] if removed["notices"] else []
    for record in records:
        advice = f"`freecloud nodes refresh {record['name']}`"
        if not any(advice in notice for notice in removed["notices"]):
            continue
        try:
            refresh_node(client, connect, record["id"], progress=progress)
        except FreecloudError as error:
            progress(f"{record['name']} was not refreshed: {': '.join(filter(None, (error.what, error.why)))}")
        else:
            removed["notices"] = [notice for notice in removed["notices"] if advice not in notice]
            removed["refreshed"].append(record["name"])
