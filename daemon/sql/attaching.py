"""Attaches external PostgreSQL servers ("instances") to the mesh, and detaches them.

An instance is a catalog record and a secret, which are separate log entries. The record is created first and removed
last, so an interrupted change leaves a listed instance that `db detach` can remove, and never a hidden password.
"""

from __future__ import annotations

import re
import secrets
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import trio

from consensus.ledger.ledger_entries import PutSecret, RemoveSecret
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.db_instances import DbInstance, DirectAccess, InstanceAttached, InstanceDetached
from daemon.sql import direct_access
from daemon.sql.instance_check import check_login
from daemon.sql.instances import Instances
from daemon.sql.shards.service import Shards
from mesh.errors import (
    ConflictError,
    ExhaustedError,
    FailedError,
    FreecloudError,
    MissingError,
    RefusedError,
    UsageError,
)
from query.attached.address import Address
from query.attached.instances import BACKEND, HOLDER, MANAGED, Instance, change_entry
from query.channel.messages import INSTANCE_PREFIX
from query.shards.messages import Erase, Erased
from query.store.catalog import OWNER
from query.store.entries import SQL, Reserve
from query.store.proposing import propose
from scheduler.manifest.manifest import ENGINE, ENGINE_NAME
from scheduler.service import Scheduler
from scheduler.shared_databases import apps_on_engine

if TYPE_CHECKING:
    from daemon.sql.shards.cluster import Cluster

INSTANCES_MAX = 32
SIZE_MIN = 1_000_000

SETTLE_S = 3.0
"""The leader may have assigned shards to a holder just before it saw that the holder is detaching."""


def describe(core: NodeCore, instance: Instance) -> DbInstance:
    return {
        "name": instance.name,
        "role": "holder" if instance.role == HOLDER else "database",
        "state": "detaching" if instance.is_detaching else "attached",
        "host": instance.host,
        "port": instance.port,
        "database": instance.database,
        "size_bytes": instance.size or None,
        "apps": apps_on_engine(core.ledger.state, instance.name),
        "allow_direct": direct_access.is_allowed(core.ledger.state, instance.name),
    }


async def attach(
    core: NodeCore, instances: Instances, name: str, address: Address, size: int | None, replaces: bool
) -> InstanceAttached:
    """Attach a holder of this size, or a database if there is none. With `replaces`, update an existing instance."""
    role = BACKEND if size is None else HOLDER
    _check_request(name, size)
    await core.ledger.read_barrier(deadline=change_deadline(core))
    before = await _check_name(instances, name, role, replaces)
    has_others = sum(member.trusted for member in core.ledger.state.active_members().values()) > 1
    checked = await trio.to_thread.run_sync(
        partial(check_login, name, address, is_holder=role == HOLDER, has_other_nodes=has_others)
    )
    instance = await store_instance(core, instances, name, address, size, before)
    warnings = list(checked.warnings)
    return {"instance": describe(core, instance), "version": checked.version, "warnings": warnings, "restarted": []}


async def set_direct(
    core: NodeCore, instances: Instances, scheduler: Scheduler, name: str, allows: bool | None, *, has_new_url: bool
) -> DirectAccess:
    """Allow or withdraw direct access, or keep it as it is (None). Restart the apps whose DATABASE_URL has changed."""
    await core.ledger.read_barrier(deadline=change_deadline(core))
    if (found := (await instances.read()).get(name)) is None:
        raise _not_found(name)
    instance, was_allowed = found[1], direct_access.is_allowed(core.ledger.state, name)
    allows = was_allowed if allows is None else allows
    warnings: list[str] = []
    restarted: list[str] = []
    with trio.CancelScope(shield=True):  # the restart must follow the change; every step has a deadline
        if allows and not was_allowed:
            await direct_access.allow(core, instances, instance)
        elif not allows:
            warnings += await direct_access.withdraw(core, name)
        if allows != was_allowed or (allows and has_new_url):
            restarted, failures = await direct_access.restart_direct_apps(core, scheduler, name)
            warnings += failures
    warnings += await direct_access.risks(instance) if allows else []
    return {"instance": describe(core, instance), "warnings": warnings, "restarted": restarted}


