"""The API routes for remotes: external storage buckets that hold extra copies of file chunks.

Their code is imported at the first request. No route takes the storage service's credential: the client tests it, and
stores it in the credential vault before it adds the remote.
"""

from __future__ import annotations

from functools import partial

from daemon.api.operations import Call, LazyHandler, Operation
from daemon.documents.remotes import RemoteRemoved, Remotes, RemoteSettings
from daemon.web.validation import schema

ADD = schema(
    ("name", "kind", "settings", "cap_bytes"),
    name="string",
    kind="string",
    settings="object",
    cap_bytes="integer",
    dry_run="boolean",
)
CAP = schema(("cap_bytes",), cap_bytes="integer")
REMOVE = schema(keep_credential="boolean")


async def list_remotes(call: Call) -> Remotes:
    if not call.services.remotes.is_used():
        return {"remotes": []}
    return {"remotes": await call.services.remotes.manager().describe()}


PATH = "/v1/remotes"

_handler = partial(LazyHandler, "daemon.api.files.remotes_handlers")

OPERATIONS = (
    Operation("GET", PATH, "read", "List remotes", list_remotes, Remotes),
    Operation("POST", PATH, "admin", "Add a remote", _handler("add_remote"), RemoteSettings, ADD, adds=True),
    Operation(
        "PUT", PATH + "/{name}/cap", "admin", "Change a remote's size cap", _handler("set_cap"), RemoteSettings, CAP
    ),
    Operation(
        "DELETE", PATH + "/{name}", "admin", "Remove a remote", _handler("remove_remote"), RemoteRemoved, query=REMOVE
    ),
)
