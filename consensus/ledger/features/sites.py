"""The cluster state for static sites that were published at hosting providers.

A site is recorded before it is created, so the mesh knows every site that an interrupted deploy may have left.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, Facts, conflict, done, refused, usage
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.versioned import Codec, Limits

PART = "sites"

SITES_LEVEL = 16
"""The first feature level that supports published sites."""

SITES_MAX = 1000

SITES = Codec(Limits(total_bytes_max=1 << 22))

_NAME = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_ID = r"[A-Za-z0-9_-]{0,128}"
_PATTERNS = {
    "app": _NAME,
    "provider": _NAME,
    "name": _NAME,
    "workspace": _ID,
    "site_id": _ID,
    "project": _ID,
    "url": r"(https?://[A-Za-z0-9][A-Za-z0-9.-]{0,252}(:[0-9]{1,5})?)?",
}


@dataclass(frozen=True, slots=True)
class SiteRecord:
    app: str
    provider: str
    name: str  # at the provider, when it was created
    workspace: str
    site_id: str = ""  # empty until the provider has confirmed its creation
    url: str = ""  # empty until a deploy has finished
    project: str = ""  # the project in which the app was detected; empty if it has a manifest
    published_ms: int = 0


@SITES.message("sites.put")
@dataclass(frozen=True, slots=True)
class PutSite:
    """The Raft entry that records an app's static site at a hosting provider. A site with a URL counts as deployed.

    It is a compare-and-set: the site recorded so far must have the name `previous` ("" if there is none).
    """

    site: SiteRecord
    previous: str


@SITES.message("sites.remove")
@dataclass(frozen=True, slots=True)
class RemoveSite:
    """The Raft entry that forgets an app's static site at a hosting provider, unless another site has replaced it."""

    app: str
    provider: str
    name: str


@SITES.message("sites.snapshot")
@dataclass(frozen=True, slots=True)
class SitesSnapshot:
    sites: tuple[SiteRecord, ...] = ()


def for_sites(change: PutSite | RemoveSite) -> ForPart:
    """Wrap a change about a published static site in an entry for the cluster state's Raft log."""
    return ForPart(PART, SITES.encode(change))


def invalid_field(site: SiteRecord) -> str:
    """Return the name of the first malformed field in a static site's record, or "" if all are valid."""
    return next((key for key, pattern in _PATTERNS.items() if not re.fullmatch(pattern, getattr(site, key))), "")


class SitesState:
    """The sub-state-machine for published static sites; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self._records: dict[tuple[str, str], SiteRecord] = {}
        self.records: Mapping[tuple[str, str], SiteRecord] = MappingProxyType(self._records)
        """Site records, by app and provider."""

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < SITES_LEVEL:
            return refused("upgrade-needed", "this mesh cannot record sites yet", hint="upgrade all nodes")
        try:
            change: object = SITES.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about sites cannot be read", str(error))
        match change:
            case PutSite(site=site, previous=previous):
                return self._put(site, previous, context)
            case RemoveSite(app=app, provider=provider, name=name):
                current = self._records.get((app, provider))
                if current is not None and current.name != name:
                    return _changed(current)
                self._records.pop((app, provider), None)
                return done()
        return refused("unreadable", f"{type(change).__name__} is not an entry about sites")

    def _put(self, site: SiteRecord, previous: str, context: Context) -> Result:
        if key := invalid_field(site):
            return usage(f"invalid {key} of a site")
        current = self._records.get((site.app, site.provider))
        if previous != (current.name if current else ""):
            return _changed(site)
        if current is None and len(self._records) >= SITES_MAX:
            return refused("limit.sites", f"the mesh has {SITES_MAX} published sites", hint="remove one first")
        site = replace(site, published_ms=context.time_ms if site.url else 0)
        if current is not None and current.name == site.name and not site.url:
            site_id = site.site_id or current.site_id
            site = replace(site, site_id=site_id, url=current.url, published_ms=current.published_ms)
        self._records[site.app, site.provider] = site
        return done()

    def snapshot(self, at: int) -> bytes:
        sites = tuple(self._records[key] for key in sorted(self._records))
        return SITES.encode(SitesSnapshot(sites)) if sites else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        sites = _read(payload).sites
        self._records.clear()
        self._records.update({(site.app, site.provider): site for site in sites})


def _changed(site: SiteRecord) -> Result:
    return conflict(f"cannot change the site of {site.app} at {site.provider}", "another command changed it meanwhile")


def _read(payload: bytes) -> SitesSnapshot:
    try:
        return SITES.decode(payload, SitesSnapshot) if payload else SitesSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the published sites", why=str(error)) from error