async def store_instance(
    core: NodeCore,
    instances: Instances,
    name: str,
    address: Address,
    size: int | None,
    before: tuple[int, Instance | None],
    role: str = "",
) -> Instance:
    """Store an instance without trying its URL. `before` is as `_check_name` returns it."""
    (entry, known), role = before, role or (BACKEND if size is None else HOLDER)
    with trio.CancelScope(shield=True):  # a client that leaves must not stop it halfway; every step has a deadline
        if known is None:
            await direct_access.withdraw(core, name)  # allowed while an earlier server of this name was being detached
        instance = replace(
            known or Instance(await _new_oid(core), name, OWNER.oid, role=role, id=secrets.token_hex(8)),
            size=size or 0,
            is_detaching=False,
            host=address.host,
            port=address.port,
            database=address.database,
        )
        index = await _change(core, instance, entry, instance)
        await _store_url(core, instances, instance, address, index if known is None else 0)
    if role != MANAGED:
        core.events.add("database.attached", f"attached {name} at {address.place} as a {role}")
    return instance


def _check_request(name: str, size: int | None) -> None:
    if not re.fullmatch(ENGINE_NAME, name):
        # The name is not quoted, because a URL may have been given in its place.
        why = "a name has 1 to 40 lowercase letters, digits, hyphens or underscores, and starts with a letter"
        raise UsageError("invalid instance name", why=why)
    if size is not None and size < SIZE_MIN:
        raise UsageError(f"a size of {size} bytes is too small", why="the minimum is 1MB", hint="give a unit: 400MB")


async def _check_name(instances: Instances, name: str, role: str, replaces: bool) -> tuple[int, Instance | None]:
    """Return the instance that is replaced and the index of its definition, or (0, None) for a new one."""
    attached = await instances.read()
    if name in attached and attached[name][1].role == MANAGED:
        raise _taken(name)
    if replaces:
        if name not in attached:
            raise _not_found(name)
        if (known := attached[name][1]).role != role:
            raise ConflictError(f"{name} is attached as a {known.role}", hint="detach it to change its role")
        return attached[name]
    if name in attached:
        hint = "add --replace to change its URL or size, or leave out --database to change only --allow-direct"
        raise ConflictError(f"{name} is already attached", hint=hint)
    if instances.has_database(name):
        raise _taken(name)
    if sum(instance.role != MANAGED for _, instance in attached.values()) >= INSTANCES_MAX:
        raise ExhaustedError(
            f"cannot attach {name}", why=f"the limit is {INSTANCES_MAX} instances", code="limit.instances"
        )
    return 0, None


async def _new_oid(core: NodeCore) -> int:
    reserved = await propose(core.ledger, SQL.encode(Reserve(0, 1)), deadline=change_deadline(core))
    return int(reserved.detail.split()[0])


async def _change(core: NodeCore, instance: Instance, before: int, new: Instance | None) -> int:
    """Commit a change of the record, and return its log index."""
    entry = change_entry(instance.oid, before, new)
    try:
        return (await propose(core.ledger, entry, deadline=change_deadline(core))).index
    except FreecloudError as error:
        if error.stable_code == "sql.42P04":
            raise _taken(instance.name) from error
        if error.stable_code == "sql.40001":
            raise ConflictError(f"another client changed {instance.name} at the same time", hint="try again") from error
        raise


async def _store_url(
    core: NodeCore, instances: Instances, instance: Instance, address: Address, created_at: int
) -> None:
    """Store the URL. If that is refused, remove the record that was created at this log index, unless it is 0."""
    ledger = core.ledger
    try:
        record = instances.sealed.seal(instance.secret, address.url().encode())
        await ledger.propose(PutSecret(record), deadline=change_deadline(core))
    except FreecloudError as error:
        if created_at and (error.stable_code.startswith("limit.") or isinstance(error, ConflictError)):
            await _change(core, instance, created_at, None)
            raise
        hint = f"run `freecloud db attach {instance.name}` again with --replace"
        raise FailedError(f"the URL of {instance.name} may not have been stored", why=str(error), hint=hint) from error
    await ledger.read_barrier(deadline=change_deadline(core))
    if all(each.id != instance.id for _, each in (await instances.read()).values()):
        await _remove_secret(core, instance.secret)
        raise ConflictError(f"another client detached {instance.name} at the same time")


