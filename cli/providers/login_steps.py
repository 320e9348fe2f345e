"""The prompts and messages of a login at a hosting provider, for `auth login` and commands that offer a login."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

from cli import output
from cli.providers import prompts
from daemon.base.escaping import one_line
from daemon.providers.login import Login, identify, select_workspace, store_login, stored_credential, token_credential
from daemon.providers.login_end import replacement_warnings
from daemon.providers.login_refresh import now_ms, with_grant
from daemon.providers.login_token import TOKEN_CHARS_MAX
from mesh.errors import FreecloudError, UsageError
from mesh.text_files import text_of
from scheduler.providers import rotation_policy
from scheduler.providers.adapter import Account, Workspace
from scheduler.providers.api import on_wait
from scheduler.providers.catalog import PROVIDERS, Provider
from scheduler.providers.credential import Credential

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.logins import LoggedIn
    from daemon.providers.vault import Vault


def given_token(provider: Provider, flag: str) -> tuple[Credential, Account]:
    """Read the token of `--token`, and check it with the provider."""
    if flag == "-" and prompts.can_ask():
        return asked_token(provider)
    if flag == "-":
        flag = text_of(sys.stdin.buffer.read(4 * TOKEN_CHARS_MAX), "the token on stdin")
        credential = token_credential(provider.name, flag)
    else:
        credential = token_credential(provider.name, flag)
        output.warn(
            "other users can see --token in the process list, and it stays in shell history; prefer `--token -`"
        )
    account = identify(provider.name, credential.token)
    output.note(f"This token can {provider.token_reach}.")
    return credential, account


def asked_token(provider: Provider) -> tuple[Credential, Account]:
    """Ask for a token at the terminal, and again after a mistake."""
    output.note(f"Create a token at {provider.token_page}")
    output.note(f"It can {provider.token_reach}.")
    for attempt in range(1, prompts.ATTEMPTS_MAX + 1):
        text = prompts.ask_secret(f"Paste the {provider.title} token (it is not shown):")
        try:
            credential = token_credential(provider.name, text)
            return credential, identify(provider.name, credential.token)
        except FreecloudError as error:
            is_mistake = isinstance(error, UsageError) or error.stable_code == "provider.unauthorized"
            if not is_mistake or attempt == prompts.ATTEMPTS_MAX:
                raise
            output.note(f"{error.what}: {error.why}" if error.why else error.what)
    raise AssertionError("the last attempt returns or raises")


def new_credential(
    vault: Vault, provider: Provider, client_id: str | None = None, *, use_browser: bool = True
) -> tuple[Credential, Account]:
    """Log in by OAuth if a client id is known, and else ask for a token."""
    if not provider.oauth:
        return asked_token(provider)
    from cli.providers.login_oauth import authorize
    from scheduler.providers.oauth.server import ENDPOINTS, client_id_variable, configured_client_id

    old, _ = stored_credential(vault, provider.name)
    client_id = configured_client_id(provider.name, client_id) or (old.client_id if old else "")
    if not client_id:
        require_a_way(provider, None, has_client=False)
        output.note(
            f"To log in with a browser instead of a token, {ENDPOINTS[provider.name].register}. "
            f"Then pass its client id with --client-id or {client_id_variable(provider.name)}."
        )
        output.note("")
        return asked_token(provider)
    grant = authorize(provider, client_id, use_browser=use_browser)
    if grant.life_ms and not grant.refresh_token:
        life = output.age(grant.life_ms / 1000)
        output.warn(f"{provider.title} issued no refresh token, so this login ends in {life}; allow offline_access")
    credential = with_grant(Credential(provider.name, "", 0, "oauth", client_id=client_id), grant, now_ms())
    return credential, identify(provider.name, credential.token)


def require_a_way(provider: Provider, client_id: str | None, *, has_client: bool) -> None:
    """Refuse a login that would have to ask for a token without a terminal. `has_client`: the vault has a client id."""
    if provider.oauth:
        from scheduler.providers.oauth.server import configured_client_id

        if configured_client_id(provider.name, client_id) or has_client:
            return
    if not prompts.can_ask():
        oauth = ", or pass the id of your OAuth app with --client-id" if provider.oauth else ""
        hint = f"pipe a token from {provider.token_page} into `--token -`{oauth}"
        raise UsageError(f"cannot ask for a {provider.title} token", why="stdin is not a terminal", hint=hint)


@contextmanager
def showing_waits() -> Iterator[None]:
    """Tell the user about pauses for a rate limit or for another process's refresh."""
    previous = on_wait.set(on_wait.get() or output.note)
    try:
        yield
    finally:
        on_wait.reset(previous)


def pick_workspace(provider: Provider, account: Account, wanted: str, old: Credential | None = None) -> Login:
    """Take the wanted workspace, else the stored login's. Among several others, ask, or use the default one."""

    def choose(workspaces: Sequence[Workspace]) -> Workspace:
        if not prompts.can_ask():
            first = one_line(workspaces[0].name)
            output.note(f"Using {first}, one of {len(workspaces)} workspaces; --workspace selects another.")
            return workspaces[0]
        by_id = {each.id: each for each in workspaces}
        labels = {each.id: one_line(each.name or each.id) for each in workspaces}
        return by_id[prompts.choose(f"Which {provider.title} workspace?", labels)]

    return select_workspace(provider.name, account, wanted, old.workspace if old else "", choose)


def save(
    options: argparse.Namespace, client: Client, vault: Vault, credential: Credential, account: Account, workspace: str
) -> LoggedIn:
    """Store a checked credential with its workspace, and tell the user."""
    provider, (old, _) = PROVIDERS[credential.provider], stored_credential(vault, credential.provider)
    login = pick_workspace(provider, account, workspace, old)
    if credential.kind == "token" and getattr(options, "no_rotate", False):
        credential = replace(credential, rotation=rotation_policy.OFF)
    new = store_login(vault, credential, login).credential
    warnings = replacement_warnings(client, old, new)
    where = f", in workspace {login.workspace_name}" if login.workspace_name else ""
    output.note(f"Logged in to {provider.title} as {login.account}{where}. The login is stored in the vault.")
    if new.kind == "token" and rotation_policy.is_automatic(provider, new.kind, new.rotation):
        output.note(f"note: {rotation_policy.login_notice(provider)}")
    for warning in warnings:
        output.warn(warning)
    return {
        "provider": new.provider,
        "kind": new.kind,
        "account": login.account,
        "workspace": login.workspace,
        "workspace_name": login.workspace_name,
        "warnings": warnings,
    }
