"""Which app owns which host name, and the changes that make the domain records match the manifests. No I/O."""

from __future__ import annotations

from collections.abc import Container, Mapping

from consensus.ledger.features.domains import (
    DOMAINS_MAX,
    AddDomain,
    Change,
    Domain,
    DropDomain,
    NodeRecord,
    NodeSettings,
    SetNode,
    purpose_of,
)
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, Release, ReleaseState
from daemon.config.addresses import is_ip_address
from daemon.documents.domains import DomainSource
from mesh.errors import RefusedError
from mesh.home_names import is_home_name
from mesh.names import NodeId
from mesh.transports.address import parse_address
from scheduler.manifest.domain_names import DOMAIN_CHARACTERS_MAX, split_domain
from scheduler.manifest.manifest import AppKind, Manifest, decode_manifest
from scheduler.manifest.privacy import stated_manifest

CLAIM_S = 30.0
"""A deploy has this long to create its release after it has recorded a new domain."""


def live_releases(state: LedgerState, app: App) -> list[Release]:
    """Return the current release and, until that release is healthy, the one that it replaces."""
    numbers = (app.current,) if app.state is ReleaseState.STABLE else (app.current, app.previous_stable)
    releases = (state.releases.get((app.name, number)) for number in numbers)
    return [release for release in releases if release is not None]


def live_manifests(state: LedgerState, app: App) -> list[Manifest]:
    return [decode_manifest(release.manifest) for release in live_releases(state, app)]


def listed_domains(state: LedgerState, app: App) -> list[str]:
    """Return the domains that the app's live manifests list, in their order."""
    return list(dict.fromkeys(name for manifest in live_manifests(state, app) for name in manifest.domains))


def serves_http(state: LedgerState, app: App) -> bool:
    return any(manifest.kind is AppKind.WEB for manifest in live_manifests(state, app))


def is_public(state: LedgerState, name: str) -> bool:
    """Check whether an app of this name exists and gateways serve it."""
    app = state.apps.get(name)
    release = state.releases.get((name, app.current)) if app is not None else None
    manifest = decode_manifest(release.manifest) if release is not None else None
    return manifest is not None and manifest.public and manifest.kind is AppKind.WEB


def states_private(state: LedgerState, name: str) -> bool:
    """Check whether a live release of an app says `public: false`."""
    return any(stated_manifest(release).is_private for release in live_releases(state, state.apps[name]))


def inside_domains(state: LedgerState, owners: Mapping[str, str]) -> frozenset[str]:
    """Return those of these names at which outside visitors do not get the app, although it is the app's own."""
    not_public = {app for app in set(owners.values()) if app in state.apps and not is_public(state, app)}
    at_home = {name for name, app in owners.items() if app in not_public and is_home_name(name)}
    return private_domains(state, owners) | at_home


def private_domains(state: LedgerState, owners: Mapping[str, str]) -> frozenset[str]:
    """Return those of these names whose app says `public: false`, which closes them to other apps too."""
    not_public = {app for app in set(owners.values()) if app in state.apps and not is_public(state, app)}
    private = {app for app in not_public if states_private(state, app)}
    return frozenset(name for name, app in owners.items() if app in private)


def custom_domains(state: LedgerState) -> dict[str, str]:
    """Map each custom domain to its app, as the records will once the leader has reconciled them.

    A recorded owner keeps a domain for as long as it wants it, even if another app's manifest lists it too. The oldest
    record comes first, also on a node that has loaded the records from a snapshot.
    """
    listed = {name: listed_domains(state, app) for name, app in sorted(state.apps.items())}
    owners = {
        record.name: record.app
        for record in sorted(state.domains.records.values(), key=lambda record: record.index)
        if record.app in listed and (record.by_command or record.name in listed[record.app])
    }
    others = appless_domains(state)
    for app, names in listed.items():
        for name in names:
            if len(owners) + len(others) < DOMAINS_MAX and name not in others:
                owners.setdefault(name, app)
    return owners


def appless_domains(state: LedgerState) -> dict[str, Domain]:
    """Return the domains that redirect, receive webhooks, serve the dashboard or are reserved for it, by name."""
    return {name: record for name, record in state.domains.records.items() if not record.app}


def reserved_domains(state: LedgerState) -> set[str]:
    """Return the names that have served the dashboard, and that nothing else may have."""
    return {name for name, record in state.domains.records.items() if record.is_reserved}


def hooks_domain(state: LedgerState) -> str:
    """Return the oldest domain that receives Git webhooks, or ""."""
    records = (record for record in state.domains.records.values() if record.is_hooks)
    return min(((record.index, record.name) for record in records), default=(0, ""))[1]


def dashboard_domain(state: LedgerState, host: str) -> Domain | None:
    """Return the record of a host that serves the dashboard."""
    record = state.domains.records.get(host)
    return record if record is not None and record.is_dashboard else None


