"""Reads, through the API, the mesh's records of the container services that run its nodes at hosting providers.

It also checks that the current provider login is for the workspace that has the service.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager

from daemon.client import Client, segment
from daemon.documents.hosted import NodeService, NodeServices
from daemon.providers.session import Progress, Session
from mesh.dataclass import dataclass
from mesh.errors import MissingError, RefusedError, UnreachableError
from scheduler.providers.adapter import NodeHost, Service

LOCK_WAIT_S = 630.0
"""A little longer than the daemon lets a client wait for the lock."""


@dataclass(frozen=True, slots=True)
class Owner:
    """The workspace (team or organization) at a hosting provider that owns the containers created with a login."""

    workspace: str
    label: str


def list_services(client: Client, *, linearizable: bool = False) -> NodeServices:
    answer: NodeServices = client.get("/v1/services", **({"linearizable": "true"} if linearizable else {}))
    return answer


def path_of(record: NodeService) -> str:
    return f"/v1/services/{segment(record['service_name'])}"


def reread(client: Client, record: NodeService, *, linearizable: bool = False) -> NodeService | None:
    """Return the current version of a record, or None if it was dropped."""
    services = list_services(client, linearizable=linearizable)["services"]
    return next((each for each in services if each["service_name"] == record["service_name"]), None)


def find_service(client: Client, name: str) -> NodeService | None:
    """Return the record that a node's name or id, or a service's name, stands for. A member's name comes first."""
    services = list_services(client)["services"]
    named = next((each for each in services if name in (each["name"], each["id"], each["service_name"])), None)
    try:
        node = client.get(f"/v1/nodes/{segment(name)}") if services else None
    except MissingError:
        node = None
    if node is None or (named and (node["state"] == "removed" or node["name"] != name)):
        return named
    return next((each for each in services if each["id"] == node["id"]), None)


def service_of(record: NodeService) -> Service:
    """Return a record's service in the form that its adapter takes."""
    return Service(record["service_id"], record["service_name"], record["url"])


def host_of(session: Session) -> NodeHost:
    assert isinstance(session.adapter, NodeHost), f"{session.provider.name} runs no nodes"
    return session.adapter


@contextmanager
def locked(client: Client, progress: Progress) -> Iterator[None]:
    """Keep other commands on this node from creating or deleting services. A lease keeps out other nodes."""
    with closing(client.lines("POST", "/v1/services/lock", timeout=LOCK_WAIT_S)) as states:
        for state in states:
            if state["held"]:
                yield
                return
            progress("waiting for another command that adds or removes a node")
    raise UnreachableError("the daemon closed the connection", hint="run the command again")


def owner_of(session: Session) -> Owner:
    """Ask the provider which account and workspace the session acts in. This also checks the token."""
    account = session.adapter.whoami()
    wanted = session.workspace or next((each.id for each in account.workspaces), "")
    workspace = next((each.name for each in account.workspaces if each.id == wanted), wanted)
    label = ", ".join(filter(None, (account.name, workspace and f"workspace {workspace}")))
    return Owner(wanted or plain(account.name), plain(label))


def check_owner(session: Session, record: NodeService, owner: Owner, action: str) -> None:
    """Raise RefusedError if the session acts in another workspace, where the service only seems not to exist."""
    if owner.workspace == record["workspace"]:
        return
    raise RefusedError(
        f"cannot {action} the service {record['service_name']} at {session.provider.title}",
        why=f"it belongs to {record['owner']}, but this login is for {owner.label}",
        hint=(
            f"log in to that account, or pass --token and --workspace {record['workspace']}; if the service is gone, "
            f"run `freecloud nodes remove {record['name']} --keep-service`"
        ),
        code="service.other-account",
    )


def plain(text: str, chars_max: int = 200) -> str:
    """Return a provider's text as one short printable line."""
    return "".join(char if char.isprintable() else " " for char in text[:chars_max]).rstrip()
