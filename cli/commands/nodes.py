"""`freecloud nodes`: list and manage the nodes of the mesh, and explain their health."""

from __future__ import annotations

import argparse
import re
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from cli import output
from cli.commands.hosted import add_remove_flags, add_verbs, remove_node
from cli.commands.main_node import add_main_verb
from cli.commands.node_replacement import add_replace_verb
from cli.commands.node_roles import add_set_verb
from cli.commands.node_traffic import traffic_fields
from cli.options import Run, about, client_of, verb, verbose, verbs
from cli.versions import are_mixed, upgrade_text, version_text
from daemon.client import segment
from mesh.errors import UnavailableError, UsageError

if TYPE_CHECKING:
    from daemon.documents.ingress import Keepalived
    from daemon.documents.nodes import (
        Link,
        Links,
        Node,
        NodeDraining,
        NodeLabels,
        NodeLeaving,
        NodeLink,
        NodeReached,
        Nodes,
        NodeSleep,
        NodeStory,
    )

WAKE_POLL_S = 0.5

WAKE_S_MAX = 3600.0
"""The daemon gives up much sooner, after its limit `sleep_wake_s`."""

INTERNAL = ("age_s", "direct", "draining", "out", "source")
"""Fields that `nodes show` prints only with --verbose."""

LABELS = {
    "self": "this node",
    "takes_apps": "runs apps",
    "heard_s": "last seen",
    "age_s": "report age",
    "direct": "direct link",
    "out": "replicas moved",
    "source": "state source",
}


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud nodes list")
    listing = verb(place, "list", "list all nodes", list_nodes, "freecloud nodes list")
    listing.add_argument(
        "-v", "--verbose", action="store_true", help="show versions even if all nodes run the same one"
    )
    verbose(_named(place, "show", "show the details of a node", show_node, "laptop"))
    _named(place, "why", "explain a node's state and how it is reached", why_node, "pi")
    links = verb(place, "links", "list the connections between nodes", list_links, "freecloud nodes links")
    about(links, "name", "node", nargs="?", help="show only the links of this node")
    remove = _named(place, "remove", "remove a node from the mesh permanently", remove_node, "old-laptop")
    remove.add_argument(
        "--force", metavar="NODE-ID", help="remove it even if that loses quorum or data; give its ID to confirm"
    )
    add_remove_flags(remove)
    add_replace_verb(place)
    drain = _named(place, "drain", "move apps and data off a node", drain_node, "pi")
    drain.add_argument("--off", action="store_true", help="stop draining and return the node to service")
    drain.add_argument("--wait", action="store_true", help="wait until the node is empty")
    label = _named(place, "label", "set or remove labels of a node", label_node, "pi disk=ssd")
    label.add_argument("labels", nargs="+", metavar="K=V", help="label to set; an empty value removes it")
    reach = _named(place, "reach", "reconnect to a node at a new address", reach_node, "pi 192.168.1.12:6700")
    reach.add_argument("address", metavar="HOST:PORT", help="its new address, or a gateway's https:// URL")
    wake = _named(place, "wake", "wake a hosted node that is asleep", wake_node, "box")
    wake.add_argument("--no-wait", action="store_true", help="return at once instead of waiting until it is awake")
    summary = "print this node's keepalived configuration for a floating address"
    floating = verb(place, "keepalived", summary, print_keepalived, "freecloud nodes keepalived 192.168.1.50")
    floating.add_argument("address", metavar="ADDRESS", help="unused IPv4 address of the LAN, the same on every node")
    add_set_verb(place)
    add_main_verb(place)
    add_verbs(place)


def _named(place: Any, name: str, summary: str, run: Run, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, f"freecloud nodes {name} {example}")
    about(parser, "name", "node", help="node name or ID")
    return parser


def print_keepalived(options: argparse.Namespace) -> int:
    answer: Keepalived = client_of(options).get("/v1/ingress/keepalived", address=options.address)
    if options.json:
        output.result(answer)
        return 0
    for text in answer["text"].splitlines():
        output.line(text)
    for warning in answer["warnings"]:
        output.warn(warning)
    return 0


def list_nodes(options: argparse.Namespace) -> int:
    answer: Nodes = client_of(options).get("/v1/nodes")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            node["name"] + (" *" if node["self"] else ""),
            _state(node),
            _role(node),
            node["zone"] or "-",
            node["url"] or node["addresses"]["mesh"] or "-",
            str(node["replicas"]),
            output.age(node["heard_s"]),
            _link(node["link"]),
        ]
        for node in answer["nodes"]
    ]
    headings = ["name", "state", "role", "zone", "address", "replicas", "last seen", "link"]
    if options.verbose or are_mixed(answer["nodes"]):
        headings.append("version")
        for row, node in zip(rows, answer["nodes"], strict=True):
            row.append(version_text(node["version"], node["feature_level"]))
    output.table(headings, rows)
    if upgrade := answer["upgrade"]:
        states = {node["name"]: "asleep" if node["asleep"] else node["state"] for node in answer["nodes"]}
        output.note(f"upgrade: {upgrade_text(upgrade, states)}")
    return 0


