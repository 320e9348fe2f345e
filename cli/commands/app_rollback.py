"""`freecloud apps rollback`: preview or start a rollback, and ask on a terminal about the secrets that differ."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import client_of
from cli.providers import prompts
from daemon.client import segment

if TYPE_CHECKING:
    from daemon.documents.apps import RolledBack

ROLLBACK_TIMEOUT_S = 180.0
"""The node may first spend two minutes on a snapshot of the volumes."""


def roll_back(options: argparse.Namespace) -> int:
    client, path = client_of(options), f"/v1/apps/{segment(options.app)}/rollback"
    request: dict[str, Any] = {"to": options.to}
    is_decided = options.restore_secrets or options.keep_secrets or options.plan or options.json
    if not is_decided and prompts.can_ask():
        options.restore_secrets = _ask(client.post(path, request | {"dry_run": True}, timeout=ROLLBACK_TIMEOUT_S))
    if options.restore_secrets:
        request["restore_secrets"] = True
    if options.plan:
        request["dry_run"] = True
    answer: RolledBack = client.post(path, request, timeout=ROLLBACK_TIMEOUT_S)
    if options.json:
        output.result(answer)
    else:
        _report(options, answer)
    return 0


def _ask(plan: RolledBack) -> bool:
    if not (names := plan.get("secrets")):
        return False
    output.note(f"these secrets differ from when release {plan['release']} last ran: {', '.join(names)}")
    return prompts.confirm("Restore their earlier values?", default=False)


def _report(options: argparse.Namespace, answer: RolledBack) -> None:
    for change in answer["changes"]:
        output.note(f"  {change['text']}", as_is=True)
    if "snapshot" in answer:
        output.note(f"the volumes are not rolled back; snapshot {answer['snapshot']} holds them as they are now")
    names = ", ".join(answer.get("secrets", ()))
    if names and options.plan:
        output.note(f"these secrets differ from when it last ran, and --restore-secrets restores them: {names}")
    elif names and options.restore_secrets:
        output.note(f"restored the secrets {names}")
    for warning in answer.get("warnings", ()):
        output.warn(warning)
    if options.plan:
        doing = "would roll back to"
    elif answer.get("stopped"):
        doing = "is stopped, and will start with"
    else:
        doing = "is rolling back to"
    output.line(f"{answer['name']} {doing} release {answer['release']}")
