"""Runs one hosting-provider task, such as adding a node, in the daemon's child process, and describes its result."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

from daemon.client import Client
from daemon.documents.provider_tasks import TaskRequest, TaskResult
from daemon.providers.login import check_login, open_session
from daemon.providers.login_end import log_out
from daemon.providers.nodes import BuildFailed, NodeRequest, add_node, refresh_node, remove_node
from daemon.providers.rotation import rotate
from daemon.providers.session import Progress
from daemon.providers.sites import remove_site
from daemon.providers.vault import Vault
from mesh.errors import FreecloudError, RefusedError
from scheduler.providers.catalog import PROVIDERS

NOTICES_MAX, NOTICE_CHARS_MAX = 20, 1000


def perform(client: Client, vault: Vault, request: TaskRequest, progress: Progress) -> dict[str, Any]:
    """Run a task, and return the child's last message."""
    provider, name, connect = request.get("provider", ""), request.get("name", ""), partial(open_session, vault)
    title = PROVIDERS[provider].title if provider else ""
    match request["action"]:
        case "add-node":
            return _add_node(client, vault, request, progress)
        case "remove-node":
            removed = remove_node(client, connect, name, progress=progress)
            service = " and deleted its service" if removed["deleted_service"] else ""
            return _result(f"removed {removed['name']}{service}", removed["name"], removed["notices"])
        case "refresh-node":
            node = refresh_node(client, connect, name, progress=progress)
            return _result(f"updated the member list of {node['name']}", node["name"], node["notices"], node["url"])
        case "check-login":
            login = check_login(vault, provider)
            workspace = f", in {login.workspace_name}" if login.workspace_name else ""
            return _result(f"logged in to {title} as {login.account}{workspace}", login.account)
        case "rotate":
            done = rotate(vault, provider, progress=progress)
            return _result(f"{done['outcome']} the {title} credential", "", done["notices"])
        case "logout":
            return _result(f"logged out of {title}", "", log_out(client, vault, provider)["warnings"])
        case "allow":
            vault.allow(provider)
            return _result(f"this node is a keeper of the {title} credential", "")
        case "remove-site":
            site = remove_site(client, connect, name, provider, progress=progress)
            return _result(f"removed the site of {site['name']} at {PROVIDERS[site['provider']].title}", site["name"])


def _add_node(client: Client, vault: Vault, request: TaskRequest, progress: Progress) -> dict[str, Any]:
    settings: dict[str, Any] = {
        key: one for key, one in request.items() if key not in ("action", "keeper", "accept_cost")
    }
    provider, asked = request["provider"], []

    def accept_cost(sentence: str) -> bool:
        asked.append(sentence)
        return sentence == request.get("accept_cost")

    try:
        session, wanted = open_session(vault, provider), NodeRequest(**settings)
        added = add_node(client, session, wanted, progress=progress, accept_cost=accept_cost)
    except BuildFailed as error:
        for line in error.log:
            progress(line)
        raise
    except RefusedError as error:
        if error.stable_code != "service.cost":
            raise
        return {"question": asked[-1]}
    name, notices = added["name"], list(added["notices"])
    if request.get("keeper"):
        try:
            vault.allow(provider)
        except FreecloudError as error:  # the node was added all the same
            notices.append(f"this node did not become a keeper: {error}")
    summary = f"{name} is already in the mesh" if added["existed"] else f"added {name}"
    return _result(summary, name, notices, added["url"], sleeps=added["sleeps"])


def _result(
    summary: str, name: str, notices: Iterable[str] = (), url: str = "", sleeps: bool = False
) -> dict[str, Any]:
    shown = [notice[:NOTICE_CHARS_MAX] for notice in notices][:NOTICES_MAX]
    result: TaskResult = {"summary": summary, "name": name, "url": url, "sleeps": sleeps, "notices": shown}
    return {"result": result}
