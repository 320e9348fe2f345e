"""`freecloud secrets`: set, list and remove secrets. The daemon encrypts each value and never shows it again."""

from __future__ import annotations

import argparse
import getpass
import re
import sys
from typing import TYPE_CHECKING

from cli import output
from cli.options import about, client_of, verb, verbs
from daemon.base.escaping import one_line
from daemon.client import segment
from mesh.errors import UsageError
from mesh.text_files import text_of

if TYPE_CHECKING:
    from daemon.documents.checkpoints import AppHistory
    from daemon.documents.credentials import SecretChanged, Secrets, SecretsDiscarded

INPUT_BYTES_MAX = 1024 * 1024
"""Bounds what is read into memory. The daemon has a lower limit and reports it."""

NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}")


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud secrets list")
    put = verb(place, "set", "set a secret from stdin or a prompt", set_secret, "freecloud secrets set KEY < file")
    about(put, "name", "secret", nargs="+", help="secret name, as used in app.yaml; or one or more NAME=VALUE")
    about(put, "--app", "app", help="give it to this app only; app.yaml does not need to list it")
    put.add_argument("--pending", action="store_true", help="with --app: apply it only with the next deploy")
    show = verb(place, "list", "list secrets without their values", list_secrets, "freecloud secrets list")
    about(show, "--app", "app", help="list only the secrets that this app gets")
    remove = verb(place, "rm", "remove a secret", remove_secret, "freecloud secrets rm KEY")
    about(remove, "name", "secret", help="secret name, as used in app.yaml")
    about(remove, "--app", "app", help="remove one of this app's own secrets, such as one from --env-file")
    summary = "remove pending values, such as those of a failed deploy"
    discard = verb(place, "discard", summary, discard_pending, "freecloud secrets discard --app shop")
    about(discard, "name", "secret", nargs="?", help="secret name (default: all that are pending)")
    about(discard, "--app", "app", required=True, help="the app; it keeps the values of its stable release")
    summary = "let a clone keep the original's values of secrets"
    confirm = verb(place, "confirm", summary, confirm_secrets, "freecloud secrets confirm SMTP_URL --app shop-staging")
    about(confirm, "name", "secret", nargs="+", help="secret name, as `freecloud apps history` lists it")
    about(confirm, "--app", "app", required=True, help="the clone")


def confirm_secrets(options: argparse.Namespace) -> int:
    path = f"/v1/apps/{segment(options.app)}/confirmed-secrets"
    answer: AppHistory = client_of(options).post(path, {"secrets": options.name})
    if options.json:
        output.result(answer)
    elif left := answer["unconfirmed_secrets"]:
        output.line(f"{answer['name']} still waits for {', '.join(left)}")
    else:
        output.line(f"all secrets of {answer['name']} are confirmed, and it can be started")
    return 0


def set_secret(options: argparse.Namespace) -> int:
    words: list[str] = options.name
    app = _app_of(options)
    if options.pending and not app:
        raise UsageError("--pending needs --app", why="only an app's own secrets can wait for its next deploy")
    if len(words) == 1 and "=" not in words[0]:
        values = {words[0]: _asked_value(words[0])}
    else:
        values = _assignments(words)
        output.warn(
            "values on the command line stay in your shell's history and show in process lists; "
            "`freecloud secrets set NAME` asks for the value instead"
        )
    client = client_of(options)
    if app:
        from daemon.apps.source.app_secrets import set_app_secrets

        for warning in set_app_secrets(client, app, values, pending=options.pending)["warnings"]:
            output.warn(warning)
    for name, value in values.items():
        answer: SecretChanged = {"name": name}
        if not app:
            answer = client.call("PUT", f"/v1/secrets/{segment(name)}", body={"value": value})
        if options.json:
            output.result(answer)
        elif options.pending:
            output.note(f"{name} is set for the next deploy of {app}")
        elif app:
            output.note(f"{name} is set for {app}; apply it with `freecloud apps restart {app}` or a deploy")
        else:
            output.note(f"{name} is set; apps get the new value the next time they start")
    if "TZ" in values and not options.pending:
        output.note("cron jobs follow the new TZ from their app's next deploy; a restart does not move them")
    return 0


