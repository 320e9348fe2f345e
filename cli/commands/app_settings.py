"""`freecloud apps set`, `unset` and `releases`, and the settings that `apps show` prints."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli import output
from cli.commands.deploy_progress import add_page_check_flag, follow_rollout
from cli.consent import add_detach_flag, warn_of_detached
from cli.options import client_of
from cli.project.env_file import read_env_files
from daemon.client import segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.apps import App, ReleaseDetails, Releases, Setting, SettingsPlan

SHOWN_DEFAULTS = ("resources.cpu", "resources.memory", "resources.disk")
ORIGINS = {"manifest": "app.yaml"}
HIDDEN = "(hidden)"
COMMIT_DIGITS = 12
DIGEST_CHARACTERS = len("sha256:") + 12


def configure_set(parser: argparse.ArgumentParser) -> None:
    settings = parser.add_argument("settings", nargs="+", metavar="KEY=VALUE", help="a key of app.yaml and its value")
    settings.required = False  # with nargs="*", argparse would refuse settings that follow a flag
    parser.add_argument("--unset", action="append", metavar="KEY", help="also unset this setting in the same release")
    summary = "remove this setting or section, also if app.yaml or detection gives it a value"
    parser.add_argument("--remove", action="append", metavar="KEY", help=summary)
    summary = "set the variables of this .env file as secrets of the app; a later file wins"
    parser.add_argument("--env-file", action="append", metavar="FILE", help=summary)
    parser.add_argument("--remove-secret", action="append", metavar="NAME", help="remove this secret of the app")
    parser.add_argument("--plan", action="store_true", help="show what would change, and change nothing")
    add_page_check_flag(parser)
    add_detach_flag(parser)


def configure_unset(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("keys", nargs="+", metavar="KEY", help="a key of app.yaml, or a section such as autoscale")
    add_page_check_flag(parser)
    add_detach_flag(parser)


def set_settings(options: argparse.Namespace) -> int:
    values: dict[str, str] = {}
    for place, argument in enumerate(options.settings or (), 1):
        key, equals, value = argument.partition("=")
        if not key or not equals:  # not quoted, because it may be the rest of a variable's value
            hint = 'quote a value that has spaces, as in command="python app.py"'
            raise UsageError(f"setting {place} does not have the form KEY=VALUE", hint=hint)
        values[key] = value
    secrets = read_env_files([Path(name) for name in options.env_file or ()])
    request = {
        "set": values,
        "unset": options.unset or [],
        "remove": options.remove or [],
        "secrets": secrets,
        "remove_secrets": options.remove_secret or [],
    }
    if not any(request.values()):
        raise UsageError("no setting to change", hint="give KEY=VALUE, such as resources.memory=512Mi")
    return _plan(options, request) if options.plan else _change(options, request)


def _plan(options: argparse.Namespace, request: dict[str, Any]) -> int:
    plan: SettingsPlan = client_of(options).post(f"/v1/apps/{segment(options.app)}/settings/plan", request)
    if options.json:
        output.result(plan)
        return 0
    changes = [change["text"] for change in (*plan["changes"], *plan["secrets"])]
    output.line(f"{plan['app']}: compared with release {plan['base']}")
    for text in (*(changes or ["nothing changes"]), *plan["notices"]):
        output.line(f"  {text}")
    warn_of_detached(plan.get("detached", ()))
    return 0


def unset_settings(options: argparse.Namespace) -> int:
    if named := [key.partition("=")[0] for key in options.keys if "=" in key]:
        raise UsageError("`apps unset` takes no values", hint=f"write only {named[0]}")
    return _change(options, {"unset": options.keys})


def _change(options: argparse.Namespace, request: dict[str, Any]) -> int:
    return follow_rollout(options, client_of(options), f"/v1/apps/{segment(options.app)}/settings", request)


def print_settings(settings: list[Setting], *, with_defaults: bool) -> None:
    rows = [
        [each["key"], ORIGINS.get(each["origin"], each["origin"]), HIDDEN if each["value"] is None else each["value"]]
        for each in settings
        if with_defaults or each["origin"] != "default" or each["key"] in SHOWN_DEFAULTS
    ]
    output.table(["setting", "from", "value"], rows)


def commit_of(release: App | ReleaseDetails) -> str:
    """Abbreviate a release's commit; return "" if it has none."""
    commit = (release["commit"] or "")[:COMMIT_DIGITS]
    return f"{commit} (dirty)" if commit and release["dirty"] else commit


def described(release: App | ReleaseDetails) -> str:
    """Return the subject and the author of a release's commit, or ""."""
    details = release.get("commit_details")
    return f'"{details["subject"]}" by {details["author"]}' if details and details["author"] else ""


def source_fields(app: App) -> dict[str, str]:
    """Return the lines of `apps show` for the commit and the followed branch."""
    fields = {"commit": f"{commit_of(app)} {described(app)}".strip()}
    if (branch := app.get("follows")) is not None:
        pause = f", paused ({branch['paused']})" if branch["paused"] else ""
        fields["follows"] = f"{branch['branch']} of {branch['url']}{pause}"
    return {name: text for name, text in fields.items() if text}


def list_releases(options: argparse.Namespace) -> int:
    answer: Releases = client_of(options).get(f"/v1/apps/{segment(options.app)}/releases")
    if options.json:
        output.result(answer)
        return 0
    rows = []
    for release in answer["releases"]:
        number = str(release["release"])
        if release["current"]:
            number += " (current)"
        if mark := release.get("mark"):
            number += f" ({mark.replace('-', ' ')})"
        first, *rest = *filter(None, [described(release)]), *_changes(release), *_images(release)
        made = [release["created_at"], release["made_by"], release.get("deployed_by", "-")]
        rows.append([number, *made, commit_of(release) or "-", first])
        rows += [["", "", "", "", "", change] for change in rest]
    output.table(["release", "created", "by", "who", "commit", "changes"], rows)
    return 0


def image_fields(app: App) -> dict[str, str]:
    """Return the lines of `apps show` for a container's image and its digests."""
    if (container := app.get("container")) is None:
        return {}
    digests = {f"digest ({image['architecture']})": image["digest"] for image in container["images"]}
    return {"image": container["image"] or f"built from {container['dockerfile']}", **digests}


def _images(release: ReleaseDetails) -> list[str]:
    if (container := release.get("container")) is None:
        return []
    name = container["image"] or container["dockerfile"]
    return [
        f"runs {name} {each['digest'][:DIGEST_CHARACTERS]} ({each['architecture']})" for each in container["images"]
    ]


def _changes(release: ReleaseDetails) -> list[str]:
    replaces = release["replaces"]
    if release["changes"] is None:
        return ["first release" if replaces is None else f"unknown; release {replaces} is no longer stored"]
    lines = ["new source"] * bool(release["source_changed"]) + [change["text"] for change in release["changes"]]
    return (lines or ["none"]) + [f"(compared with release {replaces})"] * (replaces != release["release"] - 1)
