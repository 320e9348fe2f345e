"""`freecloud disk`: show what fills each node's disk, delete what can be spared, and move data to a second disk."""

from __future__ import annotations

import argparse
from collections import Counter
from typing import TYPE_CHECKING

from cli import output
from cli.commands import disk_move
from cli.options import about, client_of, common, verb, verbs
from daemon.base.sizes import format_size

if TYPE_CHECKING:
    from daemon.documents.disk import DataDisk, DiskPruned, DiskUsage, NodeDisk

MEASURE_S, PRUNE_S = 90.0, 900.0


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud disk")
    about(parser, "--only", "node", default="", metavar="NAME", help="measure only this node")
    common(parser, show, "freecloud disk")
    summary = "delete the caches and images that no rollback needs"
    pruning = verb(place, "prune", summary, prune, "freecloud disk prune")
    about(pruning, "--only", "node", metavar="NAME", help="delete only this node's caches, and all unused images")
    for action in pruning._actions:
        action.default = argparse.SUPPRESS  # keeps the value of a flag in front of the subcommand
    pruning.add_argument("--all", action="store_true", help="also delete what a rollback to an older release may need")
    summary = "move this node's volumes, files and PostgreSQL to a second disk"
    moving = verb(place, "move", summary, disk_move.run, "freecloud disk move /mnt/data/freecloud")
    for action in moving._actions:
        action.default = argparse.SUPPRESS
    disk_move.configure(moving)


def show(options: argparse.Namespace) -> int:
    usage: DiskUsage = client_of(options).call("GET", "/v1/disk", query={"node": options.only}, timeout=MEASURE_S)
    if options.json:
        output.result(usage)
    else:
        _print_sizes(usage)
        _print_prunable(usage)
        _print_warnings(usage, "measured")
    return 0 if usage["nodes"] else 1


def prune(options: argparse.Namespace) -> int:
    body = {"node": options.only, "all": options.all}
    pruned: DiskPruned = client_of(options).call("POST", "/v1/disk/prune", body=body, timeout=PRUNE_S)
    if options.json:
        output.result(pruned)
    else:
        for node in pruned["nodes"]:
            freed = f"freed {format_size(node['freed_bytes'])}" if node["freed_bytes"] else "nothing to delete"
            output.line(f"{node['node']}: {freed}")
        if pruned["image_bytes"]:
            size = format_size(pruned["image_bytes"])
            output.line(f"deleted {size} of unused images; the nodes free their copies within about an hour")
        _print_warnings(pruned, "pruned")
    has_failed = any(each["reason"] == "failed" for each in pruned["unanswered"])
    return 1 if has_failed or pruned["warnings"] or not pruned["nodes"] else 0


def _print_sizes(usage: DiskUsage) -> None:
    if not (nodes := usage["nodes"]):
        return
    sizes = [Counter({each["kind"]: each["size_bytes"] for each in node["kinds"]}) for node in nodes]
    rows = [
        [kind, *(format_size(own[kind]) if own[kind] else "-" for own in sizes)]
        for kind, _ in sum(sizes, Counter[str]()).most_common()
    ]
    rows.append(["total", *("over " * (not node["complete"]) + format_size(node["used_bytes"]) for node in nodes)])
    rows.append(["prunable", *(format_size(node["prunable_bytes"]) for node in nodes)])
    rows.append(["free", *map(_free, nodes)])
    if any(disks := [node.get("data_disk") for node in nodes]):
        rows.append(["data disk", *(disk["directory"] if disk else "-" for disk in disks)])
        rows.append(["data disk used", *(format_size(disk["used_bytes"]) if disk else "-" for disk in disks)])
        rows.append(["data disk free", *(_free(disk) if disk else "-" for disk in disks)])
    output.table(["kind", *(node["node"] for node in nodes)], rows)


def _free(disk: NodeDisk | DataDisk) -> str:
    return f"{format_size(disk['free_bytes'])} of {format_size(disk['size_bytes'])}"


def _print_prunable(usage: DiskUsage) -> None:
    some = usage["prunable_image_bytes"] + sum(node["prunable_bytes"] for node in usage["nodes"])
    most = usage["prunable_all_image_bytes"] + sum(node["prunable_all_bytes"] for node in usage["nodes"])
    text = f"`freecloud disk prune` would free {format_size(some) if some else 'nothing'}"
    if usage["prunable_image_bytes"]:
        text += f", including {format_size(usage['prunable_image_bytes'])} of unused images"
    if most > some:
        text += f"; with --all, {format_size(most)}"
    if usage["nodes"]:
        output.note(text)


def _print_warnings(result: DiskUsage | DiskPruned, participle: str) -> None:
    for node in result["nodes"]:
        for text in node["warnings"]:
            output.warn(f"{node['node']}: {text}")
    for each in result["unanswered"]:
        output.warn(f"{each['node']} was not {participle}: {each['text']}")
    for text in result["warnings"]:
        output.warn(text)
