"""`freecloud apps`: list, inspect and manage deployed apps."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import output
from cli.app_states import app_state
from cli.commands import (
    app_copy,
    app_exec,
    app_history,
    app_packages,
    app_ports,
    app_removal,
    app_settings,
    app_uses,
    autoscaling,
    removed_apps,
)
from cli.commands.app_urls import usable_urls
from cli.commands.deploy_progress import follow_rollout
from cli.options import about, add_line_count, client_of, verb, verbs
from cli.providers import sites_apps
from cli.replica_scores import print_scores
from daemon.client import segment
from mesh.errors import FailedError, MissingError

if TYPE_CHECKING:
    from daemon.documents.apps import (
        App,
        AppReasons,
        Apps,
        AppStopped,
        AppSummary,
        CronJob,
        LogLine,
        PublishedApp,
        RestartLine,
        Run,
        Runs,
        Scaled,
    )
    from daemon.documents.ingress import LoggedRequest, RequestLine

STOP_TIMEOUT_S = 60.0


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud apps list")
    verb(place, "list", "list all apps", list_apps, "freecloud apps list")
    show = _named(place, "show", "show an app, its replicas and its settings", show_app, "freecloud apps show web")
    show.add_argument("--all", action="store_true", help="also show the settings that have their default value")
    summary, example = "change settings in a new release", "freecloud apps set web resources.memory=1Gi env.MODE=live"
    app_settings.configure_set(_named(place, "set", summary, app_settings.set_settings, example))
    summary, example = "remove settings in a new release", "freecloud apps unset web env.MODE"
    app_settings.configure_unset(_named(place, "unset", summary, app_settings.unset_settings, example))
    summary = "list an app's releases with their commits and changes"
    _named(place, "releases", summary, app_settings.list_releases, "freecloud apps releases web")
    _named(
        place, "packages", "list an app's packages from conda-forge", app_packages.run, "freecloud apps packages web"
    )
    _named(place, "stop", "stop an app's replicas and cron jobs", stop_app, "freecloud apps stop web")
    _named(place, "start", "start a stopped app", start_app, "freecloud apps start web")
    _named(place, "why", "explain the placement of an app's replicas", why_app, "freecloud apps why web")
    scale = _named(place, "scale", "change the number of replicas", scale_app, "freecloud apps scale web --replicas 5")
    scale.add_argument("--replicas", type=int, required=True, metavar="N", help="number of replicas to run")
    logs = _named(place, "logs", "show the logs of current and past replicas", logs_app, "freecloud apps logs web -f")
    logs.add_argument("-f", "--follow", action="store_true", help="keep printing new lines")
    add_line_count(logs)
    about(logs, "--replica", "replica", help="show only this replica")
    logs.add_argument(
        "--requests", action="store_true", help="show the app's HTTP requests instead; --lines is then their total"
    )
    back = _named(
        place, "rollback", "roll back to an earlier release", rollback_app, "freecloud apps rollback web --to 3"
    )
    back.add_argument("--to", type=int, metavar="RELEASE", help="release number (default: the last stable release)")
    secrets = back.add_mutually_exclusive_group()
    summary = "give the app's own secrets the values that this release last ran with"
    secrets.add_argument("--restore-secrets", action="store_true", help=summary)
    secrets.add_argument("--keep-secrets", action="store_true", help="keep their present values without asking")
    back.add_argument("--plan", action="store_true", help="show what would change and what stays, and change nothing")
    _named(place, "restart", "replace an app's replicas one by one", restart_app, "freecloud apps restart web")
    _named(place, "runs", "list recent release commands and cron runs", list_runs, "freecloud apps runs web")
    summary = "stop an app, and delete its releases and domains; its data stays"
    app_removal.configure(_named(place, "remove", summary, app_removal.run, "freecloud apps remove web --dry-run"))
    removed_apps.add_verbs(place)
    app_history.add_verbs(place)
    summary, example = "copy files to or from a replica", "freecloud apps cp web:/etc/app.ini ."
    app_copy.configure(verb(place, "cp", summary, app_copy.run, example))
    app_exec.configure(
        _named(
            place, "exec", "run a command in a replica's environment", app_exec.run, "freecloud apps exec web -- env"
        )
    )


def _named(place: Any, name: str, summary: str, run: Any, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, sites_apps.explaining_sites(run), example)
    about(parser, "app", "app", help="app name (see `freecloud apps list`)")
    return parser


def list_apps(options: argparse.Namespace) -> int:
    answer: Apps = client_of(options).get("/v1/apps")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            app["name"],
            app_state(app),
            str(app["release"]),
            f"{app['healthy']}/{app['replicas']}{output.asleep(app)}{autoscaling.bounds(app)}",
            _url(options, app),
        ]
        for app in answer["apps"]
    ]
    sites = answer["sites"]
    empty = "" if sites else "no apps; deploy one with `freecloud deploy`"
    output.table(["name", "state", "release", "healthy", "url"], rows, empty=empty)
    if rows and sites:
        output.line("")
    sites_apps.print_sites(sites)
    return 0


def _replicas(app: AppSummary) -> str:
    if app["stopped"]:
        return f"{app['replicas_at_start']} after `freecloud apps start {app['name']}`"
    return f"{app['healthy']} of {app['replicas']} healthy{output.asleep(app)}"


def _url(options: argparse.Namespace, app: AppSummary) -> str:
    if address := app.get("service"):
        return f"{address} (private)"
    if urls := usable_urls(options, app["urls"]):
        return urls[0]
    return f"{app['urls'][0]} (only on the node)" if app["urls"] else "-"


def show_app(options: argparse.Namespace) -> int:
    client = client_of(options)
    try:
        app: App = client.get(f"/v1/apps/{segment(options.app)}")
    except MissingError:
        if not (sites := sites_apps.sites_of(client, options.app)):
            raise
        return _show_sites(options, {"name": options.app, "sites": sites})
    if options.json:
        output.result(app)
        return 0
    output.fields(
        {
            "name": app["name"],
            **({"project": app["compose_project"]} if "compose_project" in app else {}),
            "state": app_state(app) + (f" ({app['reason']})" if app["reason"] else ""),
            "release": str(app["release"]),
            **app_settings.source_fields(app),
            **app_settings.image_fields(app),
            "replicas": _replicas(app),
            **autoscaling.fields(app),
            "url": _url(options, app),
            **app_uses.fields(app),
        }
    )
    rows = [
        [
            replica["id"],
            "asleep" if replica["asleep"] else replica["health"],
            str(replica["release"]),
            replica["node"],
            replica["zone"] or "-",
            str(replica["restarts"]),
            output.age(replica["age_s"]),
            replica["detail"] or replica["reason"],
        ]
        for replica in app["placed"]
    ]
    output.table(["replica", "health", "release", "node", "zone", "restarts", "updated", "detail"], rows)
    autoscaling.print_changes(app)
    _print_volumes(app)
    if published := app.get("published"):
        output.line("")
        app_ports.print_published(app["name"], published)
    if settings := app["settings"]:
        output.line("")
        app_settings.print_settings(settings, with_defaults=options.all)
    if jobs := app["cron"]:
        output.line("")
        _print_jobs(jobs)
    if runs := app["runs"]:
        output.line("")
        _print_runs(runs)
    if sites := app["sites"]:
        output.line("")
        sites_apps.print_sites(sites)
    for debt in app["debts"]:
        output.warn(debt)
    return 0


def _print_volumes(app: App) -> None:
    if volumes := app.get("volumes"):
        from cli.volumes.listing import print_volumes

        output.line("")
        print_volumes(volumes)


def _show_sites(options: argparse.Namespace, app: PublishedApp) -> int:
    if options.json:
        output.result(app)
    else:
        sites_apps.print_sites(app["sites"])
    return 0


def list_runs(options: argparse.Namespace) -> int:
    answer: Runs = client_of(options).get(f"/v1/apps/{segment(options.app)}/runs")
    if options.json:
        output.result(answer)
    else:
        _print_runs(answer["runs"])
    return 0


def _print_jobs(jobs: list[CronJob]) -> None:
    rows = [
        [job["name"], job["schedule"], job.get("timezone", "UTC"), job["next_at"] or "-", job["command"]]
        for job in jobs
    ]
    output.table(["cron job", "schedule", "time zone", "next run", "command"], rows)


def _print_runs(runs: list[Run]) -> None:
    rows = [
        [
            run["id"],
            run["state"],
            str(run["release"]),
            run["node"] or "-",
            run["scheduled_at"] or run["created_at"],
            output.age(run["duration_s"]),
            run["detail"] or "-",
        ]
        for run in runs
    ]
    headings = ["run", "state", "release", "node", "time", "took", "detail"]
    output.table(headings, rows, empty="no runs; they come from `release_command` and `cron` in app.yaml")


def restart_app(options: argparse.Namespace) -> int:
    progress = output.Progress()
    last: RestartLine | None = None
    event: RestartLine
    try:
        for event in client_of(options).lines("POST", f"/v1/apps/{segment(options.app)}/restart"):
            last = event
            if options.json:
                output.result(event)
            elif event["outcome"] is None:
                progress.show(event["text"])
    finally:
        progress.end()
    if last is None or last["outcome"] is None:
        raise FailedError("the daemon did not report the result of the restart", hint="see `freecloud apps list`")
    if last["outcome"] == "stalled" and not options.json:
        hint = f"it continues in the background; see `freecloud apps why {options.app}`"
        raise FailedError(last["text"], hint=hint)
    if not options.json:
        output.line(last["text"])
    return 0 if last["outcome"] == "restarted" else 1


def stop_app(options: argparse.Namespace) -> int:
    answer: AppStopped = client_of(options).post(f"/v1/apps/{segment(options.app)}/stop", timeout=STOP_TIMEOUT_S)
    state = "is stopped" if answer["changed"] else "was already stopped"
    if answer["stopping"]:
        state = f"is stopping, and {output.count(answer['stopping'], 'replica')} did not exit yet"
    back = f"`freecloud apps start {options.app}` brings back {output.count(answer['replicas_at_start'], 'replica')}"
    return _done(options, answer, f"{options.app} {state}; {back}")


def start_app(options: argparse.Namespace) -> int:
    return follow_rollout(options, client_of(options), f"/v1/apps/{segment(options.app)}/start", {})


def why_app(options: argparse.Namespace) -> int:
    answer: AppReasons = client_of(options).get(f"/v1/apps/{segment(options.app)}/why")
    if options.json:
        output.result(answer)
        return 0
    for text in answer["lines"]:
        output.sentence(text)
    if survival := answer.get("survival"):
        output.sentence(survival["summary"].partition(": ")[0] + ":" * bool(survival["obstacles"]))
        for each in survival["obstacles"]:
            output.sentence(f"{each['text']}; {each['cure']}", mark="  -")
    print_scores(answer["scores"])
    return 0


def scale_app(options: argparse.Namespace) -> int:
    path = f"/v1/apps/{segment(options.app)}/scale"
    answer: Scaled = client_of(options).post(path, {"replicas": options.replicas})
    doing = "is stopped, and will start with" if answer.get("stopped") else "is scaling to"
    return _done(options, answer, f"{options.app} {doing} {output.count(options.replicas, 'replica')}")


def rollback_app(options: argparse.Namespace) -> int:
    from cli.commands.app_rollback import roll_back

    return roll_back(options)


def logs_app(options: argparse.Namespace) -> int:
    query = {"follow": int(options.follow), "lines": options.lines, "replica": options.replica}
    if options.requests:
        return _print_requests(options, query)
    entry: LogLine
    for entry in client_of(options).lines("GET", f"/v1/apps/{segment(options.app)}/logs", query=query):
        if options.json:
            output.result(entry)
        else:
            output.line(entry["text"], mark=f"{entry['at']} {entry['replica'] or entry['node']}")
    return 0


def _print_requests(options: argparse.Namespace, query: dict[str, Any]) -> int:
    entry: RequestLine
    is_empty = True
    for entry in client_of(options).lines("GET", f"/v1/apps/{segment(options.app)}/requests", query=query):
        if options.json:
            output.result(entry)
        elif request := entry.get("request"):
            is_empty = False
            output.line(_request_text(request), mark=f"{request['at']} {entry['node']}")
        else:
            output.warn(f"{entry['node']}: {entry['warning']}")
    if is_empty and not options.json:
        output.note("no recent requests")
    return 0


def _request_text(request: LoggedRequest) -> str:
    asked = f"{request['client'] or '-'} {request['method']} {request['path']}"
    answered = f"{request['status'] or '-'} {request['sent_bytes']}B {request['duration_ms']:.1f}ms"
    return f"{asked} {answered} {request['replica'] or '-'}" + f" {request['end']}" * (request["end"] != "served")


def _done(options: argparse.Namespace, answer: Scaled | AppStopped, text: str) -> int:
    if options.json:
        output.result(answer)
    else:
        output.line(text)
    return 0
