"""`freecloud volumes snapshot`, `restore`, `move`, `recover`, `cancel` and `rm`."""

from __future__ import annotations

import argparse
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from cli import confirmation, output
from cli.options import client_of
from cli.volumes.names import path_of, split_name, whole_app
from daemon.base.sizes import format_size
from mesh.errors import FailedError

if TYPE_CHECKING:
    from daemon.documents.volumes import VolumeOperation, VolumeProgress, VolumesRemoved

SILENCE_S = 120.0
"""The node repeats its last line every 10 seconds."""

NOUNS = {"recover": "recovery", "convert": "conversion"}


def last_line(lines: Iterable[VolumeProgress], app: str, *, is_json: bool = False) -> VolumeProgress:
    """Show the progress of a snapshot or an operation, and return its result."""
    progress, last = output.Progress(), None
    try:
        for line in lines:
            if is_json and line != last:
                output.result(line)
            elif not is_json and line["phase"] != "done":
                progress.show(line["text"])
            last = line
    except KeyboardInterrupt:
        progress.end()
        if last is None or last["action"] != "snapshot":
            output.note(f"interrupted: {_what_continues(app, last)}")
        raise
    finally:
        progress.end()
    if last is None or last["phase"] != "done":
        raise FailedError("the daemon did not report the result", hint=f"see `freecloud volumes list {app}`")
    return last


def _what_continues(app: str, last: VolumeProgress | None) -> str:
    how = f"see `freecloud volumes list {app}`, or stop it with `freecloud volumes cancel {app}`"
    if last is None:
        return f"if the operation has begun, it continues; {how}"
    noun = NOUNS.get(last["action"], last["action"])
    if (last["action"], last["phase"]) == ("import", "saving"):
        return f"the import is complete, but has no snapshot yet; run `freecloud volumes snapshot {app}`"
    return f"the {noun} is complete" if last["phase"] in ("starting", "done") else f"the {noun} continues; {how}"


def follow(options: argparse.Namespace, app: str, lines: Iterable[VolumeProgress]) -> int:
    last = last_line(lines, app, is_json=options.json)
    if options.json:
        return 0
    downtime = "" if last["downtime_s"] is None else f"; the app was down for {output.age(last['downtime_s'])}"
    output.line(last["text"] + downtime)
    if last["replaced"]:
        name = app + f"/{last['volumes'][0]}" * (len(last["volumes"]) == 1)
        undo = f"freecloud volumes restore {name} {last['replaced']}"
        output.line(f"snapshot {last['replaced']} holds what was replaced; to go back, run `{undo}`")
    for warning in last["warnings"]:
        output.warn(warning)
    return 0


def _run(options: argparse.Namespace, app: str, action: str, body: dict[str, Any]) -> int:
    return follow(options, app, client_of(options).lines("POST", path_of(app, action), body=body, timeout=SILENCE_S))


def take_snapshot(options: argparse.Namespace) -> int:
    return _run(options, whole_app(options.app), "snapshots", {})


def restore(options: argparse.Namespace) -> int:
    app, name = split_name(options.volume)
    if confirmation.is_wanted(options):
        confirmation.require(f"Replace the content of {options.volume} with snapshot {options.snapshot}?")
    return _run(options, app, "restore", {"snapshot": options.snapshot, "volume": name})


def move(options: argparse.Namespace) -> int:
    body = {"node": options.to, "plain": True} if options.plain else {"node": options.to}
    return _run(options, whole_app(options.app), "move", body)


def recover(options: argparse.Namespace) -> int:
    app, body = whole_app(options.app), {"node": options.to, "force": options.force}
    if options.from_snapshot:
        body["from_snapshot"] = True
    if not options.yes:
        plan: VolumeProgress = client_of(options).post(path_of(app, "recover"), body | {"dry_run": True})
        confirmation.require_for_loss("a recovery", plan["warnings"], f"Recover {app} on {plan['node']}?")
        body["node"] = plan["node"]
    return _run(options, app, "recover", body)


def cancel(options: argparse.Namespace) -> int:
    app = whole_app(options.app)
    answer: VolumeOperation = client_of(options).post(path_of(app, "cancel"))
    if options.json:
        output.result(answer)
        return 0
    output.line(f"cancelled the {NOUNS.get(answer['action'], answer['action'])} of {app}; its volumes are unchanged")
    if answer["automatic"]:
        cause = "its node is draining" if answer["action"] == "move" else "the app has `failover`"
        if answer["action"] == "convert":
            output.warn("it begins again later, unless the volumes get `replicate: false`")
            return 0
        output.warn(f"it begins again in a minute, because {cause}")
    return 0


def remove(options: argparse.Namespace) -> int:
    (app, name), client = split_name(options.volume), client_of(options)
    path = path_of(app, "" if options.set_aside is None else "set-aside")
    query = {"volume": name, "id": options.set_aside if isinstance(options.set_aside, str) else None}
    if not options.yes:
        losses = [f"this permanently deletes {each}" for each in _removed(client.delete(path, dry_run=1, **query))]
        confirmation.require_for_loss("deleting data", losses, "Delete?")
    answer: VolumesRemoved = client.delete(path, **query)
    if options.json:
        output.result(answer)
    for each in () if options.json else _removed(answer):
        output.line(f"deleted {each}")
    return 0


def _removed(answer: VolumesRemoved) -> list[str]:
    app, snapshots = answer["app"], output.count(answer["snapshots"], "snapshot")
    return [
        *(
            f"{app}/{each['name']} ({format_size(each['used_bytes'])}) and its {snapshots}"
            for each in answer["volumes"]
        ),
        *(f"the set-aside folder {one['id']} of {app}/{one['name']} on {one['node']}" for one in answer["set_aside"]),
        *(f"the kept store {each['id']} of {app} on {each['node']}" for each in answer.get("kept_stores", ())),
    ]