def node_records(state: LedgerState) -> list[NodeRecord]:
    """Return the settings of the current members, the most recently changed first."""
    if not state.domains.nodes:
        return []
    members = state.active_members()
    records = (record for record in state.domains.nodes.values() if record.node_id in members)
    return sorted(records, key=lambda record: -record.index)


def wildcard_suffixes(state: LedgerState) -> list[str]:
    """Return the suffixes that any member has configured. Every node serves all of them."""
    return sorted({record.settings.suffix for record in node_records(state)} - {""})


def public_names(state: LedgerState) -> dict[str, str]:
    """Map the custom domains, and each web app's name under each wildcard suffix, to their apps.

    A name may have a wildcard and a path. One without an app maps to "".
    """
    names = custom_domains(state) | dict.fromkeys(appless_domains(state), "")
    for suffix in wildcard_suffixes(state):
        for app in state.apps.values():
            if len(name := f"{app.name}.{suffix}") <= DOMAIN_CHARACTERS_MAX and serves_http(state, app):
                names.setdefault(name, app.name)
    return names


def source_of(state: LedgerState, name: str, app: str) -> DomainSource:
    if app in state.apps and name in listed_domains(state, state.apps[app]):
        return "manifest"
    record = state.domains.records.get(name)
    return "command" if record is not None and record.app == app and record.by_command else "suffix"


def how_to_free(state: LedgerState, name: str, app: str) -> str:
    if name in reserved_domains(state):
        return f"an admin can run `freecloud domains remove {name} --release`"
    return {
        "manifest": f"remove it from the app.yaml of {app} and deploy that app again",
        "command": f"run `freecloud domains remove {name}` first",
        "suffix": f"to free it, remove app {app} or change --domain-suffix",
    }[source_of(state, name, app)]


def domain_conflict(state: LedgerState, owners: Mapping[str, str], wanted: AddDomain) -> RefusedError | None:
    """Return the error for a domain that is not free, given the `public_names`.

    A host for webhooks or for the dashboard is never shared.
    """
    records, host = state.domains.records, split_domain(wanted.name)[0]
    is_whole = any(
        each.is_hooks or each.is_dashboard or each.is_reserved for each in (wanted, records.get(host, wanted))
    )
    for name in sorted(each for each in owners if split_domain(each)[0] == host) if is_whole else (wanted.name,):
        if (owner := owners.get(name)) is None or (wanted.is_dashboard and name in reserved_domains(state)):
            continue
        if (name, owner) != (wanted.name, wanted.app) or (
            not owner and purpose_of(records[name]) != purpose_of(wanted)
        ):
            use = f"belongs to app {owner}" if owner else records[name].use
            return RefusedError(f"domain {name} {use}", hint=how_to_free(state, name, owner), code="domain.taken")
    return None


def member_names(state: LedgerState) -> frozenset[str]:
    """Return the members' names, and the hosts of their addresses."""
    members = state.active_members().values()
    hosts = (parse_address(address).host for member in members for address in member.addresses)
    return frozenset(name.lower().removesuffix(".") for name in (*hosts, *(member.name for member in members)))


def gateway_hosts(state: LedgerState) -> dict[NodeId, str]:
    """Return the hosts of the gateways that serve their HTTPS URL themselves, and so need a certificate for it."""
    hosts = {}
    for record in node_records(state):
        for address in state.members[record.node_id].addresses if record.settings.https_port else ():
            if address.startswith("wss://") and not is_ip_address(host := parse_address(address).host):
                hosts[record.node_id] = host.removesuffix(".")
    return hosts


class PendingClaims:
    """Tracks the records that deploys made for releases that do not exist yet, and that the leader must not drop."""

    def __init__(self) -> None:
        self._expires: dict[Domain, float] = {}

    def observe(self, state: LedgerState, now: float) -> dict[str, float]:
        """Return the seconds left for each claim. A record stops being a claim once its app has owned the domain."""
        owners = custom_domains(state)
        self._expires = {
            record: now if owners.get(name) == record.app else self._expires.get(record, now + CLAIM_S)
            for name, record in state.domains.records.items()
            if not record.by_command
        }
        return {record.name: expires - now for record, expires in self._expires.items() if expires > now}


def reconcile_records(state: LedgerState, claimed: Container[str] = ()) -> list[Change]:
    """Return the changes that record new domains and drop those of removed apps, releases and members."""
    owners, records = custom_domains(state), state.domains.records
    changes: list[Change] = [
        DropDomain(name, record.index)
        for name, record in records.items()
        if record.app and owners.get(name) != record.app and name not in claimed
    ]
    for name, app in owners.items():
        if name not in claimed and (name not in records or records[name].app != app):
            changes.append(AddDomain(name, app, by_command=False))
    current = {record.node_id for record in node_records(state)}
    return changes + [SetNode(node_id, NodeSettings()) for node_id in state.domains.nodes if node_id not in current]
