"""Names what a restore leaves stopped or paused, and what the old mesh had that no archive holds."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from daemon.backup.archiving.archive import Entry
from daemon.backup.archiving.sections import Context

LEFT_BEHIND = "left_behind"
"""The entry in which `daemon.backup.left_behind` lists what the old mesh had and the archive lacks."""

FOLLOW = "git:follow:"
DNS_NAME = "dns:"

ADVICE = {
    "labels": "the labels of the old nodes are not restored ({}); set them with `freecloud nodes label`",
    "zones": "the zones of the old nodes are not restored ({}); start the new nodes with `--zone`",
    "part_time": "the part-time nodes of the old mesh ({}) are not restored; join them again with `--part-time`",
    "wait_for_both": "in the old mesh, writes waited for both of two nodes; run `freecloud nodes main --wait-for-both`",
    "expose_all": "the old nodes {} served private apps to everyone; the new ones do so only with `--expose all`",
    "standalone": "the hosted nodes {} were standalone; set that up again with `freecloud nodes standalone`",
    "allowances": "the traffic allowances of the hosted nodes {} are not restored; see `freecloud nodes set`",
    "acme_directories": "the old nodes got their certificates from {}; start the new ones with the same ACME settings",
    "invites": "the unused invites of the old mesh ({}) are not valid here; make new ones with `freecloud invite`",
    "sign_ins": "the browsers' sign-ins to the dashboard ({}) are not restored; sign in again",
    "share_links": "share links from version 0.3.0 or older do not work here; see `freecloud storage shares`",
    "host_folders": "the shared folders {} are not in the backup; apps wait until a node of that name shares them",
    "set_aside": "the set-aside folders of the volumes {} are not in the backup; they are only on the old nodes",
}
"""The warning for each field of a `LEFT_BEHIND` entry."""


def with_warnings(entries: Iterator[Entry], context: Context) -> Iterator[Entry]:
    """Yield the entries of the apps section that are to be restored, and then warn about what is left to the user."""
    apps: dict[str, dict[str, Any]] = {}
    followed: list[str] = []
    left_behind: dict[str, str] = {}
    for entry in entries:
        if entry.kind == LEFT_BEHIND:
            left_behind = entry.header
            continue
        yield entry
        if entry.kind == "release":
            apps[entry.header["app"]["name"]] = entry.header["app"]
        elif entry.kind == "secret" and entry.header["name"].startswith(FOLLOW):
            followed.append(entry.header["name"].removeprefix(FOLLOW))
        elif entry.kind == "secret" and entry.header["name"].startswith(DNS_NAME):
            name = entry.header["name"].removeprefix(DNS_NAME)
            context.warn(
                f"DNS updates of {name} are paused; once the old mesh is gone, run `freecloud dns add '{name}'`"
            )
    for field, advice in ADVICE.items():
        if left_behind.get(field):
            context.warn(advice.format(left_behind[field]))
    for name, app in apps.items():
        if app.get("is_stopped"):
            context.warn(f"app {name} is restored as stopped; start it with `freecloud apps start {name}`")
    for name in filter(apps.__contains__, followed):
        context.warn(
            f"deploys of {name} from its Git branch are paused; once the old mesh is gone, run `freecloud git resume "
            f"{name}`, and give the repository the webhook URL from `freecloud git show {name}` if it has a webhook"
        )
