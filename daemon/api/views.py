"""Builds the API's descriptions of nodes, apps and replicas from the cluster state and from gossip.

Responses give the age and source of observed data, and the Raft log index of committed data.
"""

from __future__ import annotations

import re
from typing import Literal

from consensus.ledger.records import Member, MemberStatus, ReleaseState
from daemon.api.apps.domains import domain_urls
from daemon.api.apps.run_views import cron_documents, latest_runs
from daemon.api.apps.uses import port_of, used_services, users_of, uses_warnings
from daemon.api.cluster.link_views import link_document
from daemon.api.cluster.upgrade import reported_level
from daemon.api.operations import REACHED_AT
from daemon.api.providers.sites import site_documents
from daemon.api.services import Services
from daemon.apps.autoscaling.settings import autoscale_settings
from daemon.apps.domains.ownership import is_public
from daemon.base.clock import when
from daemon.cluster.member_status import observed, state_of
from daemon.cluster.views import with_names
from daemon.config.api_urls import ingress_address
from daemon.config.exposure import serves_only_public
from daemon.documents.apps import App, AppContainer, AppSummary, Release, Replica
from daemon.documents.git import CommitDetails
from daemon.documents.nodes import Node
from daemon.edge.gateway.urls import ordered_urls
from daemon.edge.quota.documents import traffic_document
from daemon.edge.sleep.documents import sleep_document
from daemon.monitoring.replicas import replica_document
from mesh.errors import FreecloudError, MissingError, rebuild
from mesh.transports.address import is_url, public_url_of
from scheduler.bundles.retention import source_shortage
from scheduler.manifest.container_spec import Container
from scheduler.manifest.manifest import DETECTED, AppKind, Manifest, decode_manifest
from scheduler.untrusted_output import printable_error

_RULES = re.compile(r"^# detection rules ([0-9]{1,4})$", re.MULTILINE)


def by_name(services: Services, error: FreecloudError) -> FreecloudError:
    """What came of asking another node, for a person: links know members by their ids alone."""
    members = services.ledger.state.members
    what, why, hint = (with_names(text, members) for text in (error.what, error.why, error.hint))
    return printable_error(rebuild(error.stable_code, error.kind, what, why, hint))


def role(services: Services, member: Member) -> Literal["leader", "voter", "observer", "guest"]:
    """What a member is to the ledger."""
    node_id = member.node_id
    if not member.trusted:
        return "guest"
    if services.ledger.leader == node_id:
        return "leader"
    return "voter" if node_id in services.ledger.quorum().voters else "observer"


def node_document(services: Services, member: Member) -> Node:
    """One member, for `nodes list` and `nodes show`."""
    seen = observed(services, member.node_id)
    state = services.ledger.state
    record = seen.record
    is_linked = services.peers.transport_of(member.node_id) is not None
    mesh_addresses = record.mesh_addresses if record else member.addresses
    document: Node = {
        "id": member.node_id,
        "name": member.name,
        "state": state_of(services, member),
        "self": member.node_id == services.identity.node_id,
        "role": role(services, member),
        "zone": member.zone,
        "provider": member.provider,
        "labels": dict(member.labels),
        "trusted": member.trusted,
        "part_time": member.is_part_time,
        "hosted": member.node_id in state.hosted,
        "asleep": services.sleep.is_resting(member.node_id),
        "sleep": sleep_document(state, services.sleep, member.node_id),
        "traffic": traffic_document(state, member.node_id),
        "url": next((public_url_of(each) for each in member.addresses if is_url(each)), None),
        "addresses": {
            "mesh": mesh_addresses[0] if mesh_addresses else None,
            "http": record.api_address if record else None,
            "ingress": record.ingress_address if record else None,
        },
        "api_url": (record.api_url or None) if record else None,
        "link": link_document(services.peers.path_status(member.node_id), state.members) if is_linked else None,
        "version": record.program_version if record else None,
        "feature_level": reported_level(state, member),
        "sandbox": record.sandbox if record else None,
        "architecture": (record.architecture or None) if record else None,
        "why_no_containers": record.why_no_containers if record and record.architecture else None,
        "takes_apps": record.takes_apps if record else None,
        "cpus": record.cpus if record else None,
        "memory_bytes": record.memory_bytes if record else None,
        "disk_free_bytes": record.disk_free_bytes if record else None,
        "load_percent": record.load_percent if record else None,
        "draining": member.status is MemberStatus.DRAINING,
        "out": member.node_id in state.outs,
        "replicas": sum(assignment.node == member.node_id for assignment in state.assignments.values()),
        "age_s": seen.age_s,
        "heard_s": seen.heard_s,
        "direct": seen.direct,
        "source": "itself" if member.node_id == services.identity.node_id else "gossip" if member.trusted else "link",
    }
    if member.node_id in state.standalone.nodes:
        from daemon.edge.standalone.state import bucket_document

        document["standalone"] = bucket_document(services, member.node_id)
    return document


