"""The findings of `freecloud doctor` about containers. They fail only if a deployed container needs this node."""

from __future__ import annotations

from typing import TYPE_CHECKING

from daemon.client import Client
from mesh.errors import FreecloudError

if TYPE_CHECKING:
    from cli.documents import Finding
    from daemon.documents.container_support import ContainerSupport, SetupStep

PROBE_S = 150.0
APPS_SHOWN = 5


def node_findings(client: Client) -> list[Finding]:
    """Have the node check itself, because a service may run as another user and under other limits."""
    try:
        support: ContainerSupport = client.call("GET", "/v1/containers/support", timeout=PROBE_S)
    except FreecloudError as error:
        return [{"ok": False, "text": f"cannot check the container tools: {error.what}", "hint": error.hint}]
    if support["available"]:
        return [_passed("containers run on this node"), *(step_finding(step, ok=True) for step in support["steps"])]
    if not (apps := support["needed_by"]):
        note = _passed("note: this node runs process apps, but no containers")
        return [note, *(step_finding(step, ok=True) for step in support["steps"])]
    more = f" and {len(apps) - APPS_SHOWN} more" if len(apps) > APPS_SHOWN else ""
    text = f"this node cannot run containers, but is needed for {', '.join(apps[:APPS_SHOWN])}{more}"
    failed: Finding = {"ok": False, "text": text, "hint": "fix the causes below"}
    return [failed, *(step_finding(step, ok=False) for step in support["steps"])]


def local_findings() -> list[Finding]:
    """Check this machine and this user, for a node that is not running."""
    from daemon.apps.images.setup_steps import local_steps

    is_ready, steps = local_steps()
    text = "this machine has what containers need" if is_ready else "note: a node here would run no containers"
    return [_passed(text), *(step_finding(step, ok=True) for step in steps)]


def _passed(text: str) -> Finding:
    return {"ok": True, "text": text, "hint": ""}


def step_finding(step: SetupStep, *, ok: bool) -> Finding:
    finding: Finding = {"ok": ok, "text": f"note: {step['text']}" if ok else step["text"], "hint": ""}
    if step["command"]:
        finding["command"] = step["command"]
        finding["hint"] = "" if ok else step["command"]
    return finding
