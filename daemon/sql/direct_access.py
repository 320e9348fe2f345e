"""Allows and withdraws direct access: giving an attached server's own URL to replicas on hosted nodes.

The permission is the secret `DIRECT + NAME`, which only admins' routes write. Its value is the name of the secret with
the URL, so orders always carry the current URL. A process keeps the variables that it started with, so every change
restarts the apps that it concerns.
"""

from __future__ import annotations

from contextlib import suppress

from consensus.ledger.ledger_entries import PutSecret, RemoveSecret
from consensus.ledger.ledger_state import LedgerState
from daemon.base.resolving import resolve
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.sql.direct_variables import is_local_host
from daemon.sql.instances import Instances
from mesh.errors import FreecloudError, MissingError, RefusedError
from query.attached.instances import BACKEND, HOLDER, Instance
from scheduler.manifest.manifest import DIRECT, Manifest, decode_manifest
from scheduler.service import Scheduler
from scheduler.shared_databases import MANAGED_NOT_DIRECT, NOT_DIRECT, check_direct


def is_allowed(state: LedgerState, name: str) -> bool:
    return DIRECT + name in state.secrets


def check_allowable(name: str, role: str) -> None:
    """Refuse direct access to anything but an attached database."""
    if role != BACKEND:
        why = "it holds shards, which only trusted nodes may read" if role == HOLDER else MANAGED_NOT_DIRECT
        hint = "attach another server with `freecloud db attach NAME --database --allow-direct`"
        raise RefusedError(f"{name} cannot be used directly", why=why, hint=hint, code=NOT_DIRECT)


async def check_deploy(core: NodeCore, instances: Instances, manifest: Manifest) -> None:
    """Refuse a manifest with `direct: true` before the deploy creates anything."""
    await core.ledger.read_barrier(deadline=change_deadline(core))
    name = manifest.engine
    if (found := (await instances.read()).get(name)) is None:
        why = "no database of that name is attached"
        hint = f"run `freecloud db attach {name} --database --allow-direct`"
        raise MissingError(f"{manifest.name} cannot use the engine {name}", why=why, hint=hint)
    check_allowable(name, found[1].role)
    check_direct(core.ledger.state, manifest)


async def allow(core: NodeCore, instances: Instances, instance: Instance) -> None:
    """Store the permission."""
    check_allowable(instance.name, instance.role)
    record, deadline = instances.sealed.seal(DIRECT + instance.name, instance.secret.encode()), change_deadline(core)
    committed = await core.ledger.propose(PutSecret(record), deadline=deadline)
    await core.ledger.wait_index(committed.index, deadline=deadline)
    core.events.add("database.direct", f"allowed direct access to {instance.name}")


async def withdraw(core: NodeCore, name: str) -> list[str]:
    """Remove the permission if there is one, and return the warning that must follow."""
    if not is_allowed(core.ledger.state, name):
        return []
    with suppress(MissingError):  # another client has withdrawn it
        committed = await core.ledger.propose(RemoveSecret(DIRECT + name), deadline=change_deadline(core))
        await core.ledger.wait_index(committed.index, deadline=change_deadline(core))
    core.events.add("database.direct", f"withdrew direct access to {name}")
    return [f"hosting providers and apps may still know the password of {name}; change it on the server"]


async def risks(instance: Instance) -> list[str]:
    """Say who can now read the URL, and why a container may be unable to use it."""
    found = [
        f"the hosting provider can read the URL of {instance.name} with its password, and so can any token that can "
        "deploy an app that uses it; it opens all that this user may reach on that server, also from outside the mesh"
    ]
    hosts = {instance.host} if is_local_host(instance.host) else await resolve(instance.host)
    if hosts and all(map(is_local_host, hosts)):
        found.append(f"{instance.host} is a loopback or private address, which a provider's container cannot reach")
    elif hosts and all(":" in host for host in hosts):
        found.append(
            f"{instance.host} has no IPv4 address, and some providers' containers have no IPv6; "
            "at Supabase, use the URL of the session pooler"
        )
    return found


def direct_apps(state: LedgerState, name: str) -> list[str]:
    """List the apps that have a replica on a hosted node whose release asks for this server's URL."""
    keys = {(each.app, each.release) for each in state.assignments.values() if each.node in state.hosted}
    releases = (state.releases[key] for key in keys if key in state.releases)
    return sorted({each.app for each in releases if DIRECT + name in decode_manifest(each.manifest).secrets})


async def restart_direct_apps(core: NodeCore, scheduler: Scheduler, name: str) -> tuple[list[str], list[str]]:
    """Begin to replace the replicas that have an outdated DATABASE_URL. Return those apps, and warnings."""
    restarted, warnings = [], []
    for app in direct_apps(core.ledger.state, name):
        try:
            await scheduler.restart(app, deadline=change_deadline(core))
            restarted.append(app)
        except FreecloudError as error:
            warnings.append(f"{app} keeps its old DATABASE_URL: {error}; run `freecloud apps restart {app}`")
    return restarted, warnings
