"""The handlers of the routes in `daemon.api.apps.registries`."""

from __future__ import annotations

from daemon.api.apps.registries import LOGIN, stored_logins
from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.apps.images.archives import check_size
from daemon.apps.images.messages import CHECK_LOGIN, CheckLogin
from daemon.apps.images.preparing import send_archive
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.steps.images import tool_node
from daemon.documents.registries import RegistryLoggedIn, RegistryLoggedOut, UploadedImages
from daemon.secrets import registry_logins
from mesh.errors import RefusedError, UsageError
from scheduler.images.reference import parse_host

USERNAME_CHARS_MAX, PASSWORD_BYTES_MAX = 256, 16 * 1024
CHECK_S = 60.0


async def log_in(call: Call) -> RegistryLoggedIn:
    host, wanted = _host(call), await json_of(call, LOGIN)
    login = registry_logins.Login(wanted["username"], wanted["password"])
    if not 0 < len(login.username) <= USERNAME_CHARS_MAX or ":" in login.username or not login.username.isprintable():
        raise UsageError("invalid user name", why=f"it has 1 to {USERNAME_CHARS_MAX} characters, and no colon")
    if not 0 < len(login.password.encode()) <= PASSWORD_BYTES_MAX:
        raise UsageError("invalid password", why=f"it has 1 to {PASSWORD_BYTES_MAX} bytes")
    is_asked = wanted.get("check") is not False
    warning = await _check(call, host, login) if is_asked else ""
    await stored_logins(call).put(host, login, deadline=change_deadline(call.services))
    return {"host": host, "checked": is_asked and not warning, "warnings": [warning] if warning else []}


async def log_out(call: Call) -> RegistryLoggedOut:
    host = _host(call)
    await stored_logins(call).remove(host, deadline=change_deadline(call.services))
    return {"host": host}


async def take_archive(call: Call) -> UploadedImages:
    check_size(int(call.request.headers.get("content-length", 0)))
    node = await tool_node(call.services)
    loaded = await send_archive(call.services.peers, node.node_id, node.name, call.request.stream())
    return {
        "images": [
            {"digest": one.digest, "architecture": one.architecture, "size_bytes": one.size_bytes, "tags": [*one.tags]}
            for one in loaded
        ]
    }


async def _check(call: Call, host: str, login: registry_logins.Login) -> str:
    """Ask the registry from the node that would pull. Return a warning if that is not possible."""
    try:
        node = await tool_node(call.services)
    except RefusedError as error:
        return f"the login was not checked, because {error.what}; see `freecloud doctor`"
    request = CheckLogin(host, login.username, login.password)
    return (await call.services.peers.call(node.node_id, CHECK_LOGIN, request, deadline=deadline_in(CHECK_S))).warning


def _host(call: Call) -> str:
    try:
        return parse_host(call.path("host"))
    except ValueError as error:
        raise UsageError("invalid registry", why=str(error), hint="for example, ghcr.io or docker.io") from None
