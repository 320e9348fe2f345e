"""Describes the static sites that are published at providers."""

from __future__ import annotations

from consensus.ledger.ledger_state import LedgerState
from daemon.base.clock import when
from daemon.documents.apps import Site


def site_documents(state: LedgerState, app: str | None = None) -> list[Site]:
    """Describe the sites of one app, or all sites."""
    return [
        {
            "app": site.app,
            "provider": site.provider,
            "state": "live" if site.url else "incomplete",
            "url": site.url or None,
            "published_at": when(site.published_ms) if site.url else None,
            "name": site.name,
            "site_id": site.site_id or None,
            "workspace": site.workspace,
            "project": site.project or None,
        }
        for _, site in sorted(state.sites.records.items())
        if app in (None, site.app)
    ]
