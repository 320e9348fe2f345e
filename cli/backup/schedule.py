"""`freecloud backup schedule set`, `change`, `show`, `run`, `resume` and `remove`."""

from __future__ import annotations

import argparse
import os
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from cli import confirmation, output
from cli.backup import location_flags, passphrase
from cli.options import about, client_of, duration_ms, home_of, node_of, verb, verbs
from daemon.base.sizes import format_size
from mesh.errors import ConflictError, FailedError, MissingError, RefusedError, UsageError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.backup_schedule import BackupSchedule, BackupScheduleState, StoredArchives

Period = Literal["keep_daily", "keep_weekly", "keep_monthly"]

PATH = "/v1/backup/schedule"
KEEP = 7
PERIODS: tuple[tuple[Period, str], ...] = (("keep_daily", "day"), ("keep_weekly", "week"), ("keep_monthly", "month"))
RETENTION: tuple[Literal["keep"] | Period, ...] = ("keep", *dict(PERIODS))
DELETIONS_SHOWN = 10
SET_S, LIST_S, POLL_S = 90.0, 45.0, 0.5
CA_CHARS_MAX = 16 * 1024

SET_EXAMPLE = r"""freecloud backup schedule set /mnt/backups --every 24h
  freecloud backup schedule set /mnt/backups --every 24h \
    --incremental --keep-weekly 4 --keep-monthly 12
  freecloud backup schedule set s3://backups/home/ \
    --endpoint https://s3.example.com \
    --cron "0 3 * * *" --timezone Europe/Berlin --keep 30"""


def configure(place: Any) -> None:
    summary = "back up the mesh regularly"
    inner = verbs(
        place.add_parser("schedule", help=summary, description=summary, allow_abbrev=False),
        "freecloud backup schedule show",
    )
    setter = verb(inner, "set", "test a destination, and set or replace the schedule", set_schedule, SET_EXAMPLE)
    setter.add_argument("location", help="a folder on the node, or s3://BUCKET/PREFIX/")
    _add_times_and_retention(setter, is_new=True)
    summary = "write to a restic repository, which stores only what has changed, and verify it weekly"
    setter.add_argument("--incremental", action="store_true", help=summary)
    node = "trusted node that makes the backups (default: this node for a folder, any for a bucket)"
    about(setter, "--on", "node", metavar="NODE", help=node)
    location_flags.add_s3_flags(setter)
    passphrase.add_flag(setter)
    summary = "change the times or the retention, and keep the rest"
    changer = verb(inner, "change", summary, change, "freecloud backup schedule change --every 12h --keep 14")
    _add_times_and_retention(changer, is_new=False)
    changer.add_argument("--yes", action="store_true", help="do not ask if a shorter retention deletes backups")
    verb(inner, "show", "show the schedule and its last results", show, "freecloud backup schedule show")
    runner = verb(inner, "run", "back up now, to the schedule's destination", run, "freecloud backup schedule run")
    runner.add_argument("--yes", action="store_true", help="do not ask before older archives are deleted")
    runner.add_argument("--no-wait", action="store_true", help="return without waiting for the backup")
    verb(inner, "resume", "start a schedule that a restore has paused", resume, "freecloud backup schedule resume")
    verb(inner, "remove", "stop scheduled backups, and keep the archives", remove, "freecloud backup schedule remove")


def _add_times_and_retention(parser: argparse.ArgumentParser, *, is_new: bool) -> None:
    every, zone = "interval, such as 24h", "time zone of --cron, such as Europe/Berlin"
    keep = "number of the newest scheduled backups to keep"
    if is_new:
        every, zone, keep = (
            f"{every}; the first backup starts now",
            f"{zone} (default: UTC)",
            f"{keep} (default: {KEEP})",
        )
    timing = parser.add_mutually_exclusive_group(required=is_new)
    timing.add_argument("--every", metavar="DURATION", help=every)
    timing.add_argument("--cron", metavar="EXPR", help='cron expression, such as "0 3 * * *"')
    parser.add_argument("--timezone", metavar="ZONE", help=zone)
    parser.add_argument("--keep", type=int, default=KEEP if is_new else None, metavar="N", help=keep)
    for name, unit in PERIODS:
        summary = f"also keep the last backup of each of N {unit}s"
        parser.add_argument(f"--{name.replace('_', '-')}", type=int, metavar="N", help=summary)


def _times_and_retention(options: argparse.Namespace) -> dict[str, Any]:
    every_s = None if options.every is None else duration_ms(options.every) // 1000
    return {"every_s": every_s} | {name: getattr(options, name) for name in ("cron", "timezone", *RETENTION)}