def _app_of(options: argparse.Namespace) -> str | None:
    if options.app == "":  # an unset variable in a script must not change the mesh-wide secret
        raise UsageError("--app is empty", hint="give an app's name, or omit the flag")
    app: str | None = options.app
    return app


def _assignments(words: list[str]) -> dict[str, str]:
    """Check every NAME=VALUE before any is stored. Errors quote no argument, because it may be a misplaced value."""
    values: dict[str, str] = {}
    for number, word in enumerate(words, 1):
        name, equals, value = word.partition("=")
        if not equals:
            hint = "write NAME=VALUE without spaces around the =, and put a value that has spaces in quotes"
            raise UsageError(f"argument {number} is not NAME=VALUE", hint=hint)
        if not NAME.fullmatch(name):
            why = "a name has 1 to 63 letters, digits or underscores and does not start with a digit"
            raise UsageError(f"invalid secret name in argument {number}", why=why)
        if not value:
            raise UsageError(f"the value in argument {number} is empty", hint="`freecloud secrets rm` removes a secret")
        if name in values:
            raise UsageError(f"secret {name} is given twice")
        if re.search("[\ud800-\udfff]", value):
            raise UsageError(f"the value of {name} is not valid UTF-8")
        values[name] = value
    return values


def _asked_value(name: str) -> str:
    value = getpass.getpass(f"Value for {one_line(name)}: ") if sys.stdin.isatty() else piped_value()
    if not value:
        raise UsageError("the secret's value is empty", hint="pipe it to stdin, or type it at the prompt")
    return value


def piped_value() -> str:
    """Read the value from stdin. Only a byte order mark and one final line ending are dropped."""
    content = sys.stdin.buffer.read(INPUT_BYTES_MAX + 1)
    if len(content) > INPUT_BYTES_MAX:
        raise UsageError("the secret is too large", why=f"stdin has more than {INPUT_BYTES_MAX >> 20} MiB")
    text = text_of(content, "the secret from stdin")
    return text.removesuffix("\r\n" if text.endswith("\r\n") else "\n")


def list_secrets(options: argparse.Namespace) -> int:
    app = _app_of(options)
    answer: Secrets = client_of(options).get("/v1/secrets")
    shared = [secret for secret in answer["secrets"] if not app or app in secret["apps"]]
    own = [secret for secret in answer["app_secrets"] if not app or secret["app"] == app]
    removals = [secret for secret in answer.pop("pending_removals", []) if not app or secret["app"] == app]
    if options.json:
        pending = {"pending_removals": removals} if removals else {}
        output.result({**answer, "secrets": shared, "app_secrets": own, **pending})
        return 0
    rows = [[secret["name"], secret["updated_at"], ", ".join(secret["apps"]) or "-"] for secret in shared]
    for each in own:
        note = " (pending until a deploy succeeds)" if each["pending"] else ""
        rows.append([each["name"], each["updated_at"], f"{each['app']} only{note}"])
    rows += [[each["name"], "-", f"{each['app']} only (removed when a deploy succeeds)"] for each in removals]
    output.table(["name", "updated", "apps"], rows, empty=f"no secrets for {app}" if app else "no secrets")
    return 0


def remove_secret(options: argparse.Namespace) -> int:
    app = _app_of(options)
    folder = f"/v1/apps/{segment(app)}/secrets" if app else "/v1/secrets"
    answer: SecretChanged = client_of(options).delete(f"{folder}/{segment(options.name)}")
    if options.json:
        output.result(answer)
    else:
        output.note(f"{answer['name']} was removed; running apps keep its value until they restart")
    return 0


def discard_pending(options: argparse.Namespace) -> int:
    app = _app_of(options)
    assert app is not None, "the parser requires it"
    if options.name == "":
        raise UsageError("the secret's name is empty", hint="give a name, or omit it to discard all pending values")
    query = f"?secret={segment(options.name)}" if options.name else ""
    answer: SecretsDiscarded = client_of(options).delete(f"/v1/apps/{segment(app)}/pending-secrets{query}")
    if options.json:
        output.result(answer)
    elif names := answer["discarded"]:
        output.note(f"{app}: discarded {output.count(len(names), 'pending value')}: {', '.join(names)}")
    else:
        output.note(f"{app} has no pending values")
    return 0
