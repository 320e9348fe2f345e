"""`freecloud apps remove`."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from typing import TYPE_CHECKING

from cli import confirmation, output
from cli.commands.removed_apps import key_lines
from cli.options import client_of
from cli.providers import sites_apps
from cli.providers.connect import add_token_flags
from daemon.client import segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.apps import AppRemoved

DESCRIPTION = (
    "stop an app, delete its releases and its domains with their certificates, and revoke its database password and "
    "its access keys. Its data stays, and with it its secrets and stored settings, until `freecloud apps purge`"
)

REMOVAL_S = 3600.0
"""The node may first copy the files that the app has written into a volume."""

IN_EFFECTS = ("volume", "postgres", "tables", "bucket", "server")


def configure(parser: argparse.ArgumentParser) -> None:
    parser.description = DESCRIPTION
    parser.add_argument("--dry-run", "--plan", action="store_true", help="show what would be deleted; change nothing")
    confirmation.add_terminal_flags(parser)
    parser.add_argument("--provider", metavar="NAME", help="delete the app's site at vercel or netlify instead")
    parser.add_argument("--forget", action="store_true", help="with --provider: leave the site there, but unlist it")
    add_token_flags(parser)


def run(options: argparse.Namespace) -> int:
    if options.provider is not None:
        return sites_apps.remove_site(options)
    for_sites = {"--forget": options.forget, "--token": options.token, "--workspace": options.workspace}
    for_sites["--no-rotate"] = options.no_rotate
    if used := [name for name, value in for_sites.items() if value]:
        raise UsageError(f"{used[0]} needs --provider", hint="add `--provider vercel` or `--provider netlify`")
    client, path = client_of(options), f"/v1/apps/{segment(options.app)}"
    if not options.dry_run and confirmation.is_due(options):
        for line in _all_lines(client.get(f"{path}/removal")):
            output.note(line)
        confirmation.require(f"Remove {options.app}?")
    answer: AppRemoved = (
        client.get(f"{path}/removal") if options.dry_run else client.call("DELETE", path, timeout=REMOVAL_S)
    )
    if options.json:
        output.result(answer)
    else:
        for line in _all_lines(answer):
            output.line(line)
    for site in answer.get("sites", []):
        output.note(f"its site at {site['provider']} stays online; delete it with {sites_apps.removal_command(site)}")
    return 0


def _all_lines(answer: AppRemoved) -> Iterator[str]:
    yield from removal_lines(answer)
    if answer.get("kept"):
        yield purge_advice(answer["name"])


def removal_lines(answer: AppRemoved) -> Iterator[str]:
    is_done = answer["done"]
    yield f"{answer['name']} {'was' if is_done else 'would be'} removed"
    for verb, past, things in (*_changes(answer), *_kept_beside(answer)):
        yield f"  {past if is_done else f'would {verb}'} {things}"
    for name in (f"{answer['name']}/{each}" for each in answer["effects"]["volumes"]):
        yield f"  {'kept' if is_done else 'would keep'} the volume {name}; `freecloud volumes rm {name}` deletes it"
    for warning in answer.get("warnings", ()):
        yield f"  warning: {warning}"


def purge_advice(name: str) -> str:
    return f"the next deploy of {name} gets back what stays; `freecloud apps purge {name}` deletes it"


def _kept_beside(answer: AppRemoved) -> Iterator[tuple[str, str, str]]:
    """Yield what stays, apart from the data that the app's effects name."""
    for app in answer.get("kept", ()):
        is_main = app["name"] == answer["name"]
        texts = [each["text"] for each in app["data"] if not is_main or each["kind"] not in IN_EFFECTS]
        for text in (*texts, *key_lines(app)):
            yield "keep", "kept", text if is_main else f"{text}, for {app['name']}"


def _changes(answer: AppRemoved) -> Iterator[tuple[str, str, str]]:
    """Yield a verb, its past tense and its object for each effect."""
    effects = answer["effects"]
    keeps_secrets = "warnings" in answer or any(app["name"] == answer["name"] for app in answer.get("kept", ()))
    for verb, past, noun, names in (
        ("stop", "stopped", "replica", effects["replicas"]),
        ("remove", "removed", "process app", effects.get("processes", [])),
        ("delete", "deleted", "release", [str(number) for number in effects["releases"]]),
        ("delete", "deleted", "secret", [] if keeps_secrets else effects["secrets"]),
        ("delete", "deleted", "domain", effects["domains"]),
        ("delete", "deleted", "cron job", effects["cron_jobs"]),
        ("revoke", "revoked", "API token", effects.get("tokens", [])),
        ("remove", "removed", "user", effects.get("users", [])),
    ):
        if names:
            yield verb, past, f"{noun}{'s' * (len(names) > 1)} {', '.join(names)}"
    if database := effects.get("postgres_database"):
        kept = f"the PostgreSQL database {database} stays until `freecloud db postgres drop {database}`"
        yield "revoke", "revoked", f"its database password; {kept}"
    elif server := effects.get("direct_database"):
        yield "keep", "kept", f"its tables in {server}; that server's password, which the app had, stays valid"
    elif role := effects["database_role"]:
        yield "revoke", "revoked", f"its database password; the tables in schema {role} stay"
    for app, title in effects.get("servers", {}).items():
        yield "keep", "kept", f"the {title} {app}; `freecloud projects rm {app}` removes it"
    for bucket in effects["buckets"]:
        yield "revoke", "revoked", f"its access key; the files in bucket {bucket} stay"
