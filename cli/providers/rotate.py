"""`freecloud vault rotate`: replace stored hosting provider tokens. `vault unlock` also replaces overdue ones."""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import client_of, verb
from mesh.errors import FreecloudError, RefusedError, UsageError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.provider_tasks import Rotation, Rotations
    from daemon.documents.vault import VaultEntry
    from daemon.providers.vault import Vault


def add_verb(place: Any) -> None:
    """Add `rotate` to `freecloud vault`."""
    parser = verb(place, "rotate", "replace a provider's token with a new one", run, "freecloud vault rotate railway")
    parser.add_argument("provider", nargs="?", help="provider to rotate now (default: those that are due)")
    parser.add_argument("--token", help='new token that you created at the provider, or "-" to read it from stdin')


def run(options: argparse.Namespace) -> int:
    from cli.providers.login_steps import showing_waits
    from daemon.providers.vault import no_entry, vault_status
    from scheduler.providers.catalog import PROVIDERS, find_provider
    from scheduler.providers.remote_entries import remote_of

    if remote := remote_of(options.provider or ""):
        raise _manual_remote(remote[:40])
    name = "" if options.provider is None else find_provider(options.provider).name
    client = client_of(options)
    listed = vault_status(client)["entries"]
    entries = [entry for entry in listed if entry["name"] in PROVIDERS]
    stored = [entry["name"] for entry in entries]
    if options.token is not None and not name:
        if len(stored) != 1:
            raise UsageError("--token needs a provider", hint="run `freecloud vault rotate PROVIDER --token -`")
        name = stored[0]
    if name and name not in stored:
        raise no_entry(name)
    due = [entry for entry in entries if _needs_attention(entry)]
    results: list[Rotation] = []
    if name or due:
        from cli.providers.vault_prompt import open_vault

        vault = open_vault(options, client)
        with showing_waits():
            results = [_rotate(vault, name, options.token)] if name else [_catch_up(vault, entry) for entry in due]
    for entry in () if name else listed:
        due_ms = entry["rotate_at_ms"]
        if (remote := remote_of(entry["name"])) and due_ms is not None and due_ms <= time.time() * 1000:
            results.append({"provider": entry["name"], "outcome": "failed", "notices": [str(_manual_remote(remote))]})
    if options.json:
        document: Rotations = {"rotations": results}
        output.result(document)
    elif not results:
        output.note("no credential is due; to rotate one now, run `freecloud vault rotate PROVIDER`")
    for result in () if options.json else results:
        _show(result, output.sentence)
    return int(any(result["outcome"] == "failed" for result in results))


def _manual_remote(remote: str) -> RefusedError:
    from daemon.providers.rotation import MANUAL
    from scheduler.providers.remote_entries import rotation_advice

    what, why = f"cannot rotate the credential of remote {remote}", "only you can create a storage key"
    return RefusedError(what, why=why, hint=rotation_advice(remote), code=MANUAL)


def rotate_due(vault: Vault, client: Client) -> None:
    """Rotate what is due and needs no input. Report on stderr, and turn a failure into a warning."""
    from daemon.providers.vault import vault_status

    for entry in vault_status(client)["entries"]:
        if entry["automatic"] and _is_due(entry):
            _show(_catch_up(vault, entry, may_ask=False), output.note)


def _is_due(entry: VaultEntry) -> bool:
    from scheduler.providers.catalog import PROVIDERS
    from scheduler.providers.rotation_policy import due_ms

    provider, is_exposed = PROVIDERS[entry["name"]], entry["rotate_early"]
    due = due_ms(provider, entry["kind"], entry["rotation"], entry["issued_ms"], is_exposed=is_exposed)
    return due is not None and due <= time.time() * 1000


def _needs_attention(entry: VaultEntry) -> bool:
    from scheduler.providers.rotation_policy import LEFTOVER

    return _is_due(entry) or entry["rotation"] == LEFTOVER


def _catch_up(vault: Vault, entry: VaultEntry, *, may_ask: bool = True) -> Rotation:
    """Handle one entry that is due. Its failure must not keep the others from being rotated."""
    from daemon.providers.rotation import acknowledge_leftover, manual_error
    from scheduler.providers.rotation_policy import OFF

    name = entry["name"]
    try:
        if not _is_due(entry):
            return acknowledge_leftover(vault, name)
        if entry["rotation"] == OFF and not entry["automatic"]:
            raise manual_error(name, "it was stored with --no-rotate")
        return _rotate(vault, name, None, entry["issued_ms"] if entry["automatic"] else None, may_ask=may_ask)
    except FreecloudError as error:
        return {"provider": name, "outcome": "failed", "notices": [str(error)]}


def _rotate(
    vault: Vault, name: str, token: str | None, if_issued_ms: int | None = None, *, may_ask: bool = True
) -> Rotation:
    from cli.providers import prompts
    from cli.providers.login_steps import given_token
    from daemon.providers.rotation import MANUAL, replace_token, rotate
    from scheduler.providers.catalog import PROVIDERS

    if token is None:
        try:
            return rotate(vault, name, progress=output.note, if_issued_ms=if_issued_ms)
        except FreecloudError as error:
            if error.stable_code != MANUAL or not (may_ask and prompts.can_ask()):
                raise
            output.note(f"{error.what}: {error.why}")
    credential, _ = given_token(PROVIDERS[name], "-" if token is None else token)
    return replace_token(vault, name, credential.token)


def _show(result: Rotation, say: Callable[[str], None]) -> None:
    from scheduler.providers.catalog import PROVIDERS

    if result["outcome"] not in ("unchanged", "failed"):
        noun = "login" if result["outcome"] == "refreshed" else "token"
        say(f"{result['outcome']} the {PROVIDERS[result['provider']].title} {noun}")
    for notice in result["notices"]:
        output.warn(notice)