def show_node(options: argparse.Namespace) -> int:
    node: Node = client_of(options).get(f"/v1/nodes/{segment(options.name)}")
    if options.json:
        output.result(node)
        return 0
    shown = {**node, "role": _role(node), "state": _state(node), "link": _link(node["link"])}
    hidden = ("asleep", "sleep", "traffic", "standalone", "part_time", *(() if options.verbose else INTERNAL))
    fields = dict(_readable(key, value) for key, value in shown.items() if key not in hidden)
    if bucket := node.get("standalone"):
        from cli.commands.standalone import bucket_fields

        fields |= bucket_fields(bucket)
    fields |= _sleep_fields(sleep) if (sleep := node["sleep"]) else {}
    output.fields(fields | (traffic_fields(traffic) if (traffic := node["traffic"]) else {}))
    return 0


def _sleep_fields(sleep: NodeSleep) -> dict[str, str]:
    state: str = "did not wake" if sleep["state"] == "failed" else sleep["state"]
    if sleep["since"]:
        state += f" {'at' if sleep['state'] == 'failed' else 'since'} {sleep['since']}"
    if sleep["kept_awake_by"]:
        state += f"; a {sleep['kept_awake_by']} keeps it awake"
    hours = f"about {sleep['awake_hours']:.1f} this month (UTC)"
    if sleep["free_hours"]:
        hours += f"; this mesh has used {sleep['shared_hours']:.1f} of the workspace's {sleep['free_hours']} free hours"
    if (forecast := sleep["forecast_hours"]) is not None:
        hours += f"; forecast for this node: {forecast:.0f}"
    return {"sleep": state, **({"woken because": sleep["reason"]} if sleep["reason"] else {}), "awake hours": hours}


def wake_node(options: argparse.Namespace) -> int:
    client, path = client_of(options), f"/v1/nodes/{segment(options.name)}"
    node: Node = client.post(f"{path}/wake", {})
    if options.no_wait and node["state"] not in ("alive", "draining"):
        return _done(options, node, f"{node['name']} is waking")
    progress, until = output.Progress(), time.monotonic() + WAKE_S_MAX
    try:
        while node["state"] not in ("alive", "draining"):
            if _sleep_state(node) in ("failed", "") or time.monotonic() >= until:
                hint = f"check its service at the provider, and see `freecloud nodes why {node['name']}`"
                raise UnavailableError(f"{node['name']} did not wake", hint=hint, code="node.wake-failed")
            progress.show(f"waking {node['name']}; its provider may take a minute to start it")
            time.sleep(WAKE_POLL_S)
            node = client.post(f"{path}/wake", {}) if _sleep_state(node) == "asleep" else client.get(path)
    finally:
        progress.end()
    return _done(options, node, f"{node['name']} is awake")


def _sleep_state(node: Node) -> str:
    return sleep["state"] if (sleep := node["sleep"]) else ""


def _state(node: Node) -> str:
    if node["asleep"]:
        return _sleep_state(node) or "asleep"
    return node["state"] if node["direct"] else f"{node['state']}, indirect"


def _role(node: Node) -> str:
    if node["part_time"]:
        return "part-time" if node["role"] == "observer" else f"{node['role']}, part-time"
    return "untrusted" if node["role"] == "guest" else node["role"]


def why_node(options: argparse.Namespace) -> int:
    answer: NodeStory = client_of(options).get(f"/v1/nodes/{segment(options.name)}/why")
    if options.json:
        output.result(answer)
        return 0
    output.sentence(answer["summary"])
    if hint := answer.get("hint"):
        output.sentence(hint)
    output.fields(_connection_fields(answer))
    rows = [[entry["at"], entry["kind"], entry["by"] or "-", entry["text"]] for entry in answer["story"]]
    output.table(["time", "event", "reporter", "detail"], rows)
    return 0


def _connection_fields(answer: NodeStory) -> dict[str, str]:
    link, unused = answer["link"], answer["unused"]
    fields = {"link": _link(link) if link else "none"} if link or unused else {}
    if link and link["address"]:
        fields["link"] += f", to {link['address']}"
    for reason in unused:
        hint = f" (hint: {reason['hint']})" if reason["hint"] else ""
        fields[f"no {reason['transport']} from {reason['node']}"] = reason["why"] + hint
    return fields


