"""The handlers of the routes in `daemon.api.sql.db_instances`."""

from __future__ import annotations

import trio

from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.api.sql.db_instances import ALLOW, ATTACH
from daemon.documents.db_instances import DbInstances, DirectAccess, InstanceAttached, InstanceDetached
from daemon.sql.attaching import attach, describe, detach, set_direct
from daemon.sql.direct_access import check_allowable
from daemon.sql.instance_check import with_verification
from mesh.errors import UsageError
from query.attached.address import parse_url
from query.attached.instances import MANAGED


async def list_instances(call: Call) -> DbInstances:
    found = (await call.services.instances.read()).values()
    return {"instances": [describe(call.services, instance) for _, instance in found if instance.role != MANAGED]}


async def attach_instance(call: Call) -> InstanceAttached:
    wanted = await json_of(call, ATTACH)
    size = wanted.get("size_bytes")
    if (wanted["role"], size is None) not in (("database", True), ("holder", False)):
        raise UsageError("role must be `database` without size_bytes, or `holder` with size_bytes")
    address = await with_verification(parse_url(wanted["url"], wanted.get("ca") or ""))
    services, name, allows = call.services, wanted["name"], wanted.get("allow_direct")
    if allows:
        check_allowable("this server", wanted["role"])
    attached = await attach(services, services.instances, name, address, size, bool(wanted.get("replace")))
    with trio.CancelScope(shield=True):  # a client that leaves must not keep the new URL from the replicas
        direct = await set_direct(services, services.instances, services.scheduler, name, allows, has_new_url=True)
    return {**direct, "version": attached["version"], "warnings": attached["warnings"] + direct["warnings"]}


async def change_direct_access(call: Call) -> DirectAccess:
    services, allows = call.services, (await json_of(call, ALLOW))["allow_direct"]
    return await set_direct(
        services, services.instances, services.scheduler, call.path("name"), allows, has_new_url=False
    )


async def detach_instance(call: Call) -> InstanceDetached:
    return await detach(call.services, call.services.instances, call.services.shards, call.path("name"))
