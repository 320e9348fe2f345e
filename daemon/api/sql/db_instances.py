"""`/v1/db/instances`: attach, list and detach external PostgreSQL servers. Its handlers are loaded on first use."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.db_instances import DbInstances, DirectAccess, InstanceAttached, InstanceDetached
from daemon.web.validation import schema

ATTACH = schema(
    ("name", "url", "role"),
    name="string",
    url="string",
    role="string",
    size_bytes="integer",
    ca="string",
    replace="boolean",
    allow_direct="boolean",
)
ALLOW = schema(("allow_direct",), allow_direct="boolean")
PATH = "/v1/db/instances"

_handler = partial(LazyHandler, "daemon.api.sql.db_instances_handlers")

OPERATIONS = (
    Operation("GET", PATH, "admin", "List attached PostgreSQL servers", _handler("list_instances"), DbInstances),
    Operation(
        "POST",
        PATH,
        "admin",
        "Attach a PostgreSQL server as a database or as a holder of shards; `ca` is the PEM text of sslrootcert",
        _handler("attach_instance"),
        InstanceAttached,
        ATTACH,
        adds=True,
    ),
    Operation(
        "PUT",
        PATH + "/{name}/direct",
        "admin",
        "Allow or withdraw giving an attached database's own URL to apps on hosted nodes",
        _handler("change_direct_access"),
        DirectAccess,
        ALLOW,
    ),
    Operation(
        "DELETE", PATH + "/{name}", "admin", "Detach a PostgreSQL server", _handler("detach_instance"), InstanceDetached
    ),
)