async def detach(core: NodeCore, instances: Instances, shards: Shards, name: str) -> InstanceDetached:
    """Remove an instance. A holder that still has shards is only marked; the caller repeats until they have moved."""
    await core.ledger.read_barrier(deadline=change_deadline(core))
    found = (await instances.read()).get(name)
    if found is None:
        raise _not_found(name)
    entry, instance = found
    if instance.role == MANAGED:
        why, hint = (
            "it is on the mesh's own PostgreSQL server",
            f"to delete it, run `freecloud db postgres drop {name}`",
        )
        raise RefusedError(f"cannot detach {name}", why=why, hint=hint, code="instance.managed")
    if apps := apps_on_engine(core.ledger.state, name):
        hint = "remove those apps, or deploy them with another `database`"
        raise RefusedError(
            f"cannot detach {name}", why=f"it is used by {', '.join(apps)}", hint=hint, code="instance.in-use"
        )
    cluster = await shards.between_entries() if instance.role == HOLDER else None
    if cluster is not None:
        remaining = await _count_shards(cluster, name)
        if not instance.is_detaching:
            entry = await _change(core, instance, entry, replace(instance, is_detaching=True))
            if not remaining:
                await trio.sleep(SETTLE_S)
                await core.ledger.read_barrier(deadline=change_deadline(core))
                remaining = await _count_shards(cluster, name)
        if remaining:
            return {"name": name, "detached": False, "shards": remaining, "warnings": []}
    with trio.CancelScope(shield=True):
        warnings = [] if cluster is None else await _erase(cluster, instance)
        warnings += await direct_access.withdraw(core, name)
        await remove_instance(core, entry, instance)
    core.events.add("database.detached", f"detached {name}")
    return {"name": name, "detached": True, "shards": 0, "warnings": warnings}


async def remove_instance(core: NodeCore, entry: int, instance: Instance) -> None:
    """Remove an instance's secrets, which ends its sessions, and then its record, defined at the log index `entry`."""
    await _remove_secret(core, ENGINE + instance.name)
    await _remove_secret(core, instance.secret)
    await _change(core, instance, entry, None)


async def _count_shards(cluster: Cluster, name: str) -> int:
    """Count the shards that a holder has or is receiving. Raise RefusedError if one is pinned to it."""
    shard_map = (await cluster.facts()).map
    holder = INSTANCE_PREFIX + name
    if pinned := [shard.name for shard in shard_map.named if holder in shard.pinned]:
        why, hint = f"shard {pinned[0]} is pinned to it", f"run `freecloud db shards pin {pinned[0]} --on OTHER` first"
        raise RefusedError(f"cannot detach {name}", why=why, hint=hint, code="instance.in-use")
    return len(shard_map.assigned(holder))


async def _erase(cluster: Cluster, instance: Instance) -> list[str]:
    """Drop a holder's schema. Return a warning if that fails."""
    answer = await cluster.ask(INSTANCE_PREFIX + instance.name, Erase(), Erased)
    if isinstance(answer, Erased):
        return []
    return [f"rows may remain on the server: {answer}; run `DROP SCHEMA freecloud_{instance.id} CASCADE` there"]


async def _remove_secret(core: NodeCore, name: str) -> None:
    if name in core.ledger.state.secrets:
        with suppress(MissingError):  # a concurrent detach has removed it
            await core.ledger.propose(RemoveSecret(name), deadline=change_deadline(core))


def _not_found(name: str) -> MissingError:
    shown = f"instance {name}" if re.fullmatch(ENGINE_NAME, name) else "an instance of this name"
    return MissingError(f"{shown} is not attached", hint="see `freecloud db instances`")


def _taken(name: str) -> ConflictError:
    return ConflictError(
        f"cannot attach {name}", why=f"a database named {name} already exists", hint="choose another name"
    )
