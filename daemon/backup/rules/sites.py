"""Saves and restores the records of sites at hosting providers."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from consensus.ledger.features.sites import PutSite, SiteRecord, for_sites
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, required
from daemon.backup.target import commit

_SITE = dict.fromkeys(("app", "provider", "name", "workspace", "site_id", "url", "project"), "string")


def _read(context: BackupContext) -> Iterator[Record]:
    for _, site in sorted(context.core.ledger.state.sites.records.items()):
        place = {"provider": site.provider, "name": site.name, "workspace": site.workspace, "site_id": site.site_id}
        yield "site", {"app": site.app, **place, "url": site.url, "project": site.project}


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    site = SiteRecord(**fields)
    if (site.app, site.provider) not in context.core.ledger.state.sites.records:
        await commit(context.core, for_sites(PutSite(site, "")))
    return [
        f"the site {site.name} at {site.provider} is shared with the old mesh: deploying or removing it affects both"
    ]


async def _contents(context: BackupContext) -> dict[str, Iterable[str]]:
    return {"published sites": {app for app, _ in context.core.ledger.state.sites.records}}


RULES = BackupRules(
    read={Stage.AFTER_APPS: _read},
    steps={"site": Step(_restore, required(**_SITE))},
    contents=_contents,
)
