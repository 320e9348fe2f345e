"""Routes that list, add and remove apps' domain names."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consensus.ledger.features.domains import AddDomain, DropDomain, RetryOrder, for_domains
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.apps.domains.claims import claim_domain
from daemon.apps.domains.destinations import redirect_loops
from daemon.apps.domains.ownership import (
    appless_domains,
    dashboard_domain,
    how_to_free,
    inside_domains,
    public_names,
    reserved_domains,
    serves_http,
    source_of,
)
from daemon.apps.domains.renewal import CERTIFICATES_MAX, Issued, certificate_for, cure
from daemon.base.clock import wall_ms, when
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.url_restarts import restart_note
from daemon.deploys.views.apps import preferred_url
from daemon.documents.domains import Certificate, Domain, DomainRemoved, Domains
from daemon.edge.gateway.exposure import access_note
from daemon.web.validation import schema
from mesh.errors import MissingError, RefusedError, UsageError
from mesh.home_names import is_home_name
from scheduler.manifest.domain_names import is_plain_host, normalize_app_domain, split_domain

ADD = schema(
    ("name",), name="string", app="string", redirect="string", hooks="boolean", dashboard="boolean", inside="boolean"
)
LIST = schema((), app="string")
REMOVE = schema((), release="boolean")
NO_HTTPS = (
    "no node serves HTTPS, and the dashboard is never served over plain HTTP; "
    "start a node with `--https 0.0.0.0:443`, or put a proxy in its --trusted-proxies"
)


async def list_domains(call: Call) -> Domains:
    services, app = call.services, call.query("app")
    if app and app not in services.ledger.state.apps:
        raise _no_app(app)
    owners = public_names(services.ledger.state)
    leading = {name: owners.get(each.redirect) for name, each in appless_domains(services.ledger.state).items()}
    names = {name: owner for name, owner in sorted(owners.items()) if app in ("", owner, leading.get(name))}
    authority, issued = services.domains.authority(), services.domains.certificates.issued()
    return {
        "domains": [_document(services, name, owner, issued) for name, owner in names.items()],
        "acme_directory": authority.directory if authority else None,
    }


async def add_domain(call: Call) -> Domain:
    wanted = _wanted(await json_of(call, ADD))
    name, app = wanted.name, wanted.app
    if wanted.is_dashboard:
        call.principal.require("admin")
    ledger, deadline = call.services.ledger, change_deadline(call.services)
    await ledger.read_barrier(deadline=deadline)
    state = ledger.state
    if not app:
        if wanted.redirect and redirect_loops(state, public_names(state), name, wanted.redirect):
            raise UsageError(f"cannot redirect {name} to {wanted.redirect}", why="the redirects would form a loop")
        await claim_domain(ledger, wanted)
        await ledger.read_barrier(deadline=change_deadline(call.services))
        domain = _document(call.services, name, app, call.services.domains.certificates.issued())
        if wanted.is_dashboard and call.services.domains.authority() is None:
            domain["warnings"] = [NO_HTTPS]
        return domain
    if app not in state.apps:
        raise _no_app(app)
    if not serves_http(state, state.apps[app]):
        raise UsageError(f"cannot add a domain to app {app}", why="it is a worker or a service, and has no URL")
    url = preferred_url(call.services, app)
    await claim_domain(ledger, wanted)
    domain = _document(call.services, name, app, call.services.domains.certificates.issued())
    if access := access_note(call.services, app):
        domain["access"] = access
    if restart := restart_note(call.services, app, url):
        domain["restart"] = restart
    return domain


def _wanted(body: Mapping[str, Any]) -> AddDomain:
    name, app, target, is_hooks = _normalized(body["name"]), body.get("app"), body.get("redirect"), body.get("hooks")
    is_dashboard, is_inside = bool(body.get("dashboard")), bool(body.get("inside"))
    if sum(map(bool, (app, target, is_hooks, is_dashboard))) != 1:
        why = "exactly one of `app`, `redirect`, `hooks` and `dashboard` must be given"
        raise UsageError(f"cannot add domain {name}", why=why)
    if is_inside and not is_dashboard:
        hint = "to restrict an app, set `http.allow: [inside]` in its app.yaml"
        raise UsageError(f"cannot add domain {name}", why="only the dashboard can be limited by `inside`", hint=hint)
    if is_dashboard and not is_plain_host(name):
        why = "it needs a host name without a wildcard or a path"
        raise UsageError(f"cannot serve the dashboard at {name}", why=why)
    if is_hooks and not is_plain_host(name):
        raise UsageError(f"cannot receive webhooks at {name}", why="they need a host name without a wildcard or a path")
    if target and ("/" in name or "*" in target):
        why = "only a whole host can redirect, and its target cannot have a wildcard"
        raise UsageError(f"cannot redirect {name} to {target[:300]}", why=why)
    target = _normalized(target) if target else ""
    if split_domain(target)[0] == name:
        raise UsageError(f"cannot redirect {name} to {target}", why="the target must be another host")
    return AddDomain(name, app or "", True, target, bool(is_hooks), is_dashboard, is_inside)


async def remove_domain(call: Call) -> DomainRemoved:
    ledger, deadline = call.services.ledger, change_deadline(call.services)
    name, app = await _find(call, deadline)
    is_reserved = name in reserved_domains(ledger.state)
    if is_reserved or dashboard_domain(ledger.state, name):
        call.principal.require("admin")  # an app that got the name could show its own sign-in page
        if not call.is_set("release"):
            if not is_reserved:
                await ledger.propose(for_domains(AddDomain(name, "", True, is_reserved=True)), deadline=deadline)
            return {"name": name, "app": "", "reserved": True}
    if (source := source_of(ledger.state, name, app)) != "command":
        hint = how_to_free(ledger.state, name, app)
        why = f"the manifest of app {app} lists it" if source == "manifest" else "it comes from a wildcard suffix"
        raise RefusedError(f"cannot remove domain {name}", why=why, hint=hint, code="domain.configured")
    url, drop = app and preferred_url(call.services, app), DropDomain(name, ledger.state.domains.records[name].index)
    await ledger.propose(for_domains(drop), deadline=deadline)
    removed: DomainRemoved = {"name": name, "app": app}
    if restart := app and restart_note(call.services, app, url):
        removed["restart"] = restart
    return removed


async def retry_domain(call: Call) -> Domain:
    services, deadline = call.services, change_deadline(call.services)
    name, app = await _find(call, deadline)
    if (ordered := services.domains.order_name(split_domain(name)[0])) in services.ledger.state.domains.orders:
        await services.ledger.propose(for_domains(RetryOrder(ordered)), deadline=deadline)
    return _document(services, name, app, services.domains.certificates.issued())


async def _find(call: Call, deadline: float) -> tuple[str, str]:
    """Return the domain in the request's path, and its app."""
    name = _normalized(call.path("name"))
    await call.services.ledger.read_barrier(deadline=deadline)
    app = public_names(call.services.ledger.state).get(name)
    if app is None:
        raise MissingError(f"domain {name} not found", hint="see `freecloud domains list`")
    return name, app


