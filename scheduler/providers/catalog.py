"""The supported providers, and the facts about each that need no API call."""

from __future__ import annotations

import importlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Literal

from mesh.dataclass import dataclass
from mesh.errors import UsageError

if TYPE_CHECKING:
    from scheduler.providers.adapter import Adapter


@dataclass(frozen=True, slots=True)
class Provider:
    name: str
    title: str
    hosts: Literal["nodes", "sites"]
    oauth: Literal["pkce", "device", "ticket", ""]
    rotates: bool  # its API can create and revoke tokens
    token_page: str  # where a user creates a token
    token_reach: str  # completes "This token can ..."
    sleeps: bool = False  # it stops a free service that gets no traffic
    free_hours: int = 0  # awake hours per month, shared by all free services of a workspace
    free_traffic_bytes: int = 0  # outbound, per month and workspace; 0 if the provider bills all of it


PROVIDERS = {
    provider.name: provider
    for provider in (
        Provider(
            name="render",
            title="Render",
            hosts="nodes",
            oauth="",
            rotates=False,
            token_page="https://dashboard.render.com/u/settings#api-keys",
            token_reach="do everything that you can, in all of your Render workspaces",
            sleeps=True,
            free_hours=750,
            free_traffic_bytes=5_000_000_000,  # the Hobby plan's figure as other projects quote it; not confirmed
        ),
        Provider(
            name="railway",
            title="Railway",
            hosts="nodes",
            oauth="pkce",
            rotates=True,
            token_page="https://railway.com/account/tokens",
            token_reach="manage every project of the account or workspace that it was created for",
        ),
        Provider(
            name="fly",
            title="Fly.io",
            hosts="nodes",
            oauth="",
            rotates=True,
            token_page="https://fly.io/dashboard",
            token_reach="manage and pay for every app of its organization, or of all yours if it is a personal token",
        ),
        Provider(
            name="vercel",
            title="Vercel",
            hosts="sites",
            oauth="device",
            rotates=True,
            token_page="https://vercel.com/account/tokens",
            token_reach="manage every project of the account or team that it was created for",
        ),
        Provider(
            name="netlify",
            title="Netlify",
            hosts="sites",
            oauth="ticket",
            rotates=False,
            token_page="https://app.netlify.com/user/applications",
            token_reach="do everything that you can, in all of your Netlify teams",
        ),
    )
}

ALIASES = {"fly.io": "fly", "flyio": "fly"}


def find_provider(name: str, hosts: Literal["nodes", "sites", ""] = "") -> Provider:
    """Return the provider that a user named. With `hosts`, it must host that kind of thing."""
    key = name.strip().lower()
    provider = PROVIDERS.get(ALIASES.get(key, key))
    hint = f"choose one of {', '.join(each.name for each in PROVIDERS.values() if hosts in ('', each.hosts))}"
    if provider is None:
        raise UsageError(f"unknown provider {name[:40]!r}", hint=hint)
    if hosts == "nodes" and provider.hosts != hosts:
        why = f"it hosts static sites, with `freecloud deploy --provider {provider.name}`"
        raise UsageError(f"{provider.title} cannot run a node", why=why, hint=hint)
    if hosts == "sites" and provider.hosts != hosts:
        why = f"it runs nodes, with `freecloud nodes add --provider {provider.name}`"
        raise UsageError(f"cannot publish a static site at {provider.title}", why=why, hint=hint)
    return provider


def open_adapter(provider: str, token: Callable[[], str], workspace: str = "") -> Adapter:
    """Load a provider's adapter. It calls `token` for each request, so that an OAuth token can be refreshed."""
    module = importlib.import_module(f"scheduler.providers.{PROVIDERS[provider].name}")
    adapter: Adapter = module.ADAPTER(token, workspace)
    return adapter
