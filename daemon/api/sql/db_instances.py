"""`/v1/db/instances`: attach, list and detach external PostgreSQL servers. The handlers import their code on use."""

from __future__ import annotations

import trio

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.db_instances import DbInstances, DirectAccess, InstanceAttached, InstanceDetached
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
    allow_direct="boolean",
)
ALLOW = schema(("allow_direct",), allow_direct="boolean")
PATH = "/v1/db/instances"


async def list_instances(call: Call) -> DbInstances:
    from daemon.sql.attaching import describe
    from query.attached.instances import MANAGED

    found = (await call.services.instances.read()).values()
    return {"instances": [describe(call.services, instance) for _, instance in found if instance.role != MANAGED]}


async def attach_instance(call: Call) -> InstanceAttached:
    from daemon.sql.attaching import attach, set_direct
    from daemon.sql.direct_access import check_allowable
    from query.attached.address import parse_url

    wanted = await json_of(call, ATTACH)
    size = wanted.get("size_bytes")
    if (wanted["role"], size is None) not in (("database", True), ("holder", False)):
        raise UsageError("role must be `database` without size_bytes, or `holder` with size_bytes")
    address = parse_url(wanted["url"], wanted.get("ca") or "")
    services, name, allows = call.services, wanted["name"], wanted.get("allow_direct")
    if allows:
        check_allowable(services.ledger.state, "this server", wanted["role"])
    attached = await attach(services, services.instances, name, address, size, bool(wanted.get("replace")))
    with trio.CancelScope(shield=True):  # a client that leaves must not keep the new URL from the replicas
        direct = await set_direct(services, services.instances, services.scheduler, name, allows, has_new_url=True)
    return {**direct, "version": attached["version"], "warnings": attached["warnings"] + direct["warnings"]}


async def change_direct_access(call: Call) -> DirectAccess:
    from daemon.sql.attaching import set_direct

    services, allows = call.services, (await json_of(call, ALLOW))["allow_direct"]
    return await set_direct(
        services, services.instances, services.scheduler, call.path("name"), allows, has_new_url=False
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
    Operation(
        "PUT",
        PATH + "/{name}/direct",
        "admin",
        "Allow or withdraw giving an attached database's own URL to apps on hosted nodes",
        change_direct_access,
        DirectAccess,
        ALLOW,
    ),
    Operation("DELETE", PATH + "/{name}", "admin", "Detach a PostgreSQL server", detach_instance, InstanceDetached),
)