def app_summary(services: Services, name: str) -> AppSummary:
    """One app, for `apps list`.

    Raises:
        MissingError: No such app.
    """
    state = services.ledger.state
    app = state.apps.get(name)
    if app is None:
        raise MissingError(f"app {name!r} not found", hint="see `freecloud apps list`")
    holders = bundle_holders(services, state.releases[name, app.current].bundle)
    debts = _source_debts(services, app.current, holders)
    if text := services.scheduler.crowded(name):
        debts.append(text)
    if state.ports.releases:
        from daemon.api.apps.published import port_warnings

        debts += port_warnings(services, services.ports, name)
    if state.moves.by_app:
        from daemon.api.sql.move_warnings import move_warnings

        debts += move_warnings(state, name)
    placed = _placed(services, name)
    manifest = decode_manifest(state.releases[name, app.current].manifest)
    is_stopped = state.runs.is_stopped(name)
    debts += () if is_stopped else uses_warnings(services, manifest)
    if manifest.container is not None:
        from daemon.api.apps.replica_remarks import health_warnings

        debts += health_warnings(services, name, manifest.container)
    summary: AppSummary = {
        "name": name,
        "state": app.state.value,
        "reason": app.reason,
        "release": app.current,
        "replicas": 0 if is_stopped else app.replicas,
        "stopped": is_stopped,
        "healthy": sum(replica["health"] == "healthy" for replica in placed),
        "asleep": sum(replica["asleep"] for replica in placed),
        "idle": manifest.scales_to_zero and app.replicas == 0 and app.state is ReleaseState.STABLE and not is_stopped,
        "autoscale": autoscale_settings(manifest.autoscale) if manifest.autoscale else None,
        "urls": app_urls(services, name),
        "holders": holders,
        "debts": debts,
        "warnings": debts,
    }
    if is_stopped:
        summary["replicas_at_start"] = app.replicas
    if manifest.kind is AppKind.SERVICE:
        summary["service"] = f"{name}:{manifest.network.port}"
    if manifest.container is not None and manifest.container.project:
        summary["compose_project"] = manifest.container.project
    return summary


def container_document(container: Container) -> AppContainer:
    return {
        "image": container.image or None,
        "dockerfile": container.dockerfile.path if container.dockerfile else None,
        "project": container.project or None,
        "images": [
            {"architecture": image.architecture, "digest": image.digest, "size_bytes": image.size_bytes}
            for image in container.images
        ],
    }


def app_document(services: Services, name: str) -> App:
    """One app with its replicas and releases.

    Raises:
        MissingError: No such app.
    """
    releases: list[Release] = [
        {"release": release.number, "bundle": release.bundle, "created_at": when(release.created_ms)}
        for (owner, _), release in sorted(services.ledger.state.releases.items())
        if owner == name
    ]
    summary = app_summary(services, name)
    app = services.ledger.state.apps[name]
    current = services.ledger.state.releases[name, app.current]
    project = DETECTED.search(current.manifest_text)
    manifest = decode_manifest(current.manifest)
    document: App = {
        **summary,  # type: ignore[typeddict-item]  # `autoscaler` needs the leader, so the route adds it
        "kind": manifest.kind.value,
        "port": port_of(manifest),
        "uses": used_services(services, manifest),
        "used_by": users_of(services.ledger.state, name),
        "placed": _placed(services, name),
        "releases": releases,
        "current_since": when(app.changed_ms),
        "previous_stable": app.previous_stable or None,
        "cron": cron_documents(services.ledger.state, name),
        "runs": latest_runs(services.ledger.state, name),
        "database": manifest.database_app or None,
        "bucket": manifest.bucket or None,
        "sites": site_documents(services.ledger.state, name),
        "project": project[1] if project else None,
        "detection": detection_rules(current.manifest_text),
        "commit": manifest.origin.commit or None,
        "dirty": manifest.origin.is_dirty,
    }
    if details := commit_details(manifest):
        document["commit_details"] = details
    if container := manifest.container:
        document["container"] = container_document(container)
    if name in services.ledger.state.ports.owners().values():
        from daemon.api.apps.published import port_documents

        document["published"] = port_documents(services, services.ports, name)
    return document


def commit_details(manifest: Manifest) -> CommitDetails | None:
    commit = manifest.commit
    if not (commit.author or commit.subject or commit.repository):
        return None
    return {"author": commit.author, "subject": commit.subject, "repository": commit.repository or None}


def detection_rules(manifest_text: str) -> int | None:
    """Return the version of the rules by which a manifest was detected; None if it was not."""
    if found := _RULES.search(manifest_text):
        return int(found[1])
    return 1 if DETECTED.search(manifest_text) else None


def _placed(services: Services, name: str) -> list[Replica]:
    assignments = [each for each in services.ledger.state.assignments.values() if each.app == name]
    return [
        replica_document(services, services.runner, services.sleep, each)
        for each in sorted(assignments, key=lambda each: each.index)
    ]


def _source_debts(services: Services, release: int, holders: list[str]) -> list[str]:
    members = services.ledger.state.active_members()
    shortage = source_shortage(members, [node for node, member in members.items() if member.name in holders])
    return [f"the source of release {release} is stored on {shortage}"] if shortage else []


def bundle_holders(services: Services, bundle: str) -> list[str]:
    """Names of the members that say they hold this bundle, or held it when it was deployed and are alive."""
    names = []
    for member in services.ledger.state.active_members().values():
        seen = observed(services, member.node_id)
        if seen.record is not None and bundle[:16] in seen.record.bundles and seen.state in ("alive", "suspect"):
            names.append(member.name)
    return sorted(names)


def app_urls(services: Services, name: str) -> list[str]:
    """Return the app's URLs at the gateways and on this node. Only a web app has any."""
    state = services.ledger.state
    if decode_manifest(state.releases[name, state.apps[name].current].manifest).kind is not AppKind.WEB:
        return []
    is_private = not is_public(state, name)
    address = ingress_address(services.config, services.addresses, REACHED_AT.get(), is_private=is_private)
    port = address.rpartition(":")[2]
    local = [f"http://{name}.localhost:{port}/", f"http://{address}/apps/{name}/"]
    return ordered_urls(state, name, domain_urls(services, name), local, is_gateway=serves_only_public(services.config))
