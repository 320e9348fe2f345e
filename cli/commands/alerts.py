"""`freecloud alerts`: the open alerts, or all recent ones, and whether they were delivered."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common

if TYPE_CHECKING:
    from daemon.documents.alerts import Alert, Alerts

COLOURS = {"critical": "red", "warning": "yellow"}


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("-a", "--all", action="store_true", help="also show recently resolved alerts")
    common(parser, run, "freecloud alerts --all")


def run(options: argparse.Namespace) -> int:
    found: Alerts = client_of(options).get("/v1/alerts", all=int(options.all))
    if options.json:
        output.result(found)
        return 0
    for position, alert in enumerate(found["alerts"]):
        if position:
            output.line("")
        _show(alert)
    if not found["alerts"]:
        output.note("no recent alerts" if options.all else "no open alerts")
    elif not found["destinations"]:
        output.note("alerts are not sent anywhere; to add a destination, see `freecloud telemetry add --help`")
    return 0


def _show(alert: Alert) -> None:
    is_resolved = alert["state"] == "resolved"
    mark, colour = ("resolved", "green") if is_resolved else (alert["severity"], COLOURS.get(alert["severity"], ""))
    output.sentence(alert["summary"], mark=f"{mark}:", colour=colour)
    details = {"alert": f"{alert['code']} {alert['subject']}".strip() + f" (id {alert['id']})"}
    details["opened"] = alert["opened_at"]
    if is_resolved:
        details["resolved"] = alert["resolved_at"] or "-"
    elif alert["state"] == "clearing":
        details["clearing"] = "the problem is gone; the alert resolves unless it returns"
    else:
        details["hint"] = alert["hint"]
    if alert["deliveries"]:
        details["delivery"] = "; ".join(
            f"{each['destination']}: {each['state']}" + (f" ({each['error']})" if each["error"] else "")
            for each in alert["deliveries"]
        )
    output.fields({f"  {name}": value for name, value in details.items()})
