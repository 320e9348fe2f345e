"""`freecloud nodes`: who is there, how they are, and why we think so."""

from __future__ import annotations

import argparse
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

from cli import output
from cli.options import about, client_of, verb, verbs
from daemon.client import segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.nodes import (
        Node,
        NodeDraining,
        NodeLabels,
        NodeLeaving,
        NodeReached,
        NodeRemoved,
        Nodes,
        NodeStory,
    )


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud nodes list")
    verb(place, "list", "every member", list_nodes, "freecloud nodes list")
    show = verb(place, "show", "one member in full", show_node, "freecloud nodes show laptop")
    about(show, "name", "node", help="its name, or its id")
    why = verb(place, "why", "who thinks it is down, since when, by which probes", why_node, "freecloud nodes why pi")
    about(why, "name", "node", help="its name, or its id")
    remove = verb(place, "remove", "remove a member for good", remove_node, "freecloud nodes remove old-laptop")
    about(remove, "name", "node", help="its name, or its id")
    remove.add_argument("--force", metavar="NODE-ID", help="even if that leaves no quorum; type the node's id")
    drain = verb(place, "drain", "move its apps away, place nothing new", drain_node, "freecloud nodes drain pi")
    about(drain, "name", "node", help="its name, or its id")
    drain.add_argument("--off", action="store_true", help="take it back into service")
    drain.add_argument("--wait", action="store_true", help="until nothing is left there: then it can go for good")
    label = verb(place, "label", "set labels; an empty value removes", label_node, "freecloud nodes label pi disk=ssd")
    about(label, "name", "node", help="its name, or its id")
    label.add_argument("labels", nargs="+", metavar="K=V")
    reach = verb(place, "reach", "say where a node is now", reach_node, "freecloud nodes reach pi 192.168.1.12:6700")
    about(reach, "name", "node", help="its name, or its id")
    reach.add_argument("address", metavar="HOST:PORT", help="where it listens; for when all have moved at once")
    add = verb(place, "add", "make a node at a provider", add_node, "freecloud nodes add --provider render --token -")
    add.add_argument("--provider", required=True, help="who runs it")
    add.add_argument("--token", help='"-" reads it from stdin')


def list_nodes(options: argparse.Namespace) -> int:
    answer: Nodes = client_of(options).get("/v1/nodes")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            node["name"] + (" *" if node["self"] else ""),
            node["state"] if node["direct"] else f"{node['state']}, indirect",
            node["role"],
            node["zone"] or "-",
            node["addresses"]["mesh"] or "-",
            str(node["replicas"]),
            output.age(node["heard_s"]),
        ]
        for node in answer["nodes"]
    ]
    output.table(["name", "state", "role", "zone", "address", "apps", "heard"], rows)
    return 0


def show_node(options: argparse.Namespace) -> int:
    node: Node = client_of(options).get(f"/v1/nodes/{segment(options.name)}")
    if options.json:
        output.result(node)
        return 0
    output.fields(dict(_readable(key, value) for key, value in node.items()))
    return 0


def why_node(options: argparse.Namespace) -> int:
    answer: NodeStory = client_of(options).get(f"/v1/nodes/{segment(options.name)}/why")
    if options.json:
        output.result(answer)
        return 0
    output.sentence(answer["summary"])
    rows = [[entry["at"], entry["kind"], entry["by"] or "-", entry["text"]] for entry in answer["story"]]
    output.table(["at", "what", "by", "how"], rows)
    return 0


def remove_node(options: argparse.Namespace) -> int:
    answer: NodeRemoved = client_of(options).delete(f"/v1/nodes/{segment(options.name)}", force=options.force)
    return _done(options, answer, f"{answer['name']} was removed; its key is refused from now on")


def drain_node(options: argparse.Namespace) -> int:
    path = f"/v1/nodes/{segment(options.name)}/drain"
    if options.off and options.wait:
        raise UsageError("--wait is for a node that is to be empty, and --off takes it back")
    answer: NodeDraining = client_of(options).post(path, {"on": not options.off})
    if options.wait:
        return _wait_until_empty(options)
    return _done(options, answer, f"{answer['name']} is {'active again' if options.off else 'draining'}")


def _wait_until_empty(options: argparse.Namespace) -> int:
    """Show what is left there; whoever does not want to wait any longer leaves it draining."""
    progress = output.Progress()
    left: NodeLeaving
    try:
        for left in client_of(options).lines("GET", f"/v1/nodes/{segment(options.name)}/leaving"):
            what = f"{left['replicas']} replicas, {left['partitions']} partitions and {left.get('groups', 0)} groups"
            if left.get("pieces"):
                what = f"{left['pieces']} pieces that too few others have (see `freecloud storage check`)"
            progress.show(f"{left['name']}: {what} are left")
    finally:
        progress.end()
    return _done(options, left, f"{left['name']} is empty: `freecloud nodes remove {left['name']}` removes it")


def label_node(options: argparse.Namespace) -> int:
    path = f"/v1/nodes/{segment(options.name)}/labels"
    answer: NodeLabels = client_of(options).post(path, {"labels": options.labels})
    return _done(options, answer, f"{answer['name']}: {_text(answer['labels'])}")


def reach_node(options: argparse.Namespace) -> int:
    path = f"/v1/nodes/{segment(options.name)}/reach"
    answer: NodeReached = client_of(options).post(path, {"address": options.address})
    said = f"answers at {answer['address']}" if answer["changed"] else "answers already; nothing was changed"
    return _done(options, answer, f"{answer['name']} {said}")


def add_node(options: argparse.Namespace) -> int:
    raise UsageError("`nodes add` is not in this version", why="providers come with a later one")


def _done(options: argparse.Namespace, answer: Mapping[str, object], text: str) -> int:
    if options.json:
        output.result(answer)
    else:
        output.line(text)
    return 0


def _readable(key: str, value: object) -> tuple[str, str]:
    """A field of the API as a person reads it."""
    name = re.sub(r"_(bytes|s|percent)$", "", key).replace("_", " ")
    if isinstance(value, bool):
        return name, "yes" if value else "no"
    if key.endswith("_bytes") and isinstance(value, int):
        return name, f"{value / (1 << 30):.1f} GiB"
    if key.endswith("_s") and isinstance(value, int | float):
        return name, output.age(value)
    if key.endswith("_percent") and value is not None:
        return name, f"{value} %"
    return name, _text(value)


def _text(value: object) -> str:
    if isinstance(value, dict):
        return ", ".join(f"{key}={_text(item)}" for key, item in value.items()) or "-"
    if isinstance(value, list):
        return ", ".join(_text(item) for item in value) or "-"
    return "-" if value in (None, "") else str(value)
