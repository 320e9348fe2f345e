"""Ending a login, by a logout or by a new login: revoking its tokens, and finding what still depends on it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from daemon.client import Client
from daemon.providers.login import WRITES_MAX, stored_credential
from daemon.providers.login_refresh import not_logged_in
from daemon.providers.nodes_records import list_services
from daemon.providers.rotation import revoke_own_tokens
from mesh.errors import ConflictError, FreecloudError
from scheduler.providers.catalog import PROVIDERS
from scheduler.providers.credential import Credential
from scheduler.providers.rotation_policy import UNFINISHED

if TYPE_CHECKING:
    from daemon.documents.apps import Sites
    from daemon.documents.logins import LoggedOut
    from daemon.providers.vault import Vault

NAMES_MAX = 10


def log_out(client: Client, vault: Vault, provider: str) -> LoggedOut:
    """Revoke the credential if freecloud was issued it, and remove it from the vault even if that fails."""
    title, users = PROVIDERS[provider].title, dependents(client, provider)
    for attempt in range(1, WRITES_MAX + 1):
        credential, revision = stored_credential(vault, provider)
        if not revision:
            raise not_logged_in(provider)
        page = PROVIDERS[provider].token_page
        warnings = revoke(credential) if credential else [f"the entry was damaged; revoke its token at {page}"]
        if credential and credential.kind == "token" and not credential.is_rotated:
            warnings.append(f"the token is still valid; if nothing else uses it, revoke it at {page}")
        try:
            vault.delete(provider, revision)
            break
        except ConflictError:
            if attempt == WRITES_MAX:
                raise
    is_revoked = not warnings
    if users:
        warnings.append(f"still at {title}: {users}. Log in again to update or remove them; they may cost money")
    return {"provider": provider, "revoked": is_revoked, "warnings": warnings}


def revoke(credential: Credential, successor: str = "") -> list[str]:
    """Revoke an OAuth grant, or the tokens that rotation created. Return what the user must revoke by hand."""
    if credential.kind == "token":
        notices = revoke_own_tokens(credential, successor)
        if credential.rotation in UNFINISHED:
            page = PROVIDERS[credential.provider].token_page
            notices.append(f"a rotation was unfinished, so the token before it may still work; see {page}")
        return notices
    title = PROVIDERS[credential.provider].title
    by_hand = f"remove the app from the authorized apps in your {title} account's settings"
    try:
        return [] if _revoke_grant(credential) else [f"{title} has no API to revoke an OAuth login; {by_hand}"]
    except FreecloudError as error:
        return [f"{error.what}{': ' if error.why else ''}{error.why}. The token may still work; {by_hand}"]


def replacement_warnings(client: Client, old: Credential | None, new: Credential) -> list[str]:
    """Clean up after a new login has replaced an old one, and return what the user must know about that."""
    if old is None:
        return []
    title, warnings = PROVIDERS[new.provider].title, []
    # Two logins through one OAuth client can share a grant, and revoking the old one would end the new one.
    shares_grant = old.kind == new.kind == "oauth" and old.client_id == new.client_id
    if old.token != new.token and not shares_grant:
        successor = new.token if old.account == new.account else ""
        warnings += [f"the previous login: {by_hand}" for by_hand in revoke(old, successor)]
    changes = [
        f"{noun} {before}"
        for noun, before, after in (("account", old.account, new.account), ("workspace", old.workspace, new.workspace))
        if before and before != after
    ]
    if changes and (users := dependents(client, new.provider)):
        warnings.append(
            f"the previous {title} login used {' and '.join(changes)}, so the new one may be unable to update or "
            f"remove: {users}"
        )
    return warnings


def dependents(client: Client, provider: str) -> str:
    """List the nodes or sites at a provider, or return "" if there are none."""
    if PROVIDERS[provider].hosts == "sites":
        sites: Sites = client.get("/v1/sites")
        names = [f"site {site['app']}" for site in sites["sites"] if site["provider"] == provider]
    else:
        services = list_services(client)["services"]  # also those of an interrupted add, which are not members
        names = [f"node {service['name']}" for service in services if service["provider"] == provider]
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(names[:NAMES_MAX]) + more


def _revoke_grant(credential: Credential) -> bool:
    from scheduler.providers.oauth.server import OAuthServer

    if PROVIDERS[credential.provider].oauth not in ("pkce", "device"):
        return False
    server = OAuthServer(credential.provider, credential.client_id)
    if credential.refresh_token and not server.revoke(credential.refresh_token, "refresh_token"):
        return False
    return server.revoke(credential.token, "access_token")