def _normalized(text: str) -> str:
    try:
        return normalize_app_domain(text)
    except ValueError as error:
        raise UsageError(f"invalid domain {text[:300]!r}", why=str(error)) from error


def _no_app(name: str) -> MissingError:
    return MissingError(f"app {name!r} not found", hint="see `freecloud apps list`")


def _document(services: Services, name: str, app: str, issued: Mapping[str, Issued]) -> Domain:
    domain: Domain = {
        "name": name,
        "app": app,
        "source": source_of(services.ledger.state, name, app),
        "url": services.domains.url(name),
        "certificate": _certificate(services, split_domain(name)[0], issued),
    }
    if (record := services.ledger.state.domains.records.get(name)) is not None:
        if record.redirect:
            domain["redirect"] = record.redirect
        if record.is_hooks:
            domain["hooks"] = True
        if record.is_reserved:
            domain["reserved"] = True
        if (record.redirect and is_home_name(name)) or inside_domains(services.ledger.state, {name: app}):
            domain["inside"] = True
        if record.is_dashboard:
            domain["dashboard"], domain["inside"] = True, record.is_inside or is_home_name(name)
            domain["url"] = services.domains.url(name, is_https_only=True)
    return domain


def _certificate(services: Services, name: str, issued: Mapping[str, Issued]) -> Certificate:
    ordered = services.domains.order_name(name)
    stored = issued.get(ordered) or issued.get(certificate_for(name, issued) or name)
    order = services.ledger.state.domains.orders.get(ordered)
    expires_at = when(stored.not_after_ms) if stored else None
    found: Certificate = {
        "state": "off",
        "expires_at": expires_at,
        "next_attempt_at": None,
        "error": None,
        "hint": None,
    }
    if services.domains.authority() is None or name in reserved_domains(services.ledger.state):
        return found
    if order is not None and order.problem:
        found["error"], found["hint"] = order.detail, cure(order)
    is_waiting = order is not None and not order.running and order.next_ms > wall_ms()
    if order is not None and is_waiting:
        found["next_attempt_at"] = when(order.next_ms)
    if stored is not None:
        found["state"] = "valid" if wall_ms() < stored.not_after_ms else "expired"
        if order is None:
            found["next_attempt_at"] = when(stored.renew_ms)
    elif order is None and len(issued.keys() | services.ledger.state.domains.orders.keys()) >= CERTIFICATES_MAX:
        found["state"], found["hint"] = "failed", "remove a domain or an app that is not used"
        found["error"] = f"the mesh has reached its limit of {CERTIFICATES_MAX} certificates"
    else:
        found["state"] = "failed" if is_waiting else "pending"
    return found


OPERATIONS = (
    Operation("GET", "/v1/domains", "read", "List domains and their certificates", list_domains, Domains, query=LIST),
    Operation("POST", "/v1/domains", "deploy", "Add a domain", add_domain, Domain, ADD, adds=True),
    Operation(
        "DELETE", "/v1/domains/{name:path}", "deploy", "Remove a domain", remove_domain, DomainRemoved, query=REMOVE
    ),
    Operation(
        "POST", "/v1/domains/{name:path}/retry", "deploy", "Retry a failed certificate order", retry_domain, Domain
    ),
)
