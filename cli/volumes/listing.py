"""`freecloud volumes list` and `snapshots`."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of
from cli.volumes.names import path_of, whole_app
from daemon.base.sizes import format_size

if TYPE_CHECKING:
    from daemon.documents.volumes import SetAsideFolder, Volume, VolumeCopy, Volumes, VolumeSnapshots


def list_volumes(options: argparse.Namespace) -> int:
    app = None if options.app is None else whole_app(options.app)
    answer: Volumes = client_of(options).get("/v1/volumes", app=app)
    if options.json:
        output.result(answer)
        return 0
    print_volumes(answer["volumes"])
    if folders := answer["set_aside"]:
        output.line("")
        output.table(["set aside", "id", "node", "since", "size", "expires"], [*map(_set_aside_row, folders)])
    if stores := answer.get("kept_stores"):
        output.line("")
        rows = [[each["app"], each["id"], each["node"], each["since"], each["reason"]] for each in stores]
        output.table(["kept store", "id", "node", "since", "reason"], rows)
    if folders or stores:
        output.note("see --set-aside of `freecloud volumes export` and `freecloud volumes rm`")
    return 0


def _set_aside_row(folder: SetAsideFolder) -> list[str]:
    size = "-" if folder["size_bytes"] is None else format_size(folder["size_bytes"])
    name = f"{folder['app']}/{folder['name']}"
    return [name, folder["id"], folder["node"], folder["since"], size, folder["expires_at"] or "never"]


def print_volumes(volumes: Sequence[Volume]) -> None:
    rows = [
        [
            f"{volume['app']}/{volume['name']}",
            volume["node"] or "-",
            format_size(volume["used_bytes"]) + (f" of {format_size(size)}" if (size := volume["size_bytes"]) else ""),
            str(volume["snapshot"] or "-"),
            "never" if volume["saved_age_s"] is None else f"{output.age(volume['saved_age_s'])} ago",
            volume["state"].replace("-", " ") + (f" ({volume['detail']})" if volume["detail"] else ""),
        ]
        for volume in volumes
    ]
    headings = ["volume", "node", "used", "snapshot", "saved", "state"]
    if any(volume["mounted_by"] for volume in volumes):
        headings.insert(-1, "mounted by")
        for row, volume in zip(rows, volumes, strict=True):
            row.insert(-1, ", ".join(volume["mounted_by"]) or "-")
    if any("replication" in volume for volume in volumes):
        headings.insert(2, "replicated")
        for row, volume in zip(rows, volumes, strict=True):
            row.insert(2, "yes" if "replication" in volume else "no")
    output.table(headings, rows, empty="no volumes; they come from `volumes` in app.yaml")
    _print_replication(volumes)


def _print_replication(volumes: Sequence[Volume]) -> None:
    apps = {volume["app"]: volume["replication"] for volume in volumes if "replication" in volume}
    if apps:
        output.line("")
        rows = [_copy_row(app, copy) for app, replication in apps.items() for copy in replication["copies"]]
        output.table(["store", "node", "role", "behind", "round trip", "state"], rows)
        output.line("")
    for app, replication in apps.items():
        output.line(f"{app}: {replication['summary']}; its stores take about {format_size(replication['disk_bytes'])}")
    for volume in volumes:
        if why := volume.get("why_not_replicated"):
            output.line(f"{volume['app']}/{volume['name']} is not replicated: {why}")


def _copy_row(app: str, copy: VolumeCopy) -> list[str]:
    behind = "-" if copy["lag_frames"] is None else output.count(copy["lag_frames"], "frame")
    round_trip = "-" if copy["round_trip_ms"] is None else f"{copy['round_trip_ms']} ms"
    problem = f" ({copy['problem']})" if copy["problem"] else ""
    return [app, copy["node"], copy["role"], behind, round_trip, copy["state"].replace("-", " ") + problem]


def list_snapshots(options: argparse.Namespace) -> int:
    app = whole_app(options.app)
    answer: VolumeSnapshots = client_of(options).get(path_of(app, "snapshots"))
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            str(snapshot["number"]),
            snapshot["created_at"],
            "before " * (snapshot["reason"] in ("deploy", "restore")) + snapshot["reason"],
            ", ".join(f"{part['name']} ({format_size(part['size_bytes'])})" for part in snapshot["volumes"]),
        ]
        for snapshot in answer["snapshots"]
    ]
    output.table(["snapshot", "time", "reason", "volumes"], rows, empty=f"{app} has no snapshots")
    return 0
