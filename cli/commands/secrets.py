"""`freecloud secrets`: the value comes from stdin and is sealed by the daemon; it is never shown again."""

from __future__ import annotations

import argparse
import getpass
import sys
from typing import TYPE_CHECKING

from cli import output
from cli.options import about, client_of, text_of, verb, verbs
from daemon.client import segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.credentials import SecretChanged, Secrets

INPUT_BYTES_MAX = 1024 * 1024
"""Bounds what is read into memory. The daemon has a lower limit and reports it."""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud secrets list")
    put = verb(place, "set", "set a secret from stdin or a prompt", set_secret, "freecloud secrets set KEY < file")
    about(put, "name", "secret", help="secret name, as used in app.yaml")
    verb(place, "list", "list secrets without their values", list_secrets, "freecloud secrets list")
    remove = verb(place, "rm", "remove a secret", remove_secret, "freecloud secrets rm KEY")
    about(remove, "name", "secret", help="secret name, as used in app.yaml")


def set_secret(options: argparse.Namespace) -> int:
    if sys.stdin.isatty():
        value = getpass.getpass(f"Value for {output.one_line(options.name)}: ")
    else:
        value = _piped_value()
    if not value:
        raise UsageError("the secret's value is empty", hint="pipe it to stdin, or type it at the prompt")
    path = f"/v1/secrets/{segment(options.name)}"
    answer: SecretChanged = client_of(options).call("PUT", path, body={"value": value})
    if options.json:
        output.result(answer)
    else:
        output.note(f"{options.name} is set; apps get the new value the next time they start")
    return 0


def _piped_value() -> str:
    """Read the value from stdin. Only a byte order mark and one final line ending are dropped."""
    content = sys.stdin.buffer.read(INPUT_BYTES_MAX + 1)
    if len(content) > INPUT_BYTES_MAX:
        raise UsageError("the secret is too large", why=f"stdin has more than {INPUT_BYTES_MAX >> 20} MiB")
    text = text_of(content, "the secret from stdin")
    return text.removesuffix("\r\n" if text.endswith("\r\n") else "\n")


def list_secrets(options: argparse.Namespace) -> int:
    answer: Secrets = client_of(options).get("/v1/secrets")
    if options.json:
        output.result(answer)
        return 0
    rows = [[secret["name"], secret["updated_at"], ", ".join(secret["apps"]) or "-"] for secret in answer["secrets"]]
    output.table(["name", "updated", "apps"], rows, empty="no secrets")
    return 0


def remove_secret(options: argparse.Namespace) -> int:
    answer: SecretChanged = client_of(options).delete(f"/v1/secrets/{segment(options.name)}")
    if options.json:
        output.result(answer)
    else:
        output.note(f"{answer['name']} was removed; running apps keep its value until they restart")
    return 0
