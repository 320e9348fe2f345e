"""The autoscaling parts of the output of `freecloud apps list` and `freecloud apps show`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli import output

if TYPE_CHECKING:
    from daemon.documents.apps import App, AppSummary, AutoscaleSignal

CHANGES_SHOWN = 5


def bounds(app: AppSummary) -> str:
    """Return the text that follows the count of an autoscaled app's replicas."""
    settings = app["autoscale"]
    return f" (autoscale {settings['min']}-{settings['max']})" if settings else ""


def fields(app: App) -> dict[str, str]:
    """Return the settings and the current signals, if the app autoscales."""
    settings, autoscaler = app["autoscale"], app.get("autoscaler")
    if not settings or not autoscaler:
        return {}
    targets = [
        f"{name} {value:g}{unit}"
        for name, value, unit in (
            ("requests", settings["requests"], ""),
            ("cpu", settings["cpu_percent"], "%"),
            ("memory", settings["memory_percent"], "%"),
        )
        if value
    ]
    seconds = settings["cooldown_s"]
    cooldown = f"{seconds:g}s" if seconds % 60 else f"{seconds / 60:g}m"
    found = {
        "autoscale": f"{settings['min']} to {settings['max']} replicas; {', '.join(targets)}; cooldown {cooldown}",
        "load": ", ".join(map(_signal, autoscaler["signals"])) + " (per replica)" if autoscaler["signals"] else "",
        "note": "; ".join(autoscaler["notes"]),
    }
    return {key: text for key, text in found.items() if text}


def _signal(signal: AutoscaleSignal) -> str:
    name, value = signal["name"], signal["value"]
    if value is None:
        return f"{name} not measured"
    return f"{name} {round(value, 1):g}" if name == "requests" else f"{name} {value:.0f}%"


def print_changes(app: App) -> None:
    """Print the latest changes; `apps why` prints all that are kept."""
    changes = app["autoscaler"]["changes"][:CHANGES_SHOWN] if "autoscaler" in app else []
    if changes:
        output.line("")
        rows = [[each["at"], str(each["before"]), str(each["after"]), each["reason"]] for each in changes]
        output.table(["scaled at", "from", "to", "reason"], rows)