def set_schedule(options: argparse.Namespace) -> int:
    from cli.backup import incremental
    from daemon.backup.archiving import operations

    if node_of(options):
        hint = "run it on a trusted node's machine, for example over SSH"
        raise UsageError("`freecloud backup schedule set` does not work with a remote node", hint=hint)
    request = _times_and_retention(options) | {"node": options.on, "incremental": options.incremental}
    is_bucket, client = location_flags.is_s3(options), client_of(options)
    if options.location == "-":
        raise UsageError("scheduled backups cannot go to stdout", hint="name a folder, or s3://BUCKET/PREFIX/")
    operations.mesh_id(client)
    request |= _bucket(options) if is_bucket else {"location": os.path.abspath(options.location)}  # noqa: PTH100
    tested = _test_destination(options, client, request)  # before the passphrase is asked for
    key = incremental.key_for(options, tested["schedule"]["repository_salt"] or "", request["location"])
    request["key"] = f"{key.memory_kib}:{key.passes}:{key.salt.hex()}:{key.key.hex()}"
    _print(options, client.call("PUT", PATH, body=request, timeout=SET_S))
    output.note("keep the passphrase somewhere outside this mesh: a restore needs it, and the mesh cannot show it")
    return 0


def _test_destination(options: argparse.Namespace, client: Client, request: dict[str, Any]) -> Any:
    """Have the node test the destination. If that is a missing folder of this machine, offer to create it."""
    from cli.backup import folders

    try:
        return client.call("PUT", PATH, body=request | {"dry_run": True}, timeout=SET_S)
    except MissingError:
        is_here = options.on is None or options.on == client.get("/v1/status")["node"]["name"]
        if not is_here or location_flags.is_s3(options) or os.path.lexists(request["location"]):
            raise
    folders.offer_to_create(Path(request["location"]), home_of(options))
    return client.call("PUT", PATH, body=request | {"dry_run": True}, timeout=SET_S)


def change(options: argparse.Namespace) -> int:
    client, request = client_of(options), _times_and_retention(options)
    if all(value is None for value in request.values()):
        raise UsageError("nothing to change", hint="add --every, --cron, --timezone or --keep")
    retention: dict[str, int] = {name: request[name] for name in RETENTION if request[name] is not None}
    schedule = client.get(PATH)["schedule"]
    if schedule and not options.yes and any(count < schedule[name] for name, count in retention.items()):
        _confirm_retention(client.call("GET", f"{PATH}/archives", query=retention, timeout=LIST_S))
    _print(options, client.call("PATCH", PATH, body=request))
    return 0


def _confirm_retention(stored: StoredArchives) -> None:
    if not stored["expiring"]:
        return
    names = [each["name"] for each in stored["archives"] if each["expires_next"]][:DELETIONS_SHOWN]
    if rest := stored["expiring"] - len(names):
        names.append(f"{rest} more")
    loss = f"the schedule would keep {_retention(stored)}, so its next backup deletes {', '.join(names)}"
    confirmation.require_for_loss("a shorter retention", [loss], "Change it anyway?")


def show(options: argparse.Namespace) -> int:
    state: BackupScheduleState = client_of(options).get(PATH)
    _print(options, state)
    if (schedule := state["schedule"]) and schedule["problem"] and not options.json:
        output.warn("; ".join(filter(None, (schedule["problem"], schedule["hint"]))))
    return 0


def run(options: argparse.Namespace) -> int:
    client = client_of(options)
    if not options.yes:
        _confirm_deletions(client.call("GET", f"{PATH}/archives", timeout=LIST_S))
    state: BackupScheduleState = client.post(f"{PATH}/run")
    if not options.no_wait:
        state = _follow(client, state)
    _print(options, state)
    schedule = None if options.no_wait else state["schedule"]
    if schedule and (checked := schedule["last_verification"]) and checked["error"]:
        hint = "see `freecloud backup schedule show`"
        result = "is not verified" if checked.get("unfinished") else "failed its verification"
        raise FailedError(f"the backup was written, but {result}", why=checked["error"], hint=hint)
    return 0


def _confirm_deletions(stored: StoredArchives) -> None:
    from cli.providers import prompts

    if not stored["expiring"]:
        return
    names = [each["name"] for each in stored["archives"] if each["expires_next"]]
    which = names[0] if len(names) == stored["expiring"] == 1 else output.count(stored["expiring"], "old archive")
    effect = f"the schedule keeps {_retention(stored)}, so this backup deletes {which}"
    if not prompts.can_ask():
        hint = "pass --yes to go ahead, or use `freecloud backup create`, which deletes nothing"
        raise RefusedError("no backup was started", why=effect, hint=hint)
    output.warn(effect)
    if not prompts.confirm("Back up anyway?", default=False):
        raise RefusedError("no backup was started", why="the answer was no")


