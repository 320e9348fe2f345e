"""Gathers the facts for the verdict on whether an app survives with all trusted nodes off."""

from __future__ import annotations

import trio

from daemon.apps.domains.ownership import custom_domains, is_public, public_names
from daemon.base.resolving import resolve
from daemon.deploys.components import AppComponents
from daemon.documents.apps import Survival
from daemon.edge.gateway.urls import host_of
from daemon.edge.hosted.survival import Facts, Host, survival_of
from daemon.edge.standalone.state import bucket_state, is_standalone
from daemon.edge.untrusted.order_contents import permitted_replicas
from mesh.names import NodeId
from scheduler.manifest.domain_names import is_plain_host, split_domain
from scheduler.manifest.manifest import DIRECT, Manifest, decode_manifest
from scheduler.planning.model import serving_release


async def survival_document(services: AppComponents, name: str) -> Survival | None:
    """Return the verdict on an app's serving release, or None if the app was removed meanwhile."""
    addresses = await _addresses(services, name)
    servers = await _servers(services, name)
    state = services.ledger.state
    if (app := state.apps.get(name)) is None:
        return None
    number = serving_release(app)
    manifest = decode_manifest(state.releases.get((name, number), state.releases[name, app.current]).manifest)
    domains, nodes = _domains(services, name), sorted(state.hosted.keys() & state.active_members().keys())
    hosts = tuple(
        _host(services, node_id, name, addresses)
        for node_id in nodes
        if any((each.app, each.release) == (name, number) for each, _ in permitted_replicas(state, node_id))
    )
    is_wanted = bool(app.replicas or manifest.scales_to_zero) and not state.runs.is_stopped(name)
    facts = Facts(
        manifest,
        hosts,
        has_hosted_node=bool(nodes),
        is_running=bool(number) and is_wanted,
        domains=domains,
        is_attached=bool(manifest.engine) and manifest.engine not in state.postgres.databases,
        is_direct_allowed=DIRECT + manifest.engine in state.secrets,
        private_server=_private_server(manifest, servers),
    )
    return survival_of(facts)


def _domains(services: AppComponents, name: str) -> tuple[str, ...]:
    """Return the app's domains that a hosted node can route by itself."""
    owners = custom_domains(services.ledger.state)
    shared = {split_domain(domain)[0] for domain in owners if not is_plain_host(domain)}
    return tuple(sorted(each for each, app in owners.items() if app == name and split_domain(each)[0] not in shared))


def _host(services: AppComponents, node_id: NodeId, app: str, addresses: dict[str, set[str]]) -> Host:
    state = services.ledger.state
    member, hosted = state.members[node_id], state.hosted[node_id]
    own = host_of(hosted.url)
    owner = public_names(state).get(own, app)
    bucket = bucket_state(services, node_id) if is_standalone(state, node_id) else None
    others = (each for each in _domains(services, app) if each != own)
    return Host(
        member.name,
        sleeps=hosted.sleeps,
        is_standalone=bucket is not None,
        bucket_problem=bucket.reason if bucket else "",
        has_build=bucket is None or app in bucket.saved_apps,
        taken_by=owner if owner != app and is_public(state, owner) else "",
        foreign_domains=tuple(each for each in others if not addresses.get(each, set()) & addresses.get(own, set())),
    )


async def _addresses(services: AppComponents, app: str) -> dict[str, set[str]]:
    """Resolve an app's domains and the hosts of its hosted nodes, unless it has no domain besides those hosts."""
    state = services.ledger.state
    nodes = {each.node for each in state.assignments.values() if each.app == app} & state.hosted.keys()
    hosts, domains = {host_of(state.hosted[each].url) for each in nodes}, set(_domains(services, app))
    found: dict[str, set[str]] = {}

    async def look_up(name: str) -> None:
        found[name] = await resolve(name)

    async with trio.open_nursery() as nursery:
        for name in hosts | domains if hosts and domains - hosts else ():
            nursery.start_soon(look_up, name)
    return found


async def _servers(services: AppComponents, app: str) -> dict[str, str]:
    """Return the host of each attached server, if a release of the app names one."""
    releases = (each for each in services.ledger.state.releases.values() if each.app == app)
    if not any(decode_manifest(each.manifest).engine for each in releases):
        return {}
    return {name: instance.host for name, (_, instance) in (await services.instances.read()).items()}


def _private_server(manifest: Manifest, servers: dict[str, str]) -> str:
    if not (host := servers.get(manifest.engine)):
        return ""
    from daemon.sql.direct_variables import is_local_host

    return host if is_local_host(host) else ""
