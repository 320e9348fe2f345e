"""Tells the owner who can reach the apps, through any node of the mesh. Every trusted node serves every app."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from daemon.apps.domains.ownership import custom_domains, is_public, serves_http
from daemon.apps.ports.publications import publications
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from daemon.config.config import is_loopback
from daemon.config.exposure import exposure_of, is_ingress_open, serves_only_public
from daemon.documents.apps import DeployLine
from daemon.documents.ingress import Exposure
from daemon.edge.gateway.urls import exposure_warnings, gateway_url
from scheduler.ingress.guarded_apps import guard_in_force, guards_in_force
from scheduler.manifest.manifest import INSIDE

NAMES_MAX = 50


class OpenIngress(NamedTuple):
    """A trusted node that is not a gateway, and whose ingress other machines may reach."""

    node: str
    expose: str  # "all", "public", or "" if the owner has not chosen
    has_open_ports: bool  # its published ports are beyond loopback too


def open_ingresses(core: NodeCore) -> list[OpenIngress]:
    """Return the open ingresses, by this node's settings and the other nodes' last gossip records."""
    state, config, found = core.ledger.state, core.config, []
    members = state.active_members()
    me = members.get(core.identity.node_id)
    if not config.network.public_url and is_ingress_open(config, core.addresses):
        name = me.name if me else config.name
        found.append(OpenIngress(name, exposure_of(config), not is_loopback(core.addresses["ingress"])))
    for member in members.values():
        if member is me or not member.trusted or gateway_url(state, member.node_id):
            continue
        record = observed(core, member.node_id).record
        if record is None or not record.ingress_address:
            continue
        has_open_ports = not is_loopback(record.ingress_address)
        if has_open_ports or record.is_ingress_open:
            found.append(OpenIngress(member.name, record.expose, has_open_ports))
    return sorted(found)


def unchosen_exposure(core: NodeCore) -> Exposure | None:
    """Return the apps that anyone can reach because an open node has no `expose` setting; None without such a node."""
    nodes = [each for each in open_ingresses(core) if not each.expose]
    if not nodes:
        return None
    state = core.ledger.state
    guarded = guards_in_force(state)
    apps = {name for name, app in state.apps.items() if serves_http(state, app) and name not in guarded}
    if any(each.has_open_ports for each in nodes):
        apps.update(each.app for each in publications(state).values() if not (each.is_loopback or each.is_dns))
    names = sorted(name for name in apps if not state.runs.is_stopped(name))
    where, what = [each.node for each in nodes], _listed(names) or "every app that you deploy"
    warning = (
        f"anyone who can connect to the ingress of {_listed(where)} can reach {what}"
        f"; restart {'that node' if len(where) == 1 else 'those nodes'} with `--expose public` to serve outside "
        "visitors only public apps and apps at their own domains, or with `--expose all` to keep it this way"
    )
    return {"nodes": where, "apps": names, "warning": warning}


def access_note(core: NodeCore, app: str) -> str:
    """Say who can reach a web app's URLs, after a change.

    For an app without rules, return "" if no ingress is open, or if `unchosen_exposure` says it.
    """
    state, nodes = core.ledger.state, open_ingresses(core)
    is_news = (nodes and all(each.expose for each in nodes)) or guard_in_force(state, app)
    return describe_access(core, app) if is_news else ""


def describe_access(core: NodeCore, app: str) -> str:
    """Say who can reach a web app's URLs. Return "" for any other app."""
    state, nodes = core.ledger.state, open_ingresses(core)
    if app not in state.apps or not serves_http(state, state.apps[app]):
        return ""
    guard = guard_in_force(state, app)
    password = f" with the password in the secret {guard.password}" if guard.password else ""
    sources = _listed(["inside addresses" if each == INSIDE else each for each in guard.allow])
    anyone = f"only visitors from {sources}{password}" if sources else f"anyone{password}"
    if is_public(state, app) and (nodes or any(gateway_url(state, node_id) for node_id in state.active_members())):
        return f"{anyone} can reach {app}" + ", because it is public" * (not guard)
    if everything := [each.node for each in nodes if each.expose == "all"]:
        return f"{anyone} can reach {app} through {_listed(everything)}" + ", because of `--expose all`" * (not guard)
    if unchosen := [each.node for each in nodes if not each.expose]:
        return f"{anyone} can reach {app} through {_listed(unchosen)}" + ", because `--expose` is not set" * (not guard)
    if nodes and (domains := sorted(name for name, owner in custom_domains(state).items() if owner == app)):
        return f"{anyone} can reach {app} at {_listed(domains)}; its other URLs work only for inside visitors"
    rules = (f" from {sources}" if sources and guard.allow != (INSIDE,) else "") + password
    if not nodes:
        also = " and a gateway's inside visitors" * any(gateway_url(state, each) for each in state.active_members())
        return f"only programs on the nodes themselves{also} can reach {app}{rules}"
    whom = "outside visitors" if guard else "everyone"
    cure = f"; to serve {whom}, run `freecloud apps set {app} public=true` or give it a domain"
    return f"only inside visitors, such as your private network, can reach {app}{rules}" + cure * (
        guard.allow != (INSIDE,)
    )


def add_access(core: NodeCore, line: DeployLine) -> None:
    """Add who can reach the app to the last line of its healthy deploy."""
    app, is_open = line["app"], bool(open_ingresses(core))
    warnings = exposure_warnings(core.ledger.state, app, is_gateway=serves_only_public(core.config), is_open=is_open)
    if (exposure := unchosen_exposure(core)) and exposure["apps"]:
        line["exposure"] = exposure
        warnings.append(exposure["warning"])
    if access := access_note(core, app):
        line["access"] = access
    line["warnings"] = line["debts"] = [*line["warnings"], *warnings]


def _listed(names: Sequence[str]) -> str:
    more = len(names) - NAMES_MAX
    return ", ".join(names[:NAMES_MAX]) + (f" and {more} more" if more > 0 else "")
