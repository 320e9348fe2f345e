"""The findings of `freecloud doctor` about replicated volumes. They fail only if an app needs this node for one."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.commands.doctor_containers import APPS_SHOWN, step_finding
from daemon.client import Client
from mesh.errors import FreecloudError, MissingError

if TYPE_CHECKING:
    from cli.documents import Finding
    from daemon.documents.volumes import ReplicationSupport


def replication_findings(client: Client) -> list[Finding]:
    """Have the node check itself, because a service may run as another user and without access to devices."""
    try:
        support: ReplicationSupport = client.get("/v1/replication/support")
    except MissingError:
        return []  # a node of 0.3.0
    except FreecloudError as error:
        return [{"ok": False, "text": f"cannot check for replicated volumes: {error.what}", "hint": error.hint}]
    if not support["steps"]:
        return [{"ok": True, "text": "this node can mount replicated volumes", "hint": ""}]
    apps = support["needed_by"]
    summary: Finding = {"ok": True, "text": "note: this node cannot mount replicated volumes", "hint": ""}
    if apps:
        more = f" and {len(apps) - APPS_SHOWN} more" if len(apps) > APPS_SHOWN else ""
        text = f"this node cannot mount the replicated volumes of {', '.join(apps[:APPS_SHOWN])}{more}"
        summary = {"ok": False, "text": text, "hint": "fix the causes below"}
    return [summary, *(step_finding(step, ok=not apps) for step in support["steps"])]
