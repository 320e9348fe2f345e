"""Publishing a static app at a provider, and deleting it there.

A site's name ends with a random suffix, which the ledger records before the site is created. A site with that name
can therefore only be this mesh's own. Once the provider's id is known, only the id counts: the owner may rename the
site, and give its name to another.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING

from daemon.client import Client, segment
from daemon.providers.session import Connect, Progress, Session
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, MissingError, UsageError
from scheduler.providers.adapter import StaticHost
from scheduler.providers.catalog import PROVIDERS, find_provider

if TYPE_CHECKING:
    from daemon.documents.apps import Site, SiteRemoved

NAME_ATTEMPTS_MAX = 3


@dataclass(frozen=True, slots=True)
class SiteRequest:
    app: str
    files: Mapping[str, Path] = field(repr=False)  # by URL path, without the leading slash
    spa: bool = False
    project: str = ""


def list_sites(client: Client, app: str) -> list[Site]:
    """Return the sites of an app."""
    sites: list[Site] = client.get("/v1/sites")["sites"]
    return [site for site in sites if site["app"] == app]


def find_site(client: Client, app: str, provider: str) -> Site | None:
    return next((site for site in list_sites(client, app) if site["provider"] == provider), None)


def publish_site(client: Client, session: Session, request: SiteRequest, *, progress: Progress) -> str:
    """Publish the files and return the site's URL. A call after an interrupted one continues with the same site."""
    host, provider = _host_of(session), session.provider
    host.check_files(request.files)
    record = find_site(client, request.app, provider.name)
    workspace = host.select_workspace(record["workspace"] if record else "")
    name = record["name"] if record else ""

    def store(new_name: str, site_id: str = "", url: str = "") -> None:
        body = {"name": new_name, "previous": name, "workspace": workspace, "project": request.project}
        client.call("PUT", _path(request.app, provider.name), body=body | {"site_id": site_id, "url": url})

    site = host.find_site(name, record["site_id"] or "") if record else None
    if record and site is None:
        _check_workspace(record, workspace)
        if record["site_id"]:
            progress(f"{name} was deleted at {provider.title}, so the site gets a new name and URL")
    may_reuse_name, attempts = record is not None and not record["site_id"], 0
    while site is None:
        new_name = name if may_reuse_name else _new_name(request.app)
        store(new_name)
        name, may_reuse_name, attempts = new_name, False, attempts + 1
        progress(f"creating {name} at {provider.title}")
        try:
            site = host.create_site(name)
        except ConflictError as error:
            if error.stable_code != "site.name-taken" or attempts == NAME_ATTEMPTS_MAX:
                raise
            site = host.find_site(name)  # a concurrent deploy of this app may have created it
    store(name, site.id)
    site = host.publish(name, request.files, progress, spa=request.spa, site_id=site.id)
    store(name, site.id, site.url)
    return site.url


def remove_site(client: Client, connect: Connect, app: str, provider: str = "", *, progress: Progress) -> SiteRemoved:
    """Delete an app's site at the provider, then its record. The provider may be left out if there is only one."""
    record = record_of(client, app, provider)
    session = connect(record["provider"])
    host = _host_of(session)
    workspace = host.select_workspace(record["workspace"])
    if site := host.find_site(record["name"], record["site_id"] or ""):
        progress(f"deleting {record['name']} at {session.provider.title}")
        host.delete_site(record["name"], site.id)
    else:
        _check_workspace(record, workspace)
    client.delete(_path(app, record["provider"]), name=record["name"])
    return {"name": app, "provider": record["provider"], "deleted": site is not None}


def forget_site(client: Client, app: str, provider: str) -> SiteRemoved:
    """Drop the record of a site, and leave the site at the provider."""
    record = record_of(client, app, provider)
    client.delete(_path(app, record["provider"]), name=record["name"])
    return {"name": app, "provider": record["provider"], "deleted": False}


def record_of(client: Client, app: str, provider: str) -> Site:
    wanted = find_provider(provider, "sites") if provider else None
    sites = [site for site in list_sites(client, app) if wanted is None or site["provider"] == wanted.name]
    if not sites:
        where = wanted.title if wanted else "a provider"
        raise MissingError(f"app {app!r} is not published at {where}", hint="see `freecloud apps list`")
    if len(sites) > 1:
        raise UsageError(f"{app} is published at several providers", hint="name the provider")
    return sites[0]


def _check_workspace(record: Site, workspace: str) -> None:
    """Refuse to treat a site as deleted when the login merely cannot see it."""
    if workspace != record["workspace"]:
        app, provider = record["app"], PROVIDERS[record["provider"]]
        raise ConflictError(
            f"cannot reach {record['name']} at {provider.title}",
            why=f"it belongs to the team {record['workspace']}, which this login does not reach",
            hint=f"log in to that team with `freecloud auth login --provider {provider.name}`, "
            f"or leave the site there with `freecloud apps remove {app} --provider {provider.name} --forget`",
            code="site.other-team",
        )


def _new_name(app: str) -> str:
    """Make a name that is valid at every provider. Netlify gives a meaning to a double hyphen."""
    return "-".join([*filter(None, app[:28].split("-")), secrets.token_hex(4)])


def _host_of(session: Session) -> StaticHost:
    find_provider(session.provider.name, "sites")
    assert isinstance(session.adapter, StaticHost)
    return session.adapter


def _path(app: str, provider: str) -> str:
    return f"/v1/sites/{segment(provider)}/{segment(app)}"
