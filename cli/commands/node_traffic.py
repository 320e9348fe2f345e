"""A hosted node's traffic in `nodes show`, and `nodes set --traffic-allowance`."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of
from daemon.client import segment
from mesh.sizes import format_decimal_size

if TYPE_CHECKING:
    from daemon.documents.nodes import Node, NodeTraffic


def traffic_fields(traffic: NodeTraffic) -> dict[str, str]:
    sent = "not counted yet"
    if traffic["counted_at"]:
        sent = f"{format_decimal_size(traffic['sent_bytes'])} sent this month (UTC), as of {traffic['counted_at']}"
    if traffic["partial"]:
        sent += "; without what its apps send themselves"
    if traffic["shared_bytes"] != traffic["sent_bytes"]:
        sent += f"; {format_decimal_size(traffic['shared_bytes'])} with its provider's other nodes"
    forecast = traffic["forecast_bytes"]
    return {
        "traffic": sent,
        "traffic forecast": "after an hour" if forecast is None else f"{format_decimal_size(forecast)} this month",
        "traffic allowance": _allowance(traffic),
    }


def _allowance(traffic: NodeTraffic) -> str:
    if (allowed := traffic["allowance_bytes"]) is None:
        return "no limit"
    text = f"{format_decimal_size(allowed)} a month, {100 * traffic['shared_bytes'] // allowed}% used"
    return text + "; it relays no repair or rebalancing" * traffic["repair_paused"]


def allowance_note(name: str, provider: str) -> str:
    """Tell the user of a new hosted node which traffic allowance is assumed."""
    from scheduler.providers.catalog import PROVIDERS

    command = f"`freecloud nodes set {name} --traffic-allowance SIZE`"
    if (known := PROVIDERS.get(provider)) is None or not known.free_traffic_bytes:
        return f"To be warned before its outbound traffic reaches a monthly limit, run {command}."
    free = format_decimal_size(known.free_traffic_bytes)
    return f"{known.title}'s free plan is assumed to allow {free} of traffic a month; if not, run {command}."


def set_allowance(options: argparse.Namespace) -> int:
    path = f"/v1/nodes/{segment(options.name)}/traffic-allowance"
    node: Node = client_of(options).post(path, {"allowance": options.traffic_allowance})
    if options.json:
        output.result(node)
    elif traffic := node["traffic"]:
        output.line(f"traffic allowance of {node['name']}: {_allowance(traffic)}")
    return 0
