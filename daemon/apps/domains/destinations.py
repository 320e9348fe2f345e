"""Derives from the cluster state where the ingress sends the requests for each domain. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.domains.ownership import live_manifests
from mesh.home_names import is_home_name
from scheduler.ingress.routes import AppMatch, Dashboard, Destination, Hooks, HostRedirect, Unrouted
from scheduler.manifest.domain_names import split_domain, wildcard_of


def destinations(
    state: LedgerState, names: Mapping[str, str], has_https: Callable[[str], bool]
) -> dict[str, Destination]:
    """Return the destination of each of these public names.

    Args:
        has_https: Returns whether this node serves a host, or a wildcard, over HTTPS.
    """
    found: dict[str, Destination] = {}
    hosts = {split_domain(name)[0] for name in names}
    for name, app in names.items():
        host, path = split_domain(name)
        if app:
            prefix = "" if not path or _keeps_path(state, name, app) else path
            found[name] = AppMatch(app, prefix.encode(), has_https(host))
        elif target := state.domains.records[name].redirect:
            target_host, target_path = split_domain(target)
            served = _served_as(target_host, hosts)
            found[name] = HostRedirect(target_host, target_path, bool(served), bool(served) and has_https(served))
        elif state.domains.records[name].is_dashboard:
            found[name] = Dashboard(has_https(host), state.domains.records[name].is_inside or is_home_name(name))
        elif state.domains.records[name].is_reserved:
            found[name] = Unrouted.RESERVED
        else:
            found[name] = Hooks(has_https(host))
    return found


def redirect_loops(state: LedgerState, names: Mapping[str, str], name: str, target: str) -> bool:
    """Check whether a new redirect from `name` to `target` would lead back to itself."""
    redirects = {each.name: each.redirect for each in state.domains.records.values() if each.redirect}
    redirects[name], known, seen = target, {*names, name}, set()
    while name in redirects and name not in seen:
        seen.add(name)
        host, path = split_domain(redirects[name])
        is_apps_path = any("/" in each and f"{host}{path}/".startswith(f"{each}/") for each in names)
        name = "" if is_apps_path else _served_as(host, known)
    return name in seen


def _served_as(host: str, hosts: Container[str]) -> str:
    """Return the host or the wildcard among `hosts` that covers a host, or ""."""
    return next((each for each in (host, wildcard_of(host)) if each in hosts), "")


def _keeps_path(state: LedgerState, name: str, app: str) -> bool:
    """Follow the current release, unless only the release that it replaces lists the domain."""
    manifests = live_manifests(state, state.apps[app])
    return any(each.keeps_path for each in ([each for each in manifests if name in each.domains] or manifests)[:1])
