"""The findings of `freecloud doctor` about how visitors reach this node: redirect loops, and keepalived."""

from __future__ import annotations

import http.client
import re
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from daemon.client import Client
from mesh.errors import FreecloudError

if TYPE_CHECKING:
    from cli.documents import Finding
    from daemon.documents.ingress import Ingress, Keepalived

KEEPALIVED_CONFIG = Path("/etc/keepalived/keepalived.conf")
CONFIG_BYTES_MAX = 1 << 20
HEALTH_S = 3.0

RAW_SOCKETS = Path("/proc/net/raw")
VRRP = ":0070"
"""The end of a raw socket's local address for IP protocol 112."""

INSTANCE = re.compile(
    r"^\s*vrrp_instance\s+freecloud\s*\{.*?\bvirtual_ipaddress\s*\{\s*(?P<address>[^\s/}]+)(?P<prefix>/\d+)?",
    re.MULTILINE | re.DOTALL,
)


def loop_findings(client: Client) -> Iterator[Finding]:
    try:
        ingress: Ingress = client.get("/v1/ingress")
    except FreecloudError as error:
        yield _failed(f"cannot check for redirect loops: {error.what}", error.hint)
        return
    for loop in ingress["redirect_loops"]:
        text = f"{loop['app']} seems to be in a redirect loop for requests from {loop['peer'] or 'a trusted proxy'}"
        hint = "make the proxy send X-Forwarded-Proto, and the app trust that header"
        if peer := loop["peer"]:
            proxy = f"if {peer} is an HTTP proxy that appends to X-Forwarded-For"
            hint = f"{proxy}, restart the node with `--trusted-proxies {peer}`, and {hint}"
        yield _failed(f"{text}, last at {loop['at']}", hint)


def keepalived_findings(client: Client, named: Path | None) -> Iterator[Finding]:
    """Check this machine's keepalived, if its configuration has the instance that `nodes keepalived` prints."""
    path = named or KEEPALIVED_CONFIG
    try:
        with path.open(errors="replace") as file:
            text = re.sub(r"[#!].*", "", file.read(CONFIG_BYTES_MAX))
    except OSError as error:
        if named:
            yield _failed(f"cannot read {path}: {error.strerror}", "check --keepalived-config")
        elif not isinstance(error, FileNotFoundError):
            yield _passed(f"note: keepalived is not checked, because {path} is unreadable: {error.strerror}")
        return
    if (instance := INSTANCE.search(text)) is None:
        if named:
            yield _failed(f"{path} has no address for freecloud", "write it with `freecloud nodes keepalived ADDRESS`")
        return
    address = instance["address"]
    try:
        wanted: Keepalived = client.get("/v1/ingress/keepalived", address=address)
    except FreecloudError as error:
        yield _failed(f"keepalived: {error.what}" + (f": {error.why}" if error.why else ""), error.hint)
        return
    if difference := _difference(text, instance, wanted):
        cure = f"write it again with `freecloud nodes keepalived {address}`, and restart keepalived"
        yield _failed(f"{path} {difference}", cure)
    for warning in wanted["warnings"]:
        yield _failed(warning, "")
    yield _running()
    yield _held(wanted)


def _difference(text: str, instance: re.Match[str], wanted: Keepalived) -> str:
    if not re.search(rf"\binterface\s+{re.escape(wanted['interface'])}\s", instance[0]):
        return f"does not name the interface {wanted['interface']}"
    if wanted["health_url"] not in text:
        return f"does not check this node's ingress at {wanted['health_url']}"
    if instance["prefix"] not in (None, "/32"):
        return "does not add the address as a /32, so the node could take it for its own"
    return ""


def _running() -> Finding:
    """Look for keepalived's socket, which every user can see even where other users' processes are hidden."""
    try:
        sockets = RAW_SOCKETS.read_text().splitlines()[1:]
    except OSError as error:
        return _passed(f"note: cannot tell whether keepalived is running: {error.strerror}")
    if any(line.split()[1].endswith(VRRP) for line in sockets):
        return _passed("keepalived is running")
    return _failed("keepalived is not running", "start it with `sudo systemctl enable --now keepalived`")


def _held(wanted: Keepalived) -> Finding:
    address, holders = wanted["address"], wanted["holders"]
    if len(holders) > 1:
        hint = "let VRRP (IP protocol 112, to 224.0.0.18) pass between them, and give them one virtual_router_id"
        return _failed(f"the floating address {address} is on several nodes: {', '.join(holders)}", hint)
    where = f"is on {holders[0]}" if holders else "is on none of the nodes that responded"
    if problem := _health_problem(address, wanted["health_url"]):
        hint = "check that node's firewall and ingress port" if holders else "see `journalctl -u keepalived`"
        return _failed(f"the floating address {address} {where}, and does not serve: {problem}", hint)
    return _passed(f"the floating address {address} {where}, and serves")


def _health_problem(address: str, health_url: str) -> str:
    url = urlsplit(health_url)
    connection = http.client.HTTPConnection(address, url.port, timeout=HEALTH_S)
    try:
        connection.request("GET", url.path)
        status = connection.getresponse().status
    except (OSError, http.client.HTTPException) as error:
        return getattr(error, "strerror", None) or str(error)
    finally:
        connection.close()
    return "" if status == 200 else f"its health check returns {status}"


def _passed(text: str) -> Finding:
    return {"ok": True, "text": text, "hint": ""}


def _failed(text: str, hint: str) -> Finding:
    return {"ok": False, "text": text, "hint": hint}
