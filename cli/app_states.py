"""The names under which people see an app's state. `dashboard/src/lib/appState.ts` must give the same ones."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from daemon.documents.apps import AppSummary

_NAMES = {"stable": "running", "healthy": "running", "rolling": "deploying"}


def state_name(value: str) -> str:
    """Translate the JSON state of a compose project, or the outcome of deploying one of its services."""
    return _NAMES.get(value, value)


def app_state(app: AppSummary) -> str:
    """Return one word for the state of an app's release and replicas."""
    if app["stopped"]:
        return "stopped"
    if app["state"] != "stable":
        return state_name(app["state"])
    if app["idle"]:
        return "idle"
    wanted, healthy, asleep = app["replicas"], app["healthy"], app["asleep"]
    if not wanted:
        return "stopped"
    if healthy + asleep >= wanted:
        return "running" if healthy else "asleep"
    return "degraded" if healthy + asleep else "down"