def _link(link: NodeLink | None) -> str:
    if link is None:
        return "-"
    return _transport(link) if link["rtt_ms"] is None else f"{_transport(link)}, {_round_trip(link['rtt_ms'])}"


def _transport(link: NodeLink | Link) -> str:
    return f"relay via {link['via']}" if link["via"] else link["transport"]


def _round_trip(rtt_ms: float | None) -> str:
    return "-" if rtt_ms is None else f"{rtt_ms:.1f} ms"


def list_links(options: argparse.Namespace) -> int:
    answer: Links = client_of(options).get("/v1/links", node=options.name)
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            link["node"],
            link["peer"],
            "relayed" if link["relayed"] else "direct",
            _transport(link),
            _round_trip(link["rtt_ms"]),
        ]
        for link in answer["links"]
    ]
    output.table(["node", "peer", "path", "transport", "round trip"], rows)
    if answer["silent"]:
        output.note(f"links may be missing: no response from {', '.join(answer['silent'])}")
    if skipped := len(answer["not_asked"]):
        output.note(f"links may be missing: skipped {output.count(skipped, 'node')}; name a node to see its links")
    return 0


def drain_node(options: argparse.Namespace) -> int:
    path = f"/v1/nodes/{segment(options.name)}/drain"
    if options.off and options.wait:
        raise UsageError("--wait and --off cannot be used together")
    answer: NodeDraining = client_of(options).post(path, {"on": not options.off})
    for warning in answer["warnings"]:
        output.warn(warning)
    if options.wait:
        return _wait_until_empty(options, answer["warnings"])
    return _done(options, answer, f"{answer['name']} is {'active again' if options.off else 'draining'}")


def _wait_until_empty(options: argparse.Namespace, warned: list[str]) -> int:
    """Show what is left there; whoever does not want to wait any longer leaves it draining."""
    progress = output.Progress()
    left: NodeLeaving
    try:
        for left in client_of(options).lines("GET", f"/v1/nodes/{segment(options.name)}/leaving"):
            counts = {
                "app replica": left["replicas"],
                "volume": left["volumes"],
                "file partition": left["partitions"],
                "Raft group": left["groups"],
                "SQL shard": left["shards"],
                "PostgreSQL member": int(bool(left["postgres"])),
            }
            what = ", ".join(output.count(number, noun) for noun, number in counts.items() if number) or "nothing"
            if left["pieces"]:
                what = (
                    f"{output.count(left['pieces'], 'chunk')} with too few other copies (see `freecloud storage check`)"
                )
            for warning in left["warnings"]:
                if warning not in warned:
                    progress.end()
                    output.warn(warning)
            warned = left["warnings"]
            step = f" ({left['postgres']})" if left["postgres"] else ""
            progress.show(f"draining {left['name']}: {what} left{step}")
    finally:
        progress.end()
    for notice in left.get("removal_notices", ()):
        if notice not in warned:
            output.warn(f"if you remove it: {notice}")
    return _done(options, left, f"{left['name']} is empty; remove it with `freecloud nodes remove {left['name']}`")


def label_node(options: argparse.Namespace) -> int:
    path = f"/v1/nodes/{segment(options.name)}/labels"
    answer: NodeLabels = client_of(options).post(path, {"labels": options.labels})
    return _done(options, answer, f"{answer['name']}: {_text(answer['labels'])}")


def reach_node(options: argparse.Namespace) -> int:
    path = f"/v1/nodes/{segment(options.name)}/reach"
    answer: NodeReached = client_of(options).post(path, {"address": options.address})
    said = f"is reachable at {answer['address']}" if answer["changed"] else "is already reachable; nothing was changed"
    return _done(options, answer, f"{answer['name']} {said}")


def _done(options: argparse.Namespace, answer: Mapping[str, object], text: str) -> int:
    if options.json:
        output.result(answer)
    else:
        output.line(text)
    return 0


def _readable(key: str, value: object) -> tuple[str, str]:
    """A field of the API as a person reads it."""
    name = LABELS.get(key) or re.sub(r"_(bytes|s|percent)$", "", key).replace("_", " ")
    if isinstance(value, bool):
        return name, "yes" if value else "no"
    if key.endswith("_bytes") and isinstance(value, int):
        return name, f"{value / (1 << 30):.1f} GiB"
    if key.endswith("_s") and isinstance(value, int | float):
        return name, output.age(value)
    if key.endswith("_percent") and value is not None:
        return name, f"{value}%"
    return name, _text(value)


def _text(value: object) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{key}={_text(item)}" for key, item in value.items()) or "-"
    if isinstance(value, list):
        return ", ".join(_text(item) for item in value) or "-"
    return "-" if value in (None, "") else str(value)
