"""`/v1/db/instances`: attach, list and detach external PostgreSQL servers. The handlers import their code on use."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.db_instances import DbInstances, InstanceAttached, InstanceDetached
from daemon.web.validation import schema
from mesh.errors import UsageError

ATTACH = schema(
    ("name", "url", "role"),
    name="string",
    url="string",
    role="string",
    size_bytes="integer",
    ca="string",
    replace="boolean",
)
PATH = "/v1/db/instances"


async def list_instances(call: Call) -> DbInstances:
    from daemon.sql.attaching import describe
    from query.attached.instances import MANAGED

    found = (await call.services.instances.read()).values()
    return {"instances": [describe(call.services, instance) for _, instance in found if instance.role != MANAGED]}


async def attach_instance(call: Call) -> InstanceAttached:
    from daemon.sql.attaching import attach
    from query.attached.address import parse_url

    wanted = await json_of(call, ATTACH)
    size = wanted.get("size_bytes")
    if (wanted["role"], size is None) not in (("database", True), ("holder", False)):
        raise UsageError("role must be `database` without size_bytes, or `holder` with size_bytes")
    address = parse_url(wanted["url"], wanted.get("ca") or "")
    return await attach(
        call.services, call.services.instances, wanted["name"], address, size, bool(wanted.get("replace"))
    )


async def detach_instance(call: Call) -> InstanceDetached:
    from daemon.sql.attaching import detach

    return await detach(call.services, call.services.instances, call.services.shards, call.path("name"))


OPERATIONS = (
    Operation("GET", PATH, "admin", "List attached PostgreSQL servers", list_instances, DbInstances),
    Operation(
        "POST",
        PATH,
        "admin",
        "Attach a PostgreSQL server as a database or as a holder of shards; `ca` is the PEM text of sslrootcert",
        attach_instance,
        InstanceAttached,
        ATTACH,
        adds=True,
    ),
    Operation("DELETE", PATH + "/{name}", "admin", "Detach a PostgreSQL server", detach_instance, InstanceDetached),
)
