"""Describes where an app's published ports are open, for `deploy`, `apps show` and `status`."""

from __future__ import annotations

from consensus.ledger.records import Member
from daemon.apps.ports.publications import Publication, publications
from daemon.apps.ports.service import PublishedPorts
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from daemon.config.exposure import exposure_of
from daemon.deploys.components import AppComponents
from daemon.documents.apps import PlannedPort, PublishedPort
from daemon.edge.gateway.urls import gateway_url
from mesh.port_keys import UDP, is_udp, port_number, show_port
from scheduler.manifest.manifest import Manifest
from scheduler.manifest.published import host_of, published, show_published


def port_documents(core: NodeCore, ports: PublishedPorts, app: str) -> list[PublishedPort]:
    """Return one document for each published port of the app and each trusted node."""
    state = core.ledger.state
    members = sorted((each for each in state.active_members().values() if each.trusted), key=lambda each: each.name)
    listed = sorted(publications(state, app).items(), key=lambda item: (port_number(item[0]), item[0]))
    return [_document(core, ports, key, publication, member) for key, publication in listed for member in members]


def _document(core: NodeCore, ports: PublishedPorts, key: int, listed: Publication, member: Member) -> PublishedPort:
    seen, port = observed(core, member.node_id), port_number(key)
    document: PublishedPort = {
        "port": port,
        "app_port": listed.app_port,
        "node": member.name,
        "address": f"{seen.record.ingress_address.rpartition(':')[0]}:{port}" if seen.record else None,
        "state": "open",
        "detail": "",
    }
    if is_udp(key):
        document["protocol"] = "udp"
    if listed.host:
        document["address"] = show_published(listed.host, port)
    is_private = not (listed.is_public or listed.is_loopback)
    if member.node_id == core.identity.node_id:
        expose, is_dns_open = exposure_of(core.config), core.config.network.is_dns_open
    else:
        expose, is_dns_open = (seen.record.expose, seen.record.is_dns_open) if seen.record else ("", False)
    if is_private and expose == "public":
        document["inside_only"] = True
    if listed.is_dns and not (listed.is_loopback or is_dns_open):
        document |= {"inside_only": True, "hides_dns": True}
    if not listed.is_for(member.node_id):
        document |= {"state": "closed", "detail": "only a node that runs the app opens it"}
    elif is_private and expose != "public" and gateway_url(core.ledger.state, member.node_id):
        document |= {"state": "closed", "detail": "a gateway opens it only with `public: true`"}
    elif seen.state not in ("alive", "suspect"):
        document |= {"state": "closed", "detail": f"the node's state is {seen.state}"}
    elif reason := ports.failure(member.node_id, key):
        document |= {"state": "failed", "detail": reason}
    return document


def port_warnings(core: NodeCore, ports: PublishedPorts, app: str) -> list[str]:
    """Report the app's failed binds, one sentence for each reason and set of nodes."""
    nodes: dict[tuple[str, str], list[str]] = {}
    for each in port_documents(core, ports, app):
        if each["state"] == "failed":
            port = show_port(each["port"] + UDP * ("protocol" in each))
            nodes.setdefault((port, each["detail"]), []).append(each["node"])
    alike: dict[tuple[str, str], list[str]] = {}
    for (port, reason), names in nodes.items():
        alike.setdefault((", ".join(names), reason), []).append(port)
    return [
        f"cannot open port{'s' * (len(failed) > 1)} {', '.join(failed)} on {where}: {reason}"
        for (where, reason), failed in alike.items()
    ]


def planned_ports(manifest: Manifest) -> list[PlannedPort]:
    return [_planned_port(key, inner, host_of(manifest, key)) for key, inner in published(manifest).items()]


def _planned_port(key: int, inner: int, host: str) -> PlannedPort:
    port: PlannedPort = {"port": port_number(key), "app_port": inner}
    if is_udp(key):
        port["protocol"] = "udp"
    if host:
        port["host"] = host
    return port


def published_ports(services: AppComponents, app: str) -> list[PublishedPort]:
    has_ports = app in services.ledger.state.ports.owners().values()
    return port_documents(services, services.ports, app) if has_ports else []
