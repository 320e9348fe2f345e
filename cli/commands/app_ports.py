"""Prints where an app's published ports are open."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from cli import output
from mesh.http.remote_urls import is_local_host

if TYPE_CHECKING:
    from daemon.documents.apps import PlannedPort, PublishedPort

HEADINGS = ("published at", "node", "app port", "state", "detail")
DNS_PORT = 53
WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - nothing listens here


def print_published(app: str, ports: Sequence[PublishedPort]) -> None:
    """Print a table of the ports on each node, and say who can use them."""
    output.table(HEADINGS, [_row(each) for each in ports])
    _note_access(app, ports)


def print_published_by_app(ports: Mapping[str, Sequence[PublishedPort]]) -> None:
    """Print the ports of several apps in one table, after an empty line. Print nothing if they have none."""
    if rows := [[app, *_row(each)] for app, own in ports.items() for each in own]:
        output.line("")
        output.table(["app", *HEADINGS], rows)
        _note_access("its app", [each for own in ports.values() for each in own])


def show_planned(port: PlannedPort) -> str:
    """Write a port as a compose file does."""
    host, inner = port.get("host", ""), port["app_port"] or "PORT"
    return f"{f'[{host}]' if ':' in host else host}:{port['port']}:{inner}{_suffix(port)}".removeprefix(":")


def note_planned(ports: Sequence[PlannedPort]) -> None:
    """Name the ports that are open at fewer nodes, or to fewer clients, than the others."""
    opened = [each for each in ports if each.get("host") != "127.0.0.1"]
    if local := [each for each in opened if "protocol" in each or "host" in each or each["port"] == DNS_PORT]:
        output.note(f"open only on the node that runs the container: {', '.join(map(show_planned, local))}")
    if any(each["port"] == DNS_PORT for each in opened):
        output.note("port 53 answers only inside clients, unless that node has `--expose-dns all`")


def _suffix(port: PlannedPort | PublishedPort) -> str:
    return "/udp" if port.get("protocol") == "udp" else ""


def _row(port: PublishedPort) -> list[str]:
    address = (port["address"] or f"?:{port['port']}") + _suffix(port)
    return [address, port["node"], str(port["app_port"]), port["state"], _detail(port)]


def _note_access(app: str, ports: Sequence[PublishedPort]) -> None:
    opened = [each for each in ports if each["state"] == "open"]
    if any(not each.get("inside_only") for each in opened):
        output.note(f"anyone who can reach an open address reaches {app}; the mesh asks for no password or token")
    elif opened:
        reach = f"every inside visitor reaches {app} there, and the mesh asks for no password"
        is_dns = all(each.get("hides_dns") for each in opened)
        output.note(reach if is_dns else f"{reach}; `public: true` admits all others")


def _detail(port: PublishedPort) -> str:
    if port["state"] != "open":
        return port["detail"] if port["state"] == "closed" else "see the warning"
    host = (port["address"] or "").rpartition(":")[0].strip("[]")
    if port.get("inside_only") and (host in WILDCARDS or not is_local_host(host)):
        return "only for inside visitors (see --expose-dns)" if port.get("hides_dns") else "only for inside visitors"
    if host in WILDCARDS:
        return "at every address of its machine"
    return "only from its machine (see --ingress)" if is_local_host(host) else ""
