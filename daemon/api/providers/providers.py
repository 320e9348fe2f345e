"""The list of supported hosting providers."""

from __future__ import annotations

from daemon.api.operations import Call, Operation
from daemon.documents.providers import HostingProviders
from scheduler.providers.catalog import PROVIDERS


async def list_providers(call: Call) -> HostingProviders:
    return {
        "providers": [
            {
                "name": each.name,
                "title": each.title,
                "hosts": each.hosts,
                "oauth": bool(each.oauth),
                "rotates": each.rotates,
                "token_page": each.token_page,
                "token_reach": each.token_reach,
                "sleeps": each.sleeps,
                "free_hours": each.free_hours,
            }
            for each in PROVIDERS.values()
        ]
    }


OPERATIONS = (
    Operation("GET", "/v1/providers", "read", "List the supported hosting providers", list_providers, HostingProviders),
)