def _follow(client: Client, state: BackupScheduleState) -> BackupScheduleState:
    """Wait for the requested run. The mesh bounds the wait, because it fails a run that stalls or never starts."""
    before, progress = state["schedule"], output.Progress()
    assert before is not None
    try:
        while (schedule := state["schedule"]) is not None:
            if schedule["last_success"] not in (None, before["last_success"]):
                return state
            if schedule["failures"] > before["failures"] and (error := schedule["last_error"]):
                hint = "the mesh retries it; see `freecloud backup schedule show`"
                raise FailedError(f"the backup failed on {error['node']}", why=error["message"], hint=hint)
            if not (schedule["running"] or schedule["requested_at"]):
                break
            progress.show(_activity(schedule))
            time.sleep(POLL_S)
            state = client.get(PATH)
    finally:
        progress.end()
    raise ConflictError("the backup was cancelled", why="the schedule was replaced or removed")


def _activity(schedule: BackupSchedule) -> str:
    if (running := schedule["running"]) is None:
        return f"waiting for {schedule['node'] or 'a node'} to start the backup"
    text = f"backing up on {running['node']}"
    if (progress := schedule["progress"]) and progress["written_bytes"]:
        text += f", {format_size(progress['written_bytes'])} written: {progress['step']}".removesuffix(": ")
    return text


def resume(options: argparse.Namespace) -> int:
    _print(options, client_of(options).post(f"{PATH}/resume", timeout=SET_S))
    return 0


def remove(options: argparse.Namespace) -> int:
    state: BackupScheduleState = client_of(options).delete(PATH)
    if options.json:
        output.result(state)
    else:
        output.note("removed the backup schedule; its archives are kept")
    return 0


def _bucket(options: argparse.Namespace) -> dict[str, Any]:
    from cli.backup import s3_flags

    prefix, _ = s3_flags.resolve(options, writing=True, is_prefix=True)
    access, ca_pem = prefix.access, prefix.access.ca_pem
    if "session_token" in access.credential:
        output.warn("AWS_SESSION_TOKEN is set, so the credential is temporary; backups will fail when it expires")
    if len(ca_pem) > CA_CHARS_MAX:
        output.warn(f"AWS_CA_BUNDLE is larger than {CA_CHARS_MAX >> 10} KiB; the nodes will use their own certificates")
        ca_pem = ""
    return {"location": prefix.name, "settings": access.settings, "credential": access.credential, "ca_pem": ca_pem}


def _print(options: argparse.Namespace, state: BackupScheduleState) -> None:
    if options.json:
        output.result(state)
    elif (schedule := state["schedule"]) is None:
        output.note("no backup schedule; set one with `freecloud backup schedule set`")
    else:
        output.fields(_fields(schedule))
        for warning in schedule["last_success"]["warnings"] if schedule["last_success"] else ():
            output.warn(f"in the last backup: {warning}")


def _fields(schedule: BackupSchedule) -> dict[str, str]:
    every_s = schedule["every_s"]
    fields = {
        "location": schedule["location"] + (f" at {schedule['endpoint']}" if schedule["endpoint"] else ""),
        "when": f"every {_interval(every_s)}" if every_s else f"{schedule['cron']} ({schedule.get('timezone', 'UTC')})",
        "keep": _retention(schedule),
        "node": schedule["node"] or "any trusted node",
    }
    if is_incremental := schedule["incremental"]:
        fields["form"] = "incremental"
    if running := schedule["running"]:
        fields["running"] = f"on {running['node']} since {running['started_at']}"
    elif schedule.get("paused"):
        fields["next"] = "paused"
    elif schedule["node_removed"]:
        fields["next"] = "never, because the node was removed"
    else:
        fields["next"] = schedule["next_at"]
    if requested_at := schedule["requested_at"]:
        fields["requested"] = requested_at
    fields["last success"] = "none yet"
    if success := schedule["last_success"]:
        fields["last success"] = f"{success['started_at']} on {success['node']}, {format_size(success['size_bytes'])}"
        if (added_bytes := success["added_bytes"]) is not None:
            fields["last success"] += f", added {format_size(added_bytes)}"
        fields["last backup" if is_incremental else "last archive"] = success["location"]
    if verification := schedule["last_verification"]:
        outcome = "unfinished" if verification.get("unfinished") else "failed"
        result = f"{outcome}: {verification['error']}" if verification["error"] else "passed"
        fields["last verification"] = f"{verification['at']} on {verification['node']}, {result}"
    if error := schedule["last_error"]:
        fields["last error"] = f"{error['at']} on {error['node']}: {error['message']}"
    return fields


def _retention(policy: BackupSchedule | StoredArchives) -> str:
    """Describe what is kept."""
    newest = output.count(policy["keep"], "backup" if policy["incremental"] else "archive")
    periods = [output.count(policy[name], unit) for name, unit in PERIODS if policy[name]]
    return f"{newest}, and one each for {', '.join(periods)}" if periods else newest


def _interval(seconds: int) -> str:
    units = (("d", 86_400), ("h", 3600), ("m", 60), ("s", 1))
    return next(f"{seconds // length}{unit}" for unit, length in units if seconds % length == 0)
