"""`freecloud auth login`, `logout` and `status`. The provider clients load only when one of them runs."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import client_of, verb
from cli.providers import prompts
from cli.providers.connect import add_token_flags, stored_kinds
from mesh.errors import FreecloudError, MissingError, UsageError
from scheduler.providers.catalog import PROVIDERS, Provider, find_provider

if TYPE_CHECKING:
    from collections.abc import Iterable

    from daemon.documents.logins import LoginCheck, LoginChecks
    from daemon.providers.vault import Vault

NAMES = ", ".join(PROVIDERS)
PROVIDER_FLAGS = ("token", "workspace", "no_rotate", "client_id", "no_browser")
MESH_FLAGS = ("name", "user", "password_stdin", "code", "node_id", "no_keyring")


def add_verbs(place: Any) -> None:
    parser = verb(
        place, "login", "log in to a hosting provider, or to a mesh", log_in, "freecloud auth login --provider render"
    )
    parser.add_argument("--provider", help=f"one of {NAMES} (default: ask)")
    add_token_flags(parser)
    summary = "id of your OAuth app at Railway, Vercel or Netlify (env: FREECLOUD_<PROVIDER>_CLIENT_ID)"
    parser.add_argument("--client-id", metavar="ID", help=summary)
    parser.add_argument("--no-browser", action="store_true", help="print the OAuth URL without opening it")
    _add_mesh_flags(parser)
    parser = verb(
        place,
        "logout",
        "log out of a hosting provider, or of a mesh",
        log_out,
        "freecloud auth logout --provider render",
    )
    parser.add_argument("--provider", help=f"one of {NAMES} (default: the only login, or ask)")
    parser = verb(place, "status", "check the logins at providers, or at a mesh", show_status, "freecloud auth status")
    parser.add_argument("--provider", help="check only this provider")


def _add_mesh_flags(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group("with --mesh URL, or --mesh NAME to sign in again")
    group.add_argument("--name", help="name to remember the mesh by (default: the URL's host)")
    group.add_argument("--user", help="name of your account (default: ask)")
    group.add_argument("--password-stdin", action="store_true", help="read the password from the first line of stdin")
    group.add_argument("--code", help="code from the authenticator app (default: ask, if the account needs one)")
    group.add_argument("--node-id", metavar="ID", help="id of the node at the URL, if no authority has certified it")
    group.add_argument(
        "--no-keyring", action="store_true", help="keep the token in a file, for cron jobs and SSH sessions"
    )


def _for_mesh(options: argparse.Namespace, verb_name: str) -> int | None:
    """Run the command for a mesh's account, if `--mesh` is given without `--provider`."""
    if options.mesh is None or options.provider is not None:
        return None
    from cli.meshes import login

    status: int = getattr(login, verb_name)(options)
    return status


def log_in(options: argparse.Namespace) -> int:
    is_for_mesh = options.mesh is not None and options.provider is None
    for name in PROVIDER_FLAGS if is_for_mesh else MESH_FLAGS:
        if getattr(options, name):
            needed = "--provider" if is_for_mesh else "--mesh URL, without --provider"
            raise UsageError(f"--{name.replace('_', '-')} needs {needed}")
    if (status := _for_mesh(options, "log_in")) is not None:
        return status
    provider = _named(options)
    if options.client_id is not None and options.token is not None:
        raise UsageError("--client-id cannot be used with --token", hint="use --client-id for OAuth, or --token alone")
    client = client_of(options)
    stored = stored_kinds(client)
    provider = provider or _choose("Log in to which provider?", PROVIDERS)
    if options.client_id is not None and not provider.oauth:
        raise UsageError(f"{provider.title} has no OAuth login", hint="omit --client-id, and give a token")

    from cli.providers import login_steps as steps
    from cli.providers.vault_prompt import open_vault

    with steps.showing_waits():
        if options.token is not None:
            credential, account = steps.given_token(provider, options.token)
            if options.workspace:  # a mistake must not create a vault
                steps.pick_workspace(provider, account, options.workspace)
            vault = open_vault(options, client)
        else:
            steps.require_a_way(provider, options.client_id, has_client=stored.get(provider.name) == "oauth")
            vault = open_vault(options, client)
            credential, account = steps.new_credential(
                vault, provider, options.client_id, use_browser=not options.no_browser
            )
        result = steps.save(options, client, vault, credential, account, options.workspace or "")
    if options.json:
        output.result(result)
    return 0


