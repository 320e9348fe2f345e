"""Logins at providers: checking a credential, storing it, and opening a session with it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from daemon.providers.login_refresh import TokenSource, now_ms, read_login, update_login
from daemon.providers.login_token import clean_token
from daemon.providers.session import Session
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, DamagedError, UsageError
from scheduler.providers.adapter import Account, Workspace
from scheduler.providers.catalog import PROVIDERS, open_adapter
from scheduler.providers.credential import Credential
from scheduler.providers.rotation_policy import AUTO, DISCARDING, OFF, REFUSED, REVOKING, VERIFYING

if TYPE_CHECKING:
    from daemon.providers.vault import Entry, Vault

NAME_CHARS_MAX = 200
LISTED_MAX = 20
WRITES_MAX = 5

Choose = Callable[[Sequence[Workspace]], Workspace]
"""Picks one of several workspaces."""


@dataclass(frozen=True, slots=True)
class Login:
    """The account and workspace that a hosting provider's token logs in to, as the provider reports them."""

    account: str
    workspace: str  # its id; empty if the provider lists none
    workspace_name: str
    is_limited: bool = False  # the token cannot create other tokens


def open_session(vault: Vault, provider: str) -> Session:
    """Open a session with the stored login. It refreshes an OAuth token as needed.

    Raises:
        MissingError: The vault has no entry for this provider.
    """
    credential = read_login(vault, provider).credential
    workspace = credential.workspace
    if workspace and not credential.account:  # an entry from the dashboard may give its workspace by name
        workspace = check_login(vault, provider).workspace
    adapter = open_adapter(provider, TokenSource(vault, credential), workspace)
    return Session(PROVIDERS[provider], adapter, True, workspace)


def session_with_token(provider: str, token: str, workspace: str = "") -> Session:
    """Open a session with a token that is not stored. `workspace` is a name or an id."""
    token = clean_token(provider, token)
    if workspace:
        workspace = select_workspace(provider, identify(provider, token), workspace).workspace
    return Session(PROVIDERS[provider], open_adapter(provider, lambda: token, workspace), False, workspace)


def log_in_with_token(vault: Vault, provider: str, token: str, workspace: str = "") -> Entry:
    """Check a token with its provider, and store it. Without `workspace`, the login keeps its workspace if it can."""
    credential = token_credential(provider, token)
    account, (old, _) = identify(provider, credential.token), stored_credential(vault, provider)
    login = select_workspace(provider, account, workspace, old.workspace if old else "")
    return store_login(vault, credential, login)


def token_credential(provider: str, token: str) -> Credential:
    return Credential(provider, clean_token(provider, token), now_ms())


def identify(provider: str, token: str) -> Account:
    return open_adapter(provider, lambda: token).whoami()


def select_workspace(
    provider: str, account: Account, wanted: str, previous: str = "", choose: Choose | None = None
) -> Login:
    """Take the workspace with the wanted id or name, else the previous one, else the chosen or the default one."""
    workspaces, wanted = account.workspaces, wanted.strip()
    if wanted:
        matches = [each for each in workspaces if each.id == wanted] or [
            each for each in workspaces if wanted.casefold() in (each.name.casefold(), each.id.casefold())
        ]
        if len(matches) != 1:
            cause = "several workspaces are named" if matches else "this login reaches no workspace named"
            listed = ", ".join(
                f"{_short(each.name)} ({_short(each.id)})" for each in (matches or workspaces)[:LISTED_MAX]
            )
            hint = f"pass --workspace with one of: {listed}" if listed else "omit --workspace"
            raise UsageError(f"{cause} {_short(wanted)!r} at {PROVIDERS[provider].title}", hint=hint)
    else:
        matches = [each for each in workspaces if each.id == previous] or list(workspaces)
    found = choose(matches) if choose and len(matches) > 1 else next(iter(matches), Workspace("", ""))
    return Login(_short(account.name), found.id, _short(found.name), account.is_limited)


def stored_credential(vault: Vault, provider: str) -> tuple[Credential | None, int]:
    """Return the credential that a login or logout replaces, and its revision. A damaged entry has only a revision."""
    try:
        entry = vault.read(provider)
    except DamagedError:
        return None, vault.revision(provider)
    return (entry.credential, entry.revision) if entry else (None, 0)


def store_login(vault: Vault, credential: Credential, login: Login) -> Entry:
    """Store a checked credential in place of any other. The entry keeps its keepers, and the same token its age."""
    for attempt in range(1, WRITES_MAX + 1):
        old, revision = stored_credential(vault, credential.provider)
        new = credential
        if old and old.token == credential.token:
            stops = credential.rotation == OFF and old.rotation not in (VERIFYING, REVOKING, DISCARDING)
            new = replace(old, rotation=OFF) if stops else old
        try:
            return vault.write(_checked(new, login), revision)
        except ConflictError:
            if attempt == WRITES_MAX:
                raise
    raise AssertionError("the last attempt returns or raises")


def check_login(vault: Vault, provider: str) -> Login:
    """Check the stored login with its provider. An entry that was never checked gets its account and workspace."""
    credential = read_login(vault, provider).credential
    account = open_adapter(provider, TokenSource(vault, credential)).whoami()
    try:
        login = select_workspace(provider, account, credential.workspace)
    except UsageError as error:
        raise UsageError(error.what, hint=f"run `freecloud auth login --provider {provider}`") from None
    if not credential.account:

        def fill(now: Credential) -> Credential | None:
            checked = _checked(now, login)
            return checked if now.token == credential.token and checked != now else None

        update_login(vault, provider, fill)
    return login


def _checked(credential: Credential, login: Login) -> Credential:
    cannot_rotate = login.is_limited and credential.kind == "token" and credential.rotation == AUTO
    rotation = REFUSED if cannot_rotate else credential.rotation
    return replace(credential, account=login.account, workspace=login.workspace, rotation=rotation)


def _short(text: str) -> str:
    """Return a provider's name for something as one printable line."""
    return "".join(char if char.isprintable() else " " for char in text[:NAME_CHARS_MAX])
