"""Routes that record which static apps are published as sites at hosting providers. They never contact a provider."""

from __future__ import annotations

from consensus.ledger.features.sites import PutSite, RemoveSite, SiteRecord, for_sites, invalid_field
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.views.sites import site_documents
from daemon.documents.apps import SiteRecorded, Sites
from daemon.web.validation import schema
from mesh.errors import MissingError, UsageError
from scheduler.providers.catalog import find_provider

PUT = schema(
    ("name", "previous", "workspace"),
    name="string",
    previous="string",
    workspace="string",
    site_id="string",
    url="string",
    project="string",
)
REMOVE = schema((), name="string")


async def list_sites(call: Call) -> Sites:
    return {"sites": site_documents(call.services.ledger.state)}


async def put_site(call: Call) -> SiteRecorded:
    services, body = call.services, await json_of(call, PUT)
    provider = find_provider(call.path("provider"), "sites").name
    site_id, url, project = (body.get(key) or "" for key in ("site_id", "url", "project"))
    site = SiteRecord(call.path("app"), provider, body["name"], body["workspace"], site_id, url, project)
    if key := invalid_field(site):
        raise UsageError(f"invalid {key} of a site", why=f"got {getattr(site, key)[:100]!r}")
    await services.ledger.propose(for_sites(PutSite(site, body["previous"][:100])), deadline=change_deadline(services))
    return {"app": site.app, "provider": provider, "name": site.name}


async def remove_site(call: Call) -> SiteRecorded:
    services, deadline = call.services, change_deadline(call.services)
    await services.ledger.read_barrier(deadline=deadline)
    site = services.ledger.state.sites.records.get((call.path("app"), call.path("provider")))
    if site is None:
        what = f"app {call.path('app')[:100]!r} has no site at {call.path('provider')[:100]!r}"
        raise MissingError(what, hint="see `freecloud apps list`")
    change = RemoveSite(site.app, site.provider, call.query("name", site.name)[:100])
    await services.ledger.propose(for_sites(change), deadline=deadline)
    return {"app": site.app, "provider": site.provider, "name": site.name}


PATH = "/v1/sites/{provider}/{app}"

OPERATIONS = (
    Operation("GET", "/v1/sites", "read", "List the sites published at providers", list_sites, Sites),
    Operation("PUT", PATH, "admin", "Record a site at a provider", put_site, SiteRecorded, PUT, adds=True),
    Operation("DELETE", PATH, "admin", "Forget a site, without deleting it", remove_site, SiteRecorded, query=REMOVE),
)
