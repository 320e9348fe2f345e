"""Prints who can reach an app, its port, the services that it uses, and the apps that use it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from daemon.documents.apps import App, SharedNetwork, UsedService


def fields(app: App) -> dict[str, str]:
    """Return the lines for `apps show`. A web app's port matters only if another app uses it."""
    found = {
        "access": app.get("access", ""),
        "port": str(app["port"] or "") if app["kind"] == "service" or app["used_by"] else "",
        **_findings(app),
        "processes": ", ".join(app.get("processes", ())),
        "process of": app.get("main_app", ""),
        "uses": ", ".join(map(_used, app["uses"])),
        "networks": describe_networks(app.get("networks", ())),
        "internal": "it reaches only the apps that it uses and those on its networks" if app.get("internal") else "",
        "used by": ", ".join(app["used_by"]),
    }
    return {label: text for label, text in found.items() if text}


def describe_networks(networks: Iterable[SharedNetwork]) -> str:
    return "; ".join(f"{each['name']} ({', '.join(each['apps'])})" for each in networks)


def _findings(app: App) -> dict[str, str]:
    if (found := app.get("found")) is None:
        return {}
    kinds = {"web": "web (found by the node)", "worker": "worker (it has not listened)", None: ""}
    return {
        "kind": kinds[found["kind"]],
        "listens on": f"its own port {found['port']} instead of $PORT" if found["port"] else "",
    }


def how_to_reach(app: str, address: str) -> str:
    """Explain how to connect to a service at NAME:PORT."""
    proxy = f"`freecloud proxy {app} {address.rpartition(':')[2]}`"
    return f"it has no URL; apps with `uses: [{app}]` connect to {address}, and {proxy} brings it to this machine"


def _used(used: UsedService) -> str:
    address = used["host"] + (f":{used['port']}" if used["port"] else "")
    notes = [*([f"app {used['app']}"] if used["app"] != used["host"] else []), *filter(None, [used["problem"]])]
    return f"{address} ({' '.join(notes)})" if notes else address