def log_out(options: argparse.Namespace) -> int:
    if (status := _for_mesh(options, "log_out")) is not None:
        return status
    provider, client = _named(options), client_of(options)
    stored = stored_kinds(client)
    if provider is None and not stored:
        raise MissingError("not logged in to any provider", code="provider.no-login")
    if provider is None:
        provider = PROVIDERS[next(iter(stored))] if len(stored) == 1 else _choose("Log out of which provider?", stored)
    if provider.name not in stored:
        raise MissingError(f"not logged in to {provider.title}", code="provider.no-login")

    from cli.providers.login_steps import showing_waits
    from cli.providers.vault_prompt import open_vault
    from daemon.providers import login_end

    with showing_waits():
        result = login_end.log_out(client, open_vault(options, client), provider.name)
    output.note(f"Logged out of {provider.title}{', which has revoked the token' if result['revoked'] else ''}.")
    for warning in result["warnings"]:
        output.warn(warning)
    if options.json:
        output.result(result)
    return 0


def show_status(options: argparse.Namespace) -> int:
    if (status := _for_mesh(options, "show_status")) is not None:
        return status
    provider, client = _named(options), client_of(options)
    stored = {name: kind for name, kind in stored_kinds(client).items() if provider is None or name == provider.name}
    result: LoginChecks = {"logins": []}
    if stored:
        from cli.providers.login_steps import showing_waits
        from cli.providers.vault_prompt import open_vault

        vault = open_vault(options, client)
        with showing_waits():
            result["logins"] = [_check(vault, name, stored[name]) for name in sorted(stored)]
    elif provider:
        hint = f"run `freecloud auth login --provider {provider.name}`"
        raise MissingError(f"not logged in to {provider.title}", hint=hint, code="provider.no-login")
    failed = [check for check in result["logins"] if not check["ok"]]
    if options.json:
        output.result(result)
    else:
        rows = [
            [
                each["provider"],
                "active" if each["ok"] else "failed",
                each["kind"],
                each["account"],
                each["workspace_name"],
            ]
            for each in result["logins"]
        ]
        empty = "not logged in to any provider; run `freecloud auth login`"
        output.table(["provider", "state", "kind", "account", "workspace"], rows, empty=empty)
        for check in failed:
            output.warn(check["error"])
    return 1 if failed else 0


def _check(vault: Vault, provider: str, kind: str) -> LoginCheck:
    from daemon.providers.login import Login, check_login

    try:
        login, code, text = check_login(vault, provider), "", ""
    except FreecloudError as error:
        login, code, text = Login("", "", ""), error.stable_code, str(error)
    return {
        "provider": provider,
        "kind": "oauth" if kind == "oauth" else "token",
        "ok": not code,
        "account": login.account,
        "workspace": login.workspace,
        "workspace_name": login.workspace_name,
        "code": code,
        "error": text,
    }


def _named(options: argparse.Namespace) -> Provider | None:
    return None if options.provider is None else find_provider(options.provider)


def _choose(question: str, names: Iterable[str]) -> Provider:
    if not prompts.can_ask():
        raise UsageError("no provider given", hint=f"pass --provider with one of {', '.join(names)}")
    hosts = {"nodes": "runs nodes", "sites": "serves static sites"}
    labels = {name: f"{PROVIDERS[name].title} ({hosts[PROVIDERS[name].hosts]})" for name in names}
    return PROVIDERS[prompts.choose(question, labels)]
