"""Describes where an app's published ports are open, for `deploy`, `apps show` and `status`."""

from __future__ import annotations

from daemon.apps.ports.publications import publications
from daemon.apps.ports.service import PublishedPorts
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from daemon.config.exposure import exposure_of
from daemon.deploys.components import AppComponents
from daemon.documents.apps import PublishedPort
from daemon.edge.gateway.urls import gateway_url


def port_documents(core: NodeCore, ports: PublishedPorts, app: str) -> list[PublishedPort]:
    """Return one document for each published port of the app and each trusted node."""
    state = core.ledger.state
    members = sorted((each for each in state.active_members().values() if each.trusted), key=lambda each: each.name)
    documents: list[PublishedPort] = []
    for port, publication in sorted(publications(state, app).items()):
        for member in members:
            seen = observed(core, member.node_id)
            document: PublishedPort = {
                "port": port,
                "app_port": publication.app_port,
                "node": member.name,
                "address": f"{seen.record.ingress_address.rpartition(':')[0]}:{port}" if seen.record else None,
                "state": "open",
                "detail": "",
            }
            if publication.is_loopback:
                document["address"] = f"127.0.0.1:{port}"
            is_private = not (publication.is_public or publication.is_loopback)
            is_me = member.node_id == core.identity.node_id
            expose = exposure_of(core.config) if is_me else seen.record.expose if seen.record else ""
            if is_private and expose == "public":
                document["inside_only"] = True
            if is_private and expose != "public" and gateway_url(state, member.node_id):
                document |= {"state": "closed", "detail": "a gateway opens it only with `public: true`"}
            elif seen.state not in ("alive", "suspect"):
                document |= {"state": "closed", "detail": f"the node's state is {seen.state}"}
            elif reason := ports.failure(member.node_id, port):
                document |= {"state": "failed", "detail": reason}
            documents.append(document)
    return documents


def port_warnings(core: NodeCore, ports: PublishedPorts, app: str) -> list[str]:
    """Report the app's failed binds, one sentence for each port and reason."""
    nodes: dict[tuple[int, str], list[str]] = {}
    for each in port_documents(core, ports, app):
        if each["state"] == "failed":
            nodes.setdefault((each["port"], each["detail"]), []).append(each["node"])
    return [f"cannot open port {port} on {', '.join(names)}: {reason}" for (port, reason), names in nodes.items()]


def published_ports(services: AppComponents, app: str) -> list[PublishedPort]:
    has_ports = app in services.ledger.state.ports.owners().values()
    return port_documents(services, services.ports, app) if has_ports else []
