"""Prints where an app's published ports are open."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from cli import output
from mesh.http.remote_urls import is_local_host

if TYPE_CHECKING:
    from daemon.documents.apps import PublishedPort

WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - nothing listens here


def print_published(app: str, ports: Sequence[PublishedPort]) -> None:
    """Print a table of the ports on each node, and say who can use them."""
    rows = [
        [each["address"] or f"?:{each['port']}", each["node"], str(each["app_port"]), each["state"], _detail(each)]
        for each in ports
    ]
    output.table(["published at", "node", "app port", "state", "detail"], rows)
    if any(each["state"] == "open" for each in ports):
        output.note(f"anyone who can reach an open address reaches {app}; the mesh asks for no password or token")


def _detail(port: PublishedPort) -> str:
    if port["state"] != "open":
        return port["detail"] if port["state"] == "closed" else "see the warning"
    host = (port["address"] or "").rpartition(":")[0].strip("[]")
    if host in WILDCARDS:
        return "at every address of its machine"
    return "only from its machine (see --ingress)" if is_local_host(host) else ""
