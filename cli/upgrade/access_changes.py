"""Tells the owner how an upgrade changes who can reach what. It reads only what the API of the old nodes gives."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from cli.upgrade.database_changes import database_changes
from cli.upgrade.machines import Machine
from cli.upgrade.source import Source
from daemon.base.escaping import one_line
from mesh.errors import FailedError
from mesh.home_names import is_home_name

PRIVATE_BY_DEFAULT = 31
"""The feature level of the release that changes access."""

SHARES_LEVEL = 30

Get = Callable[[str], Any]
"""Returns an old node's answer to a GET request for a path."""

Document = Mapping[str, Any]


def access_changes(machines: Sequence[Machine], source: Source) -> list[str]:
    """Return one notice for each change, or none if no trusted node of an earlier release is left."""
    old = [each for each in machines if each.is_trusted and each.level < PRIVATE_BY_DEFAULT <= source.level]
    pending = [each for each in old if each.release != source.release]
    if not pending:
        return []

    def get(path: str) -> Any:
        return pending[0].call("get", path=path)["answer"]

    def query(sql: str) -> Any:
        return pending[0].call("select", sql=sql)["rows"]

    notices = []
    try:
        notices += closed_apps(get)
        notices += closed_domains(get)
        notices += narrowed_apps(get)
    except FailedError as error:  # an upgrade may be the cure for a node that does not answer
        notices.append(f"cannot tell which apps outside visitors will no longer reach: {error}")
    try:
        notices += database_changes(get, query, pending[0].level)
    except FailedError as error:
        notices.append(f"cannot tell which logins keep full access to a database: {error}")
    try:
        notices += closed_files(get) if pending[0].level >= SHARES_LEVEL else []
    except FailedError as error:
        notices.append(f"cannot tell which apps will no longer read root's private files: {error}")
    return [one_line(notice) for notice in notices]


def closed_apps(get: Get) -> list[str]:
    """Name each app that outside visitors will no longer reach somewhere, and the command that publishes it."""
    apps = [get(f"/v1/apps/{each['name']}") for each in get("/v1/apps")["apps"]]
    status = get("/v1/status")
    has_unchosen = _has_unchosen_node(status, apps)
    notices = []
    for app in apps:
        if _setting(app, "public") == "true":
            continue
        places = []
        if has_unchosen and app.get("urls") and _setting(app, "http.allow") != "inside":
            places.append(f"/apps/{app['name']}/")
        if has_unchosen:
            places += _open_ports(app)
        if places:
            notices.append(
                f"outside visitors will no longer reach {app['name']} at {', '.join(places)}; "
                f"to publish it, run `freecloud apps set {app['name']} public=true`"
            )
    return notices


def closed_domains(get: Get) -> list[str]:
    """Name the domains that will no longer open their app: those of a home network, and those with `public: false`."""
    owned: dict[str, list[str]] = {}
    for domain in get("/v1/domains")["domains"]:
        if domain["app"] and domain["source"] != "suffix":
            owned.setdefault(domain["app"], []).append(domain["name"])
    notices, uncertain = [], []
    for name, domains in owned.items():
        app = get(f"/v1/apps/{name}")
        if _setting(app, "public") == "true" or "`--expose all`" in app.get("access", ""):
            continue
        is_stored = any((each["key"], each["origin"]) == ("public", "stored") for each in app.get("settings", ()))
        closed = domains if is_stored else list(filter(is_home_name, domains))
        if closed:
            notices.append(
                f"outside visitors will no longer reach {name} at {', '.join(closed)}; "
                f"to publish it, run `freecloud apps set {name} public=true`"
            )
        if closed != domains and not app.get("project"):
            uncertain.append(name)  # the old API does not tell a stated `false` from the default
    if uncertain:
        notices.append(
            f"if the app.yaml of {' or '.join(uncertain)} says `public: false`, outside visitors will no longer reach "
            "that app at its domains; to keep them open, delete that line and deploy"
        )
    return notices


def closed_files(get: Get) -> list[str]:
    """Name the apps of each read-only share, and the command that lets them go on reading root's private files."""
    return [
        f"{', '.join(share['apps'])} will no longer read the files in {share['path']} that only root may read, if "
        f"{share['node']} runs as root and others may open that folder; to allow it, run "
        f"`find {shlex.quote(share['path'])} -user root ! -perm -o=r -exec chown 65533:65533 {{}} +` on {share['node']}"
        for share in get("/v1/folders")["shares"]
        if share["apps"] and not share["writable"]
    ]


def narrowed_apps(get: Get) -> list[str]:
    """Name the apps with `inside` in `http.allow`, which may refuse visitors whom they admit now.

    The old API tells neither a node's trusted proxies nor the ways by which its visitors come.
    """
    apps = [get(f"/v1/apps/{each['name']}") for each in get("/v1/apps")["apps"]]
    names = [app["name"] for app in apps if "inside" in _setting(app, "http.allow")]
    if not names:
        return []
    return [
        f"`inside` in the `http.allow` of {', '.join(names)} will no longer admit visitors who come from the router, "
        "as those at home do who open your public address, or from a range in --trusted-proxies; "
        "let your LAN's DNS give a node's own address, and name only the proxies themselves"
    ]


def _has_unchosen_node(status: Document, apps: Sequence[Document]) -> bool:
    """Check whether a node serves private apps to everyone although its owner has not chosen `--expose all`."""
    if status["node"].get("feature_level", 0) < PRIVATE_BY_DEFAULT - 1:  # it has no such setting
        return not status["node"]["addresses"]["ingress"].startswith(("127.", "[::1]"))
    if "exposure" in status:
        return True
    running = [app for app in apps if app.get("urls") and not app.get("stopped")]
    if any(not (_setting(app, "http.password") or _setting(app, "http.allow")) for app in running):
        return False
    # That field leaves out stopped apps and those with access rules. For these, 0.3.0 has only a sentence.
    sentences = " ".join(app.get("access", "") for app in apps)
    return " through " in sentences and "`--expose all`" not in sentences


def _open_ports(app: Document) -> list[str]:
    """List the published ports that accept outside clients now."""
    found = []
    for port in app.get("published", ()):
        is_loopback = (port["address"] or "").startswith(("127.", "[::1]"))
        if port["state"] == "open" and not (is_loopback or port.get("inside_only")):
            found.append(f"{port.get('protocol', 'tcp').upper()} port {port['port']}")
    return list(dict.fromkeys(found))


def _setting(app: Document, key: str) -> str:
    return next((str(each["value"]) for each in app.get("settings", ()) if each["key"] == key), "")
