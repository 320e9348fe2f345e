"""Gets a session with a provider for a command: from `--token`, from the vault, or by offering to log in."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.providers import prompts
from mesh.errors import UsageError
from scheduler.providers.catalog import PROVIDERS, Provider, find_provider

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.providers.session import Session
    from daemon.providers.vault import Vault


def add_token_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--token", help="the provider's API token, or - to read it from stdin")
    parser.add_argument("--workspace", help="name or id of the provider's workspace, team or organization")
    parser.add_argument("--no-rotate", action="store_true", help="never replace and revoke this token automatically")


def stored_kinds(client: Client) -> dict[str, str]:
    """Return the kind of each stored login by provider. This works while the vault is locked."""
    entries = client.get("/v1/vault")["entries"]
    return {entry["name"]: entry["kind"] for entry in entries if entry["name"] in PROVIDERS}


class Connector:
    """Opens sessions with hosting providers for a CLI command. `vault` is set once the vault has been opened.

    `--token` and `--workspace` apply to one provider: that of `--provider`, or else the first one that is connected.
    """

    def __init__(self, options: argparse.Namespace, client: Client) -> None:
        self.vault: Vault | None = None
        self._options = options
        self._client = client
        self._sessions: dict[str, Session] = {}
        self._flags_for: str = getattr(options, "provider", None) or ""

    def __call__(self, name: str) -> Session:
        from cli.providers.login_steps import showing_waits

        provider = find_provider(name)
        self._flags_for = self._flags_for or provider.name
        if provider.name not in self._sessions:
            has_flags = self._has_flags(provider)
            token = getattr(self._options, "token", None) if has_flags else None
            workspace = (getattr(self._options, "workspace", None) if has_flags else None) or ""
            with showing_waits():
                session = (
                    self._stored(provider, workspace) if token is None else self._given(provider, token, workspace)
                )
            self._sessions[provider.name] = session
        return self._sessions[provider.name]

    def _has_flags(self, provider: Provider) -> bool:
        return self._flags_for != "manual" and find_provider(self._flags_for) is provider

    def _given(self, provider: Provider, token: str, workspace: str) -> Session:
        from cli.providers import login_steps as steps
        from daemon.providers.login import open_session, session_with_token, stored_credential

        credential, account = steps.given_token(provider, token)
        if workspace:  # a mistake must not create a vault
            steps.pick_workspace(provider, account, workspace)
        command, login = f"`freecloud auth login --provider {provider.name}`", None
        advice = f"To store it, set FREECLOUD_VAULT_PASSPHRASE, or run {command} in a terminal."
        if self._can_store():
            old, _ = stored_credential(self._open_vault(), provider.name)
            login = steps.pick_workspace(provider, account, workspace, old) if old else None
            if old is None or (login and (old.token, old.workspace) == (credential.token, login.workspace)):
                steps.save(self._options, self._client, self._open_vault(), credential, account, workspace)
                return open_session(self._open_vault(), provider.name)
            advice = f"To replace the stored login, which other nodes and sites may need, run {command}."
        output.note(f"The token is used for this command only. {advice}")
        login = login or steps.pick_workspace(provider, account, workspace)
        return session_with_token(provider.name, credential.token, login.workspace)

    def _stored(self, provider: Provider, workspace: str) -> Session:
        from cli.providers import login_steps as steps
        from daemon.providers.login import check_login, open_session
        from daemon.providers.login_refresh import not_logged_in

        if provider.name not in stored_kinds(self._client):
            question = f"You are not logged in to {provider.title}. Log in now?"
            if not prompts.can_ask() or not prompts.confirm(question, default=True):
                takes_token = hasattr(self._options, "token") and self._has_flags(provider)
                raise not_logged_in(provider.name, ", or pass --token" if takes_token else "")
            vault = self._open_vault()
            credential, account = steps.new_credential(vault, provider)
            steps.save(self._options, self._client, vault, credential, account, workspace)
        elif self._has_flags(provider) and getattr(self._options, "no_rotate", False):
            hint = f"run `freecloud auth login --provider {provider.name} --no-rotate` to change the stored login"
            raise UsageError("--no-rotate needs --token", hint=hint)
        elif workspace:
            # Later commands look for the service in the login's workspace, and would not find it in another.
            login = check_login(self._open_vault(), provider.name)
            if workspace.strip().casefold() not in (login.workspace.casefold(), login.workspace_name.casefold()):
                hint = f"omit --workspace, or run `freecloud auth login --provider {provider.name}` with it"
                raise UsageError(f"the {provider.title} login uses workspace {login.workspace_name}", hint=hint)
        return open_session(self._open_vault(), provider.name)

    def _can_store(self) -> bool:
        """Open the vault, unless that needs a terminal that is not there, or the user declines to create it."""
        from cli.providers.vault_prompt import can_open_vault

        try:
            if self.vault is None and can_open_vault(self._options, self._client):
                self._open_vault()
        except UsageError as error:
            if error.stable_code != "vault.missing":
                raise
        return self.vault is not None

    def _open_vault(self) -> Vault:
        from cli.providers.vault_prompt import open_vault

        self.vault = self.vault or open_vault(self._options, self._client)
        return self.vault
