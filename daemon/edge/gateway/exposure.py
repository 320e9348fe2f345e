"""Tells the owner who can reach the apps, through any node of the mesh. Every trusted node serves every app."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from daemon.apps.domains.ownership import custom_domains, inside_domains, is_public, serves_http, states_private
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from daemon.config.config import is_loopback
from daemon.config.exposure import is_ingress_open, serves_only_public
from daemon.documents.apps import DeployLine
from daemon.edge.gateway.urls import exposure_warnings, gateway_url
from scheduler.ingress.guarded_apps import guard_in_force
from scheduler.manifest.manifest import INSIDE, Guard

NAMES_MAX = 50


class OpenIngress(NamedTuple):
    """A trusted node that is not a gateway, and whose ingress other machines may reach."""

    node: str
    serves_all: bool  # outside visitors get private apps too


def open_ingresses(core: NodeCore) -> list[OpenIngress]:
    """Return the open ingresses, by this node's settings and the other nodes' last gossip records."""
    state, config, found = core.ledger.state, core.config, []
    members = state.active_members()
    me = members.get(core.identity.node_id)
    if not config.network.public_url and is_ingress_open(config, core.addresses):
        found.append(OpenIngress(me.name if me else config.name, config.network.expose == "all"))
    for member in members.values():
        if member is me or not member.trusted or gateway_url(state, member.node_id):
            continue
        record = observed(core, member.node_id).record
        if record is None or not record.ingress_address:
            continue
        if record.is_ingress_open or not is_loopback(record.ingress_address):
            found.append(OpenIngress(member.name, record.expose != "public"))
    return sorted(found)


def access_note(core: NodeCore, app: str) -> str:
    """Say who can reach a web app's URLs after a change. Return "" if no ingress is open and the app has no rules."""
    if open_ingresses(core) or guard_in_force(core.ledger.state, app):
        return describe_access(core, app)
    return ""


def describe_access(core: NodeCore, app: str) -> str:
    """Say who can reach a web app's URLs. Return "" for any other app."""
    state, nodes = core.ledger.state, open_ingresses(core)
    if app not in state.apps or not serves_http(state, state.apps[app]):
        return ""
    guard = guard_in_force(state, app)
    has_gateway = any(gateway_url(state, node_id) for node_id in state.active_members())
    reach = f"{_admitted(guard)} can reach {app}"
    if is_public(state, app) and (nodes or has_gateway):
        return reach if guard else f"{reach}, because it is public"
    if serving_all := [each.node for each in nodes if each.serves_all]:
        reach += f" through {_listed(serving_all)}"
        return reach if guard else f"{reach}, because of `--expose all`"
    if not nodes:
        visitors = "programs on the nodes themselves"
        if has_gateway:
            visitors += " and a gateway's inside visitors"
        return f"only {visitors} can reach {app}{_conditions(guard)}"
    owned = {name: owner for name, owner in custom_domains(state).items() if owner == app}
    if domains := sorted(owned.keys() - inside_domains(state, owned)):
        return f"{reach} at {_listed(domains)}; its other URLs work only for inside visitors"
    text = f"only inside visitors, such as your private network, can reach {app}{_conditions(guard)}"
    if guard.allow == (INSIDE,):
        return text
    whom = "outside visitors" if guard else "everyone"
    cure = f"to serve {whom}, run `freecloud apps set {app} public=true`"
    if states_private(state, app):
        return f"{text}, because it has `public: false`; {cure}"
    if owned:
        return f"{text}, because it has only names of a home network; {cure} or give it a public domain"
    return f"{text}; {cure} or give it a domain"


def add_access(core: NodeCore, line: DeployLine) -> None:
    """Add who can reach the app to the last line of its healthy deploy."""
    app, is_open = line["app"], bool(open_ingresses(core))
    warnings = exposure_warnings(core.ledger.state, app, is_gateway=serves_only_public(core.config), is_open=is_open)
    if access := access_note(core, app):
        line["access"] = access
    line["warnings"] = line["debts"] = [*line["warnings"], *warnings]


def _admitted(guard: Guard) -> str:
    """Name the visitors who pass an app's rules."""
    visitors = f"only visitors from {_sources(guard)}" if guard.allow else "anyone"
    return visitors + _password(guard)


def _conditions(guard: Guard) -> str:
    """Name what an app's rules require of a visitor who is inside already."""
    if guard.allow in ((), (INSIDE,)):
        return _password(guard)
    return f" from {_sources(guard)}{_password(guard)}"


def _sources(guard: Guard) -> str:
    return _listed(["inside addresses" if each == INSIDE else each for each in guard.allow])


def _password(guard: Guard) -> str:
    return f" with the password in the secret {guard.password}" if guard.password else ""


def _listed(names: Sequence[str]) -> str:
    shown = ", ".join(names[:NAMES_MAX])
    return f"{shown} and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else shown
